//! Invariants about what is written to Nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimlet_mesh::constants::PROBE_TIMEOUT;
use swimlet_protocol::Moment;
use swimlet_verdict::{Rule, Verdict};

use super::{
    ANSWER_ARRIVES_WITHIN, Checker, Facts, Found, HOLD_SEEN_WITHIN, INNOCENT_FOR, Name, PATIENCE,
    PAUSE_SEEN_WITHIN, WRITTEN_WITHIN, does_kubelet_work, heartbeat_period, is_innocent, is_well,
    persistence,
};
use crate::fault::{Fault, Part};
use crate::record::{FaultId, MemberId, NodeId, Reach, Record, What};
use crate::truth::{held_throughout, last_held};

/// Silence counts from the sending of the first probe that stays unanswered. Until that one runs
/// out, and others are asked, a host that fails by and by may still reach some; packets take their
/// time besides.
const FAILS_WITHIN: Duration = PROBE_TIMEOUT.saturating_add(Duration::from_millis(250));

/// Whether the leader cannot tell the node from a dead one: it is partitioned from most peers, and
/// the node's kubelet has ignored its pods for longer than a healthy one can.
fn looks_dead(facts: &dyn Facts, leader: MemberId, node: NodeId) -> bool {
    let from = facts.now().before(INNOCENT_FOR);
    let connected = |host| {
        held_throughout(facts.history(host), from, facts.now(), |truth| {
            truth.mesh >= Reach::Most
        })
    };
    facts.watch_broken_at(node) >= Some(from) && !facts.runs_on(leader).is_some_and(connected)
}

pub(super) struct Answering;

impl Checker for Answering {
    fn record(&mut self, facts: &dyn Facts, record: &Record, found: &mut Found<'_>) {
        let What::Written {
            by, node, verdict, ..
        } = record.what
        else {
            return;
        };
        let Some(answered) = facts.last_answer(node) else {
            return;
        };
        let silent = record.at.since(answered) + FAILS_WITHIN;
        let persistence = persistence(facts.topology().profile);
        // What a node says that hears nobody is no answer, and one that loses most of its
        // packets may go unheard by all who ask. An answer that had the time to arrive counts
        // whatever became of the node since.
        // A write is a read and a patch, and what was sent is not taken back.
        let arrives = record
            .at
            .before(ANSWER_ARRIVES_WITHIN + facts.api_slow() * 2);
        let until = if answered <= arrives {
            answered
        } else {
            record.at
        };
        let answers = held_throughout(
            facts.history(node),
            answered.min(arrives),
            until,
            is_innocent,
        );
        let early = verdict == Verdict::Unreachable && silent < persistence;
        if early && answers && !looks_dead(facts, by, node) {
            let text = format!(
                "node {} was written as unreachable {silent:?} after a packet of it arrived; \
                 it takes {persistence:?} of silence",
                node.0
            );
            found.add(Name::Answering, text);
        }
    }
}

pub(super) struct Innocent;

impl Checker for Innocent {
    fn record(&mut self, facts: &dyn Facts, record: &Record, found: &mut Found<'_>) {
        let What::Written {
            by, node, verdict, ..
        } = record.what
        else {
            return;
        };
        let history = facts.history(node);
        let from = record.at.before(INNOCENT_FOR);
        if held_throughout(history, from, record.at, is_innocent) && !looks_dead(facts, by, node) {
            let text = format!(
                "node {} was written as {verdict}, and nothing was wrong with it for {INNOCENT_FOR:?}",
                node.0
            );
            found.add(Name::Innocent, text);
        }
    }
}

pub(super) struct Patience;

impl Checker for Patience {
    fn record(&mut self, facts: &dyn Facts, record: &Record, found: &mut Found<'_>) {
        let What::Written { node, verdict, .. } = record.what else {
            return;
        };
        if !matches!(verdict, Verdict::KubeletDown | Verdict::ApiCutOff) {
            return;
        }
        let history = facts.history(node);
        let at = record.at.before(ANSWER_ARRIVES_WITHIN);
        // In-tree counts heartbeats, and one that works again takes up to a period until its next.
        let period = heartbeat_period(facts.topology());
        let worked = last_held(history, at, period, |truth| {
            is_well(truth) && does_kubelet_work(truth)
        });
        if let Some(worked) = worked
            && record.at.since(worked) < PATIENCE
        {
            let text = format!(
                "node {} was written as {verdict} {:?} after its kubelet last worked; in-tree \
                 takes {PATIENCE:?} at least",
                node.0,
                record.at.since(worked)
            );
            found.add(Name::Patience, text);
        }
    }
}

pub(super) struct Fresh;

