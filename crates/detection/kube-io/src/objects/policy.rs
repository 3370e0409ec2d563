//! The resolution of a Node's labels to its policy.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use swimlet_judge::Policy;

/// A Node's labels.
pub(crate) type Labels = BTreeMap<String, String>;

type Resolve = dyn Fn(&Labels) -> Option<Policy> + Send + Sync;

/// A function from a Node's labels to its policy. `None` stands for the installation's mode and
/// profile, which the default resolver gives to every Node.
#[derive(Clone, Default)]
pub struct PolicyResolver(Option<Arc<Resolve>>);

impl PolicyResolver {
    /// Wraps `resolve`, which must return equal policies for equal labels. It runs under the Node
    /// store's lock, so it must be fast and must not call a [`KubeClientHandle`](crate::KubeClientHandle).
    pub fn new(resolve: impl Fn(&Labels) -> Option<Policy> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(resolve)))
    }

    pub(crate) fn resolve(&self, labels: &Labels) -> Option<Policy> {
        self.0.as_ref().and_then(|resolve| resolve(labels))
    }
}

impl fmt::Debug for PolicyResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PolicyResolver").finish_non_exhaustive()
    }
}
