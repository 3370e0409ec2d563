//! A Node's `Ready=Unknown` condition, and the state of its pods.
//!
//! A Node is *failed* if swimlet set its Unknown, or if another writer did and the judge currently
//! finds the node unreachable. Only the pods of failed Nodes are marked.
//!
//! While the mark of a Node is delayed, the judge's decision takes the place of the condition.

use std::sync::Arc;
use std::time::Duration;

use swimlet_verdict::{Decision, NodeRef, ReadyCondition, ReadyStatus};
use tokio::time::Instant;

use crate::objects::node::NodeView;

/// How long a Node's pods are left alone after its agent answers again. A running kubelet reverts
/// the Unknown within about 10 s.
pub const SPARED_FOR: Duration = Duration::from_secs(30);

/// How long a decision permits pod writes unless the judge confirms it again. That happens at least
/// every 2 s, so only a stalled judge lets it expire.
const CONFIRMED_FOR: Duration = Duration::from_secs(3);

/// One `Ready=Unknown` condition of one Node, or one decision to mark only its pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outage {
    pub(crate) node: NodeRef,
    /// The condition's `lastTransitionTime`, which distinguishes one outage from the next.
    pub(crate) transition: Option<i64>,
    /// Whether swimlet set the condition.
    pub(crate) set_by_swimlet: bool,
    /// The decision, if the Node is not Unknown yet.
    pub(crate) decision: Option<Arc<Decision>>,
}

/// What is known about the pods of an Unknown Node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pods {
    /// Another writer set the Unknown, and may have marked the pods too.
    Unlisted,
    /// Some are Ready, or are assumed to be because swimlet set the Unknown.
    Pending,
    /// None is Ready.
    Done,
}

/// An outage, and what this aggregator has learnt during it.
#[derive(Debug)]
pub(super) struct OutageState {
    pub(super) outage: Outage,
    /// Whether the judge finds the node unreachable. Used only for another writer's Unknown.
    pub(super) unreachable: bool,
    /// When the judge last confirmed [`Outage::decision`].
    pub(super) confirmed: Instant,
    pub(super) pods: Pods,
    spared_until: Option<Instant>,
}

impl Outage {
    /// Returns the Node's condition if it is Unknown.
    pub(crate) fn of(view: &NodeView) -> Option<Self> {
        Self::new(&view.node_ref().ok()?, &view.ready()?.ready())
    }

    pub(super) fn new(node: &NodeRef, ready: &ReadyCondition) -> Option<Self> {
        (ready.status == ReadyStatus::Unknown).then(|| Self {
            node: node.clone(),
            transition: ready.transition,
            set_by_swimlet: ready.ours,
            decision: None,
        })
    }
}

impl OutageState {
    pub(super) fn new(outage: Outage) -> Self {
        Self {
            pods: if outage.set_by_swimlet {
                Pods::Pending
            } else {
                Pods::Unlisted
            },
            outage,
            unreachable: false,
            confirmed: Instant::now(),
            spared_until: None,
        }
    }

    pub(super) const fn is_failed(&self) -> bool {
        self.outage.set_by_swimlet || self.unreachable || self.is_pods_only()
    }

    pub(super) const fn is_pods_only(&self) -> bool {
        self.outage.decision.is_some()
    }

    /// Whether the outage rests on a decision that the judge has not confirmed recently.
    pub(super) fn is_stale(&self) -> bool {
        self.is_pods_only() && self.confirmed.elapsed() > CONFIRMED_FOR
    }

    pub(super) fn awaits_verdict(&self) -> bool {
        !self.outage.set_by_swimlet && !self.is_pods_only() && self.pods != Pods::Done
    }

    /// Leaves the pods alone for [`SPARED_FOR`], once per outage. Returns whether that makes pods wait
    /// that did not.
    pub(super) fn spare(&mut self) -> bool {
        let wait_begins = self.spared_until.is_none() && self.pods != Pods::Done;
        self.spared_until
            .get_or_insert_with(|| Instant::now() + SPARED_FOR);
        wait_begins
    }

    pub(super) fn spared_until(&self) -> Option<Instant> {
        self.spared_until.filter(|until| Instant::now() < *until)
    }

    pub(super) const fn was_spared(&self) -> bool {
        self.spared_until.is_some()
    }

    pub(super) fn is_spared(&self) -> bool {
        self.spared_until().is_some()
    }
}
