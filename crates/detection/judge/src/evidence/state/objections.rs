//! How a kubelet has contradicted its node's witnesses.

use swimlet_protocol::Moment;

/// How it became known that a node which no peer reaches is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CutOff {
    /// Its kubelet sent a heartbeat.
    Heartbeat,
    /// Its kubelet reverted a mark.
    Revert,
}

/// A kubelet's heartbeats and reverts, as far as they outlast the evidence that they refuted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Objections {
    voided_at: Moment,
    cut_off: Option<CutOff>,
    reverted_at: Option<Moment>,
}

impl Objections {
    /// Makes all evidence from before `at` stop counting, because the Node is new or its kubelet has shown life. The
    /// next mark needs new evidence.
    pub(crate) fn void_evidence(&mut self, at: Moment) {
        debug_assert!(at >= self.voided_at, "void evidence must not return");
        self.voided_at = at;
    }

    /// Records that a heartbeat has shown the node alive although no peer reaches it. Witnesses then cannot mark it
    /// until a peer has reached it again or its kubelet is silent.
    pub(crate) fn refute_witnesses(&mut self) {
        self.cut_off.get_or_insert(CutOff::Heartbeat);
    }

    /// Records that the kubelet reverted a mark, which makes new evidence weak for a while. With `refutes_witnesses`,
    /// no peer had reached the node, so they were wrong and must not get it marked again.
    pub(crate) fn record_revert(&mut self, now: Moment, refutes_witnesses: bool) {
        self.reverted_at = Some(now);
        if refutes_witnesses {
            self.cut_off = Some(CutOff::Revert);
        }
    }

    /// Lets witnesses count again, because a peer has reached the node or its kubelet is silent.
    /// Returns whether they were refuted.
    pub(crate) fn trust_witnesses(&mut self) -> bool {
        self.cut_off.take().is_some()
    }

    /// No evidence counts from before this time: the Node's discovery, a heartbeat or a revert.
    pub(crate) const fn voided_at(&self) -> Moment {
        self.voided_at
    }

    /// How the kubelet has shown that it lives although no peer reaches the node; `None` if it has not. Witnesses
    /// cannot mark the node while this is set.
    pub(crate) const fn cut_off(&self) -> Option<CutOff> {
        self.cut_off
    }

    /// When the kubelet last reverted a mark. New evidence is weak for a while after that, so that a node that loses
    /// most of its packets is not marked again and again.
    pub(crate) const fn reverted_at(&self) -> Option<Moment> {
        self.reverted_at
    }
}
