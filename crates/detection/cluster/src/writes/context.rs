//! What marking a Node, its pods or its endpoints uses.

use std::sync::Arc;

use swimlet_protocol::ClusterId;

use super::events::EventSink;
use super::pods::shared::SharedMarks;
use crate::election::authority::Authority;
use crate::watches::store::NodeStore;
use swimlet_client::{PodMarks, PodsNow};

/// The context of a write attempt, or of a pass over pods or endpoints.
pub(crate) struct MarkContext {
    pub(crate) client: kube::Client,
    pub(crate) cluster: ClusterId,
    pub(crate) store: Arc<NodeStore>,
    pub(crate) authority: Authority,
    pub(crate) pod_marks: Arc<SharedMarks>,
    pub(crate) events: EventSink,
}

impl MarkContext {
    /// Queries the pod marker's state machine with the current time and permissions.
    pub(super) fn query_pod_marks<T>(&self, query: impl FnOnce(&mut PodMarks, PodsNow) -> T) -> T {
        let mut marks = self.pod_marks.lock();
        let now = PodsNow {
            moment: self.pod_marks.clock.now(),
            may_act: self.authority.may_act(),
            mode_of: &|node| self.store.mode(node),
        };
        query(&mut marks, now)
    }
}
