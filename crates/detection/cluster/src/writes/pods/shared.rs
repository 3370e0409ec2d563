//! Shares [`PodMarks`] among the tasks. With a mutex, a withdrawal takes effect before the next patch.

use std::sync::{Arc, Mutex, MutexGuard};

use swimlet_protocol::{Moment, lock};
use swimlet_verdict::{NodeRef, Verdict};
use tokio::sync::Notify;

use super::machine::{PodMarks, SPARED_FOR};
use crate::objects::pod_selectors::PodSelectors;
use crate::tasks::clock::Clock;
use crate::watches::store::{Change, NodeStore};
use crate::writes::endpoint_queue::EndpointQueue;

/// What the pod marker shares with the writer, the endpoint marker and the handle.
pub(crate) struct SharedMarks {
    /// Its holder may lock the Node store, but not the reverse.
    marks: Mutex<PodMarks>,
    pub(super) changed: Notify,
    pub(crate) clock: Clock,
    /// Selects the pods that wait for their Node. Set before the tasks run.
    pub(crate) selectors: Mutex<PodSelectors>,
    pub(crate) endpoints: EndpointQueue,
}

impl SharedMarks {
    /// Creates a machine that follows the Nodes in `store`.
    pub(crate) fn following(store: &NodeStore, seed: u64) -> Arc<Self> {
        let shared = Arc::new(Self {
            marks: Mutex::new(PodMarks::new(seed)),
            changed: Notify::new(),
            clock: Clock::new(),
            selectors: Mutex::default(),
            endpoints: EndpointQueue::default(),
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

    pub(crate) fn verdict_reached(&self, node: &NodeRef, verdict: Verdict) {
        if self.update(|marks, now| marks.verdict_reached(now, node, verdict)) {
            tracing::info!(
                node = %node.name,
                wait_s = SPARED_FOR.as_secs(),
                "the node's agent answers again; waiting for its kubelet before marking more pods",
            );
        }
    }
}
