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
    /// Discards all evidence from before `at`.
    pub(crate) fn void_evidence(&mut self, at: Moment) {
        debug_assert!(at >= self.voided_at, "void evidence must not return");
        self.voided_at = at;
    }

    /// Records that a heartbeat has refuted the witnesses.
    pub(crate) fn refute_witnesses(&mut self) {
        self.cut_off.get_or_insert(CutOff::Heartbeat);
    }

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

    pub(crate) const fn cut_off(&self) -> Option<CutOff> {
        self.cut_off
    }

    /// When the kubelet last reverted a mark.
    pub(crate) const fn reverted_at(&self) -> Option<Moment> {
        self.reverted_at
    }
}
