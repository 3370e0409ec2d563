//! What heartbeat requests guarantee, whatever the Lease settings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimlet_protocol::Moment;
use swimlet_verdict::constants::{API_SERVER_LOST_FOR, DAMPING_FROM};
use swimlet_verdict::{Rule, Verdict};

use super::{
    Checker, Facts, Found, HEALED_WITHIN, INNOCENT_FOR, MARKED_WITHIN, Name, does_kubelet_work,
    is_well,
};
use crate::fault::{Block, Fault, Part};
use crate::record::{FaultId, MemberId, NodeId, Reach, Record, Truth, What};
use crate::truth::held_throughout;

/// What a node takes longer if no peer reached it even before it failed, and most others are
/// unreachable too: the interval between requests.
const UNWITNESSED: Duration = Duration::from_secs(10);

/// What a node takes longer if a firewall answers for it: its kubelet then seems down on a live
/// host, which waits for the in-tree grace period after the next direct check.
const REJECTED: Duration = Duration::from_secs(15);

/// Faults of one kind that are in effect, and when the last one was.
#[derive(Default)]
struct Active {
    /// Each with the time that its effect outlasts it.
    faults: BTreeMap<FaultId, Duration>,
    ended: Option<Moment>,
}

impl Active {
    fn record(&mut self, record: &Record, counts: impl Fn(&Fault) -> bool) {
        match &record.what {
            What::FaultBegan { id, fault, .. } if counts(fault) => {
                let lingers = match fault {
                    Fault::ApiSlow { by } | Fault::WatchLag { by } => by.duration(),
                    _ => Duration::ZERO,
                };
                self.faults.insert(*id, lingers);
            }
            What::FaultEnded { id } => {
                let ended = self.faults.remove(id).map(|lingers| record.at + lingers);
                self.ended = self.ended.max(ended);
            }
            _ => {}
        }
    }

    fn last(&self, now: Moment) -> Option<Moment> {
        if self.faults.is_empty() {
            self.ended
        } else {
            Some(now)
        }
    }
}

/// Tracks when the leader last postponed a heartbeat request, from the judge's counter.
#[derive(Default)]
struct Postponements {
    postponed: u64,
    at: Option<Moment>,
}

impl Postponements {
    fn last(&mut self, facts: &dyn Facts) -> Option<Moment> {
        let before = std::mem::replace(&mut self.postponed, facts.requests_postponed());
        if self.postponed > before {
            self.at = Some(facts.now());
        }
        self.at
    }
}

/// Whether the fault keeps requests or echoes from passing through the API server in time.
const fn impairs_api(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::ApiDown | Fault::ApiSlow { .. } | Fault::WatchLag { .. } | Fault::RequestsDenied
    )
}

fn works(truth: &Truth) -> bool {
    is_well(truth) && does_kubelet_work(truth)
}

/// [`Name::Living`].
#[derive(Default)]
pub(super) struct Living {
    api: Active,
    postponements: Postponements,
}

impl Checker for Living {
    fn look(&mut self, facts: &dyn Facts, _: &mut Found<'_>) {
        self.postponements.last(facts);
    }

    fn record(&mut self, facts: &dyn Facts, record: &Record, found: &mut Found<'_>) {
        // A retransmission to the API server takes as long as an echo may.
        self.api.record(record, |fault| {
            impairs_api(fault) || matches!(fault, Fault::Weather { .. })
        });
        let What::Written {
            by, node, verdict, ..
        } = record.what
        else {
            return;
        };
        let from = record.at.before(INNOCENT_FOR);
        let worked = |node| held_throughout(facts.history(node), from, record.at, works);
        let could_echo = facts.echoes_since(node).is_some_and(|since| since <= from)
            && self.api.last(record.at).is_none_or(|at| at <= from)
            && facts.runs_on(by).is_some_and(worked);
        if could_echo && worked(node) && self.postponements.last(facts) <= Some(from) {
            let text = format!(
                "node {} was marked as {verdict}, although its kubelet was healthy and had a live \
                 watch for {INNOCENT_FOR:?}",
                node.0
            );
            found.add(Name::Living, text);
        }
    }
}

/// The part of [`Name::Complete`] for nodes with an agent pod.
#[derive(Default)]
pub(super) struct Prompt {
    /// Nodes without power and without a mark, and when the last exemption ended for each.
    dead: BTreeMap<NodeId, Moment>,
    unwitnessed: BTreeSet<NodeId>,
    marked: BTreeSet<NodeId>,
    marks: BTreeMap<NodeId, u32>,
    /// The nodes of each hold. It stops requests, whatever the leader's verdict is.
    holds: BTreeMap<FaultId, Vec<NodeId>>,
    outage: Active,
    stopped: Active,
    rejecting: Active,
    postponements: Postponements,
    api_server_lost: Option<Moment>,
    leader: Option<MemberId>,
}