impl Checker for Fresh {
    fn record(&mut self, _: &dyn Facts, record: &Record, found: &mut Found<'_>) {
        if let What::Written {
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
            What::Written { node, .. } => {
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

/// Which nodes are dead since when, and which bear an Unknown.
#[derive(Default)]
pub(super) struct Complete {
    dead: BTreeMap<NodeId, Moment>,
    /// Written, whether they were dead then or not, and not taken back.
    written: BTreeSet<NodeId>,
    /// When the leader last said why a dead node is not written.
    explained: BTreeMap<NodeId, Moment>,
    /// When something last happened that a decision may have had to wait for.
    disturbed: Moment,
    /// Faults that keep a decision from being made or carried out as long as they last.
    hindering: BTreeSet<FaultId>,
}

impl Checker for Complete {
    fn record(&mut self, facts: &dyn Facts, record: &Record, _: &mut Found<'_>) {
        match &record.what {
            What::FaultBegan { id, fault, .. } => {
                self.disturbed = record.at;
                if hinders(fault) {
                    self.hindering.insert(*id);
                }
            }
            What::FaultEnded { id } => {
                self.disturbed = record.at;
                self.hindering.remove(id);
            }
            What::Leads { .. }
            | What::Follows { .. }
            | What::StepsDown { .. }
            | What::Started { .. }
            | What::Stopped { .. } => self.disturbed = record.at,
            What::Added { node } => {
                self.disturbed = record.at;
                self.written.remove(node);
            }
            What::TakenBack { node, .. } => {
                self.written.remove(node);
            }
            What::Crashed { node } => {
                let had_agent = facts
                    .history(*node)
                    .iter()
                    .rev()
                    .any(|(at, truth)| *at < record.at && truth.agent);
                // A machine that never came as far as the API server has no Node to write.
                let has_object = facts.truth(*node).is_some_and(|truth| truth.exists);
                if had_agent && has_object && facts.agent_of(*node).is_some() {
                    self.dead.insert(*node, record.at);
                    self.explained.remove(node);
                }
            }
            What::Booted { node } | What::Removed { node } => {
                self.dead.remove(node);
            }
            What::Written { node, .. } | What::InTree { node } => {
                self.written.insert(*node);
            }
            _ => {}
        }
    }

    fn look(&mut self, facts: &dyn Facts, found: &mut Found<'_>) {
        if !facts.is_led() || !self.hindering.is_empty() {
            self.disturbed = facts.now();
            return;
        }
        let bound = WRITTEN_WITHIN + heartbeat_period(facts.topology()) * 2;
        let mut late = Vec::new();
        for (node, since) in &self.dead {
            if self.written.contains(node) {
                continue;
            }
            let stands = facts.stands(*node);
            if stands.is_some_and(|(verdict, rule)| explains(verdict, rule)) {
                self.explained.insert(*node, facts.now());
                continue;
            }
            let explained = self.explained.get(node).copied().unwrap_or(*since);
            let from = explained.max(*since).max(self.disturbed);
            if facts.now().since(from) > bound {
                late.push((*node, stands));
            }
        }
        for (node, stands) in late {
            self.written.insert(node);
            let stands = stands.map_or_else(
                || "does not know it".to_owned(),
                |(verdict, rule)| format!("holds it {verdict} by {rule}"),
            );
            let text = format!(
                "node {} lost its power, and {bound:?} after the last disturbance it was not \
                 written; the leader {stands}",
                node.0
            );
            found.add(Name::Complete, text);
        }
    }
}

/// Whether a verdict says for good why a dead node is not written. Brakes 1 and 2 do not: they
/// are lifted for a node whose own heartbeats stay silent for two periods.
fn explains(verdict: Verdict, rule: Rule) -> bool {
    verdict == Verdict::Unverifiable
        || verdict == Verdict::Withheld && !matches!(rule, Rule::BrakeMinority | Rule::BrakeShare)
}

/// Whether decisions may wait for this to end.
fn hinders(fault: &Fault) -> bool {
    match fault {
        Fault::ApiDown | Fault::ApiSlow { .. } | Fault::WatchLag { .. } | Fault::Roll { .. } => {
            true
        }
        // What a leader cannot do, and a quorum of zones that cannot be asked.
        Fault::Partition { .. } | Fault::Weather { .. } | Fault::Pause => true,
        Fault::Cut { .. } => true,
        Fault::Loss { .. } | Fault::Sick { .. } | Fault::Liar { .. } | Fault::Mtu { .. } => true,
        Fault::Freeze { part, .. } | Fault::Stop { part, .. } => {
            matches!(part, Part::Aggregator | Part::Host | Part::Agent)
        }
        Fault::Slow { .. } | Fault::Starve { .. } | Fault::RestartLoop { .. } => true,
        Fault::Crash { .. }
        | Fault::Kubelet { .. }
        | Fault::ClockStep { .. }
        | Fault::Join { .. }
        | Fault::Remove { .. }
        | Fault::RequestsDenied
        | Fault::DeafWatch { .. }
        | Fault::Hold { .. } => false,
    }
}
