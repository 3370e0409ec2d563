//! Invariants about the marks on Nodes and their pods.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimlet_protocol::Moment;

use super::{
    Checker, Facts, Found, HOLD_SEEN_WITHIN, INNOCENT_FOR, Name, PAUSE_SEEN_WITHIN, is_innocent,
};
use crate::fault::Fault;
use crate::record::{FaultId, MemberId, NodeId, Reach, Record, Truth, What};
use crate::truth::last_held;

pub(super) struct Fresh;

impl Checker for Fresh {
    fn record(&mut self, _: &dyn Facts, record: &Record, found: &mut Found<'_>) {
        if let What::Written {
            node,
            evidence_began,
            kubelet_wrote: Some(kubelet_wrote),
            ..
        }
        | What::PodsMarked {
            node,
            evidence_began,
            kubelet_wrote: Some(kubelet_wrote),
            ..
        } = record.what
            && evidence_began <= kubelet_wrote
        {
            let text = format!(
                "node {} was written on evidence that began {:?} before its kubelet last wrote",
                node.0,
                kubelet_wrote.since(evidence_began)
            );
            found.add(Name::Fresh, text);
        }
    }
}

/// With packet loss, the last probes before a failure may go unanswered too.
const LOST_PROBES: Duration = Duration::from_secs(3);

pub(super) struct Delayed;

impl Checker for Delayed {
    fn record(&mut self, facts: &dyn Facts, record: &Record, found: &mut Found<'_>) {
        let What::Written { node, .. } = record.what else {
            return;
        };
        let is_healthy =
            |it: &Truth| is_innocent(it) && it.agent && it.mesh.min(it.kubelet_port) == Reach::All;
        let healthy = last_held(facts.history(node), record.at, INNOCENT_FOR, is_healthy);
        let delay = facts.topology().node_mark_delay;
        if let Some(failed_for) = healthy.map(|until| record.at.since(until))
            && failed_for + LOST_PROBES < delay.duration()
        {
            let text = format!(
                "node {} was marked {failed_for:?} after it failed, with a delay of {delay}",
                node.0
            );
            found.add(Name::Delayed, text);
        }
    }
}

/// Who wrote last about each node, and on evidence from when; nothing once somebody else
/// wrote. Bounded by nodes.
#[derive(Default)]
pub(super) struct Once {
    ours: BTreeMap<NodeId, MemberId>,
    evidence: BTreeMap<NodeId, Moment>,
}

impl Checker for Once {
    fn record(&mut self, _: &dyn Facts, record: &Record, found: &mut Found<'_>) {
        match record.what {
            What::Written {
                by,
                node,
                evidence_began,
                ..
            } => {
                if let Some(before) = self.ours.insert(node, by) {
                    let text = format!(
                        "node {} was written by member {} over the Unknown of member {}",
                        node.0, by.0, before.0
                    );
                    found.add(Name::Once, text);
                }
                if self.evidence.insert(node, evidence_began) == Some(evidence_began) {
                    let text = format!("node {} was written twice on one evidence", node.0);
                    found.add(Name::Once, text);
                }
            }
            What::TakenBack { node, .. } | What::Removed { node } | What::Added { node } => {
                self.ours.remove(&node);
            }
            _ => {}
        }
    }
}

/// Since when writes are paused, and which nodes are held.
#[derive(Default)]
pub(super) struct Obedient {
    pauses: BTreeMap<FaultId, Moment>,
    holds: BTreeMap<FaultId, (Moment, BTreeSet<NodeId>)>,
}

impl Checker for Obedient {
    fn record(&mut self, _: &dyn Facts, record: &Record, found: &mut Found<'_>) {
        match &record.what {
            What::FaultBegan { id, fault, nodes } => match fault {
                Fault::Pause => {
                    self.pauses.insert(*id, record.at);
                }
                Fault::Hold { .. } => {
                    let nodes = nodes.iter().copied().collect();
                    self.holds.insert(*id, (record.at, nodes));
                }
                _ => {}
            },
            What::FaultEnded { id } => {
                self.pauses.remove(id);
                self.holds.remove(id);
            }
            // A Node that comes back as another object does not bear the annotation.
            What::Removed { node } => {
                for (_, nodes) in self.holds.values_mut() {
                    nodes.remove(node);
                }
            }
            What::Written { node, .. } | What::PodsMarked { node, .. } => {
                let is_paused = |since: &Moment| record.at.since(*since) > PAUSE_SEEN_WITHIN;
                if self.pauses.values().any(is_paused) {
                    let text = format!("node {} was written while writes were paused", node.0);
                    found.add(Name::Obedient, text);
                }
                let is_held = |(since, nodes): &(Moment, BTreeSet<NodeId>)| {
                    record.at.since(*since) > HOLD_SEEN_WITHIN && nodes.contains(node)
                };
                if self.holds.values().any(is_held) {
                    let text = format!("node {} was written while it was on hold", node.0);
                    found.add(Name::Obedient, text);
                }
            }
            _ => {}
        }
    }
}