impl Checker for Prompt {
    fn record(&mut self, facts: &dyn Facts, record: &Record, _: &mut Found<'_>) {
        self.outage.record(record, |fault| {
            impairs_api(fault) || matches!(fault, Fault::DeafWatch { .. })
        });
        self.stopped.record(record, |fault| match fault {
            Fault::Freeze { part, .. } => *part == Part::Aggregator,
            // A liar says that it reached the node, and one answer resets the evidence.
            _ => matches!(fault, Fault::Pause | Fault::Liar { .. }),
        });
        self.rejecting.record(
            record,
            |fault| matches!(fault, Fault::Cut { block, .. } if *block == Block::Reject),
        );
        match record.what {
            What::FaultBegan {
                id,
                fault: Fault::Hold { .. },
                ref nodes,
            } => {
                self.holds.insert(id, nodes.clone());
            }
            What::FaultEnded { id } => {
                self.holds.remove(&id);
            }
            What::Crashed { node } => {
                if node.0 < u32::from(facts.topology().api_servers) {
                    self.api_server_lost = Some(record.at);
                }
                // A kubelet that ignored requests while it sent other heartbeats is not trusted.
                let lately = record.at.before(INNOCENT_FOR);
                let ran = held_throughout(facts.history(node), lately, record.at, |it| !it.sick);
                if ran
                    && facts
                        .echoes_since(node)
                        .is_some_and(|since| since <= lately)
                {
                    self.dead.insert(node, record.at);
                }
                let before = facts.history(node).iter().rfind(|(_, truth)| truth.power);
                if before.is_none_or(|(_, truth)| !truth.agent || truth.mesh < Reach::All) {
                    self.unwitnessed.insert(node);
                }
            }
            What::Booted { node } | What::Removed { node } => {
                self.dead.remove(&node);
                self.unwitnessed.remove(&node);
                if matches!(record.what, What::Removed { .. }) {
                    self.marked.remove(&node);
                }
            }
            What::Written { node, .. } | What::InTree { node } => {
                self.marked.insert(node);
                *self.marks.entry(node).or_default() += 1;
            }
            What::TakenBack { node, .. } => {
                self.marked.remove(&node);
            }
            What::Leads { member } => {
                self.leader = Some(member);
                self.dead.values_mut().for_each(|since| *since = record.at);
            }
            _ => {}
        }
    }

    fn look(&mut self, facts: &dyn Facts, found: &mut Found<'_>) {
        let now = facts.now();
        self.dead.retain(|node, _| !self.marked.contains(node));
        if self.dead.is_empty() {
            return;
        }
        let exempt_until = self.exempt_until(facts);
        let is_dark = self.reached_a_minority(facts);
        self.dead.retain(|node, since| {
            let stands = facts.stands(*node);
            let on_hold = self.holds.values().any(|nodes| nodes.contains(node));
            let held = |(_, rule)| on_hold || rule == Rule::Hold;
            let damped = self
                .marks
                .get(node)
                .is_some_and(|marks| marks + 1 >= DAMPING_FROM);
            if stands.is_none_or(held) || damped || facts.echoes_since(*node).is_none() {
                *since = now;
            }
            *since = exempt_until.max(*since);
            let slower = is_dark && self.unwitnessed.contains(node);
            let rejected = self.rejecting.last(now) >= Some(*since);
            let bound =
                MARKED_WITHIN + UNWITNESSED * u32::from(slower) + REJECTED * u32::from(rejected);
            let late = now.since(*since) > bound;
            if late {
                let (verdict, rule) = stands.unwrap_or((Verdict::Alive, Rule::AgentAnswers));
                let text = format!(
                    "node {} has an agent pod, lost power, and was not marked within {bound:?}; \
                     the leader's verdict is {verdict} by {rule}",
                    node.0
                );
                found.add(Name::Complete, text);
            }
            !late
        });
    }
}

impl Prompt {
    /// Whether the leader could reach at most half of the agents at some time, and the mesh may not
    /// have healed since.
    fn reached_a_minority(&self, facts: &dyn Facts) -> bool {
        let now = facts.now();
        let connected = |node: NodeId| {
            let history = facts.history(node);
            let from = now.before(HEALED_WITHIN);
            let from = history.first().map_or(from, |(added, _)| from.max(*added));
            held_throughout(history, from, now, |truth| {
                truth.agent && truth.mesh >= Reach::Most
            })
        };
        let agents = (0..facts.nodes()).filter(|node| connected(NodeId(*node)));
        let leader = self.leader.and_then(|leader| facts.runs_on(leader));
        agents.count() * 2 <= facts.nodes() as usize || !leader.is_some_and(connected)
    }

    /// When the last exemption ended that applies to every node.
    fn exempt_until(&mut self, facts: &dyn Facts) -> Moment {
        let now = facts.now();
        let leader = self.leader.and_then(|leader| facts.runs_on(leader));
        let leader = leader.and_then(|host| facts.truth(host));
        let leads = facts.is_led() && leader.is_some_and(|truth| is_well(&truth) && truth.api);
        let nodes = || (0..facts.nodes()).map(NodeId);
        // To the leader, a kubelet that cannot echo looks like the loss of an API server.
        let mute = |truth: Truth| truth.exists && truth.power && !works(&truth);
        let has_control = |node| {
            facts.truth(node).is_some_and(|truth| works(&truth))
                && facts.echoes_since(node).is_some()
        };
        if !leads
            || nodes().filter_map(|node| facts.truth(node)).any(mute)
            || !nodes().any(has_control)
        {
            self.outage.ended = self.outage.ended.max(Some(now));
        }
        let outage = self.outage.last(now).max(self.api_server_lost);
        // Circuit breakers hold for that long after it.
        let outage = outage.map(|at| at + API_SERVER_LOST_FOR);
        let limited = self.postponements.last(facts);
        let until = outage.max(self.stopped.last(now)).max(limited);
        until.unwrap_or(Moment::ORIGIN)
    }
}
