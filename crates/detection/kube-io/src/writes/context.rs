//! What marking a Node, its pods or its endpoints uses.

use std::sync::Arc;

use swimlet_kube_logic::{PodController, PodsNow};
use swimlet_protocol::ClusterId;

use super::events::EventSink;
use super::pods::shared::SharedController;
use crate::election::authority::Authority;
use crate::objects::pod_selectors::PodSelectors;
use crate::watches::store::NodeStore;

/// The context of a write attempt, or of a pass over pods or endpoints.
pub(crate) struct MarkContext {
    pub(crate) client: kube::Client,
    pub(crate) cluster: ClusterId,
    pub(crate) store: Arc<NodeStore>,
    pub(crate) authority: Authority,
    /// Selects the pods that wait for their Node.
    pub(crate) selectors: PodSelectors,
    pub(crate) pods: Arc<SharedController>,
    pub(crate) events: EventSink,
}

impl MarkContext {
    /// Calls the pod controller with the current time and permissions.
    pub(super) fn query_pods<T>(&self, query: impl FnOnce(&mut PodController, PodsNow) -> T) -> T {
        let mut controller = self.pods.lock();
        let may_act = self.authority.may_act();
        let now = PodsNow {
            moment: self.pods.clock.now(),
            leads: self.authority.leads(),
            may_write: &|node| may_act && self.store.allows_writes(node),
        };
        query(&mut controller, now)
    }
}
