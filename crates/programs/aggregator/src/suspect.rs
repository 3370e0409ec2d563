//! What the judge knows about a suspected node, as far as an order depends on it.

use std::hash::Hasher;
use std::net::SocketAddr;
use std::time::Duration;

use jiff::Timestamp;
use siphasher::sip::SipHasher24;
use swimlet_judge::{Explanation, Judge, NodeRef, Port, ReadyCondition};
use swimlet_protocol::Moment;

/// The leader hears a running agent every 10 s, so its host fell silent within this time of the
/// last sign of life.
const HEARD_WITHIN: Duration = Duration::from_secs(15);
/// By default, Kubernetes marks a node at least this long after its failure.
const MARKED_BY_OTHERS_AFTER: Duration = Duration::from_secs(30);
/// A mark's time is in whole seconds, and from another host's clock.
const MARK_TIME_ERROR: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(crate) struct Suspect {
    pub(crate) node: NodeRef,
    /// Its Ready condition, if that is Unknown.
    pub(crate) unknown: Option<ReadyCondition>,
    /// Whether its replicas are marked while the Node waits for its delay, and its silence has lasted as
    /// long as a Node's mark would need without one.
    pub(crate) is_pods_only: bool,
    /// When the silence began, if the current evidence points to `Unreachable`.
    pub(crate) silent_since: Option<Moment>,
    /// Whether that is also the verdict.
    pub(crate) is_unreachable: bool,
    pub(crate) is_held: bool,
    /// Whether the fencer has proven its machine off, which ends every node mark delay.
    pub(crate) is_proven_off: bool,
    /// Whether its kernel answers on the kubelet's port.
    pub(crate) host_answers: bool,
    /// The addresses of its kubelet that witnesses check.
    pub(crate) kubelets: Vec<SocketAddr>,
    /// Whether they got no packet from any of those, although a path had worked. A silent agent
    /// alone says too little about the host's other programs.
    pub(crate) is_port_silent: bool,
    /// When its agent was last heard.
    pub(crate) heard: Option<Moment>,
}

impl Suspect {
    pub(crate) fn all(judge: &Judge) -> Vec<Self> {
        let lacks_quorum = judge.breakers().quorum;
        let explanations = judge.suspects().filter_map(|name| judge.explain(name));
        let suspect = |explanation: Explanation| Self {
            is_proven_off: judge.is_proven_off(&explanation.seen.node),
            ..Self::new(explanation, lacks_quorum)
        };
        explanations.map(suspect).collect()
    }

    fn new(explanation: Explanation, lacks_quorum: bool) -> Self {
        let (found, silence) = (explanation.found.as_ref(), explanation.host_silence());
        Self {
            kubelets: explanation.seen.kubelets().collect(),
            is_port_silent: silence.is_some_and(|found| found.evidence.port == Port::Silent),
            unknown: explanation.unknown().cloned(),
            is_pods_only: explanation.do_marked_replicas_suffice(),
            silent_since: silence.map(|found| found.evidence.began),
            is_unreachable: explanation.is_unreachable(lacks_quorum),
            is_held: explanation.seen.hold,
            is_proven_off: false,
            host_answers: found.is_some_and(|found| {
                !matches!(found.evidence.port, Port::Silent | Port::NeverReachable)
            }),
            heard: explanation.standing.heard,
            node: explanation.seen.node,
        }
    }

    /// Whether the Node or its pods are marked.
    pub(crate) const fn is_marked(&self) -> bool {
        self.unknown.is_some() || self.is_pods_only
    }

    /// Returns the ID of the order for all its pods. All aggregators of consecutive releases must agree on it.
    pub(crate) fn order_id(&self) -> Option<u64> {
        let mut hasher = SipHasher24::new();
        hasher.write(self.node.uid.as_str().as_bytes());
        hasher.write(&self.unknown.as_ref()?.transition?.to_le_bytes());
        Some(hasher.finish())
    }

    /// Returns for how long the host has been silent, once the Node or its pods are marked.
    /// `answered` is when it was last seen to answer.
    ///
    /// The judge's evidence starts again after a restart or a stall. A live pod may have taken an
    /// address over long before that, so the last sign of life and the mark limit the start too.
    pub(crate) fn silent_for(
        &self,
        answered: Option<Moment>,
        node_mark_delay: Duration,
        now: Moment,
        wall: Timestamp,
    ) -> Option<Duration> {
        if self.is_pods_only {
            return Some(now.since(self.silent_since?));
        }
        let unknown = self.unknown.as_ref()?;
        let marked_us_ago = wall.as_microsecond().saturating_sub(unknown.transition?);
        let mut at_least = Duration::from_micros(marked_us_ago.try_into().unwrap_or(0));
        at_least += if unknown.ours && self.is_proven_off {
            Duration::ZERO
        } else if unknown.ours {
            node_mark_delay.saturating_sub(MARK_TIME_ERROR)
        } else {
            MARKED_BY_OTHERS_AFTER
        };
        if let Some(alive) = self.heard.max(answered) {
            at_least = at_least.min(now.since(alive + HEARD_WITHIN));
        }
        Some(now.since(self.silent_since?).max(at_least))
    }
}

#[cfg(test)]
pub(crate) mod tests;
