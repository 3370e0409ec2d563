//! Shares the [`PodController`] among the tasks. With a mutex, a new order takes effect before the next patch.

use std::sync::{Arc, Mutex, MutexGuard};

use swimlet_kube_logic::{NAMESPACES_AT_ONCE, PodController};
use swimlet_protocol::{Moment, lock};
use tokio::sync::{Notify, Semaphore};

use super::changes::Changes;
use crate::tasks::clock::Clock;
use crate::watches::store::{Change, NodeStore};
use crate::writes::endpoint_queue::EndpointQueue;

/// The concurrent lists of Services and slices, for all nodes together. Each takes up to 3 MB while
/// its page is decoded, and several seats of the API server.
const LISTS_AT_ONCE: usize = NAMESPACES_AT_ONCE;

/// What the pod controller's task shares with the endpoint marker and the handle.
pub(crate) struct SharedController {
    /// Its holder may lock the Node store, but not the reverse.
    controller: Mutex<PodController>,
    pub(super) changed: Notify,
    /// Has a permit for each list of Services or slices.
    pub(super) lists: Semaphore,
    pub(crate) clock: Clock,
    pub(crate) endpoints: EndpointQueue,
    pub(crate) changes: Changes,
}

impl SharedController {
    /// Creates a controller that follows the Nodes in `store`.
    pub(crate) fn following(store: &NodeStore, seed: u64) -> Arc<Self> {
        let shared = Arc::new(Self {
            controller: Mutex::new(PodController::new(seed)),
            changed: Notify::new(),
            lists: Semaphore::new(LISTS_AT_ONCE),
            clock: Clock::new(),
            endpoints: EndpointQueue::default(),
            changes: Changes::default(),
        });
        let subscriber = Arc::clone(&shared);
        store.subscribe(move |change| match change {
            // A hold may have ended.
            Change::Applied { .. } => subscriber.changed.notify_one(),
            Change::Removed(node, _) => subscriber.update(|it, now| it.remove_node(now, node)),
        });
        shared
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, PodController> {
        lock(&self.controller)
    }

    /// Gives the controller an input, and wakes its task.
    pub(crate) fn update(&self, input: impl FnOnce(&mut PodController, Moment)) {
        input(&mut self.lock(), self.clock.now());
        self.changed.notify_one();
    }
}
