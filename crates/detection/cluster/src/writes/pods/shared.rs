//! Shares [`PodMarks`] among the tasks. With a mutex, a withdrawal takes effect before the next patch.

use std::sync::{Arc, Mutex, MutexGuard};

use swimlet_protocol::{Moment, lock};
use tokio::sync::Notify;

use super::changes::Changes;
use super::workloads::Workloads;
use crate::objects::pod_selectors::PodSelectors;
use crate::tasks::clock::Clock;
use crate::watches::store::{Change, NodeStore};
use crate::writes::endpoint_queue::EndpointQueue;
use swimlet_client::PodMarks;

/// What the pod marker shares with the writer, the endpoint marker and the handle.
pub(crate) struct SharedMarks {
    /// Its holder may lock the Node store, but not the reverse.
    marks: Mutex<PodMarks>,
    pub(super) changed: Notify,
    pub(crate) clock: Clock,
    /// Selects the pods that wait for their Node. Set before the tasks run.
    pub(crate) selectors: Mutex<PodSelectors>,
    pub(super) workloads: Workloads,
    pub(crate) endpoints: EndpointQueue,
    pub(crate) changes: Changes,
}

impl SharedMarks {
    /// Creates a machine that follows the Nodes in `store`.
    pub(crate) fn following(store: &NodeStore, seed: u64) -> Arc<Self> {
        let shared = Arc::new(Self {
            marks: Mutex::new(PodMarks::new(seed)),
            changed: Notify::new(),
            clock: Clock::new(),
            selectors: Mutex::default(),
            workloads: Workloads::default(),
            endpoints: EndpointQueue::default(),
            changes: Changes::default(),
        });
        let subscriber = Arc::clone(&shared);
        store.subscribe(move |change| {
            subscriber.update(|marks, now| match change {
                Change::Applied { seen, .. } => marks.node_updated(now, seen),
                Change::Removed(node, _) => marks.node_removed(node),
            });
        });
        shared
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, PodMarks> {
        lock(&self.marks)
    }

    /// Gives the machine an input, and wakes the pod marker.
    pub(crate) fn update<T>(&self, input: impl FnOnce(&mut PodMarks, Moment) -> T) -> T {
        let result = input(&mut self.lock(), self.clock.now());
        self.changed.notify_one();
        result
    }
}
