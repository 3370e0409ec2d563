//! What peers see of a node.
//!
//! A *witness* is a host that has reached the node before, and now gets no packet from it. A
//! verification round is *full* if it has enough witnesses.

use std::collections::{BTreeMap, BTreeSet};

use swimlet_protocol::{MemberKey, Moment, Zone};

use crate::constants::{
    ASK_AFTER, BEGAN_CONFIRMED_BY, ROUNDS_MIN, UNVERIFIABLE_AFTER, WITNESSES_MIN,
};
use crate::evidence::state::{CutOff, Node};
use crate::evidence::suspicion::{Findings, Round, Suspicion};
use crate::evidence::world::Host;
use crate::facts::silence::Silence;
use crate::facts::view::{Awaited, View};
use crate::interface::config::Step;
use crate::interface::table::{Agent, Heartbeats, Port};
use crate::time::Happened;

/// The state of a node as its peers see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reachability {
    /// Its agent has not been heard yet, or no verifier has answered yet.
    TooEarly,
    /// It has no agent.
    NoAgent,
    AgentAnswers,
    /// Its agent left gracefully, and nothing speaks against its kubelet.
    AgentLeft,
    /// Its agent is silent, but its host answers and its kubelet runs.
    AgentMissing,
    /// Its kubelet port refuses connections or never answers, and no heartbeat has come.
    DeadPort,
    /// Its host sends no packet, but a heartbeat has come since.
    SilentWithHeartbeat,
    /// Its host sends no packet, but its kubelet has refuted the witnesses and is not silent yet.
    Refuted(CutOff),
    /// Too few peers have a path to it.
    Unverifiable,
    /// Its host sends no packet, and no heartbeat has come.
    Silent,
}

/// The facts from a node's peers.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    pub(crate) reachability: Reachability,
    /// The time in that state. A silent host's begins with the first unanswered probe that a second host confirms.
    pub(crate) silence: Silence,
    pub(crate) agent: Agent,
    pub(crate) port: Port,
    pub(crate) heartbeats: Heartbeats,
    /// The number of full rounds.
    pub(crate) rounds: u32,
    /// The witnesses of the latest full round.
    pub(crate) witnesses: Votes,
    /// How many witnesses that round needed.
    pub(crate) witnesses_needed: usize,
    /// Two rounds were full.
    pub(crate) is_witnessed: bool,
    /// Witnesses lost both the agent and the kubelet port, on paths that had worked.
    pub(crate) both_paths_failed: bool,
    /// The time in which witnesses have found that the port accepts connections and never answers.
    pub(crate) hung_port: Option<Silence>,
    /// The time in which they have found the agent silent too, on paths that had worked.
    pub(crate) hung_host: Option<Silence>,
    /// Its kubelet port is dead, and its agent has answered no verifier for 5 s.
    pub(crate) has_lost_agent_and_kubelet: bool,
    /// The time in which the node has had an open suspicion.
    pub(crate) suspected: Option<Silence>,
    /// Its verification began less than 5 s ago.
    pub(crate) is_verification_new: bool,
}

/// The hosts that voted against a node in one round, each with the member that answered for it.
type Votes = BTreeMap<Host, MemberKey>;

impl Peers {
    /// Whether peers cannot tell if the node is alive: it has no agent, too few have a path to it, or its kubelet has
    /// proven them wrong. The rules "no witness" and "heartbeats expired" then detect its failure instead.
    pub(crate) const fn cannot_check(&self) -> bool {
        use Reachability::{NoAgent, Refuted, SilentWithHeartbeat, Unverifiable};
        matches!(
            self.reachability,
            NoAgent | Unverifiable | SilentWithHeartbeat | Refuted(_)
        )
    }
}

impl View<'_> {
    /// Gathers what peers see of the node, from which the rules decide whether it is unreachable or hung. If no
    /// verifier answers in time, the node is unverifiable, and is left to the rules that need no witness.
    pub(crate) fn peers(&self, node: &Node) -> Peers {
        let timeout = node.profile.timing(Step::Replicas).threshold + UNVERIFIABLE_AFTER;
        let reachability = match &node.suspicion {
            _ if !node.had_agent(self.now) => Reachability::NoAgent,
            None if node.contact.heard_at().is_some() => Reachability::AgentAnswers,
            None => Reachability::TooEarly,
            Some(suspicion) => match suspicion.port() {
                Some(port) => return self.verified(node, suspicion, port),
                None if node.contact.has_left() => Reachability::AgentLeft,
                None if self.now.since(suspicion.fast_since()) >= timeout => {
                    Reachability::Unverifiable
                }
                None => Reachability::TooEarly,
            },
        };
        let peers = self.unverified(node, reachability);
        if reachability == Reachability::Unverifiable && !self.switches.verification {
            // A test shows what verification prevents: failure reports then count as witnesses.
            return Peers {
                reachability: Reachability::Silent,
                silence: peers.suspected.unwrap_or(peers.silence),
                is_witnessed: true,
                both_paths_failed: true,
                ..peers
            };
        }
        peers
    }

    /// The peers' facts with the given `reachability`, and with no witness or verification result. They describe a node
    /// about which no verifier has answered, so that failure reports alone never mark it.
    pub(crate) fn unverified(&self, node: &Node, reachability: Reachability) -> Peers {
        let verified_since = node.suspicion.as_ref().map(Suspicion::fast_since);
        let silent_since = |at| self.silence(node, Awaited::Packet, at);
        Peers {
            reachability,
            silence: silent_since(self.now),
            agent: Agent::Answers,
            port: Port::NeverReachable,
            heartbeats: node.heartbeats.state_since(self.now),
            rounds: 0,
            witnesses: Votes::new(),
            witnesses_needed: self.witnesses_needed(node),
            is_witnessed: false,
            both_paths_failed: false,
            hung_port: None,
            hung_host: None,
            has_lost_agent_and_kubelet: false,
            suspected: node.suspected_at().map(silent_since),
            is_verification_new: verified_since.is_younger(self.now, UNVERIFIABLE_AFTER),
        }
    }

    /// The peers' facts once verifiers have answered, with `port` as the best response of the kubelet port. They tell a
    /// silent host, which may be marked in seconds, from a dead or hung kubelet, and from a live node that has lost
    /// only its agent or its peers.
    fn verified(&self, node: &Node, suspicion: &Suspicion, port: Port) -> Peers {
        let silent_since = |at| self.silence(node, Awaited::Packet, at);
        let earliest = silent_since(node.objections.voided_at()).began();
        let began = match port {
            Port::Silent | Port::NeverReachable => self.silence_began(node),
            Port::Refuses | Port::AcceptsOnly => {
                suspicion.dead_port_since().map(|at| at.max(earliest))
            }
            Port::AnswersTls => Some(suspicion.opened_at()),
        };
        let heartbeats = node.heartbeats.state_since(began.unwrap_or(self.now));
        let (rounds, (witnesses, witnesses_needed)) = self.full_rounds(node, suspicion, port);
        let is_witnessed = began.is_some() && rounds >= ROUNDS_MIN;
        let began = began.unwrap_or(suspicion.opened_at());
        let has_left = node.contact.has_left();
        let has_heartbeat = heartbeats == Heartbeats::Moving;
        let reachability = match port {
            _ if has_left && (has_heartbeat || port == Port::AnswersTls) => Reachability::AgentLeft,
            Port::AnswersTls => Reachability::AgentMissing,
            Port::Refuses | Port::AcceptsOnly if has_heartbeat => Reachability::AgentMissing,
            Port::Refuses | Port::AcceptsOnly => Reachability::DeadPort,
            _ if has_heartbeat => Reachability::SilentWithHeartbeat,
            Port::NeverReachable if has_left => Reachability::Unverifiable,
            _ => self.reachability_of_silence(node, suspicion, rounds),
        };
        let is_hung = is_witnessed && port == Port::AcceptsOnly;
        let agent_silence = silent_since(node.contact.heard_at().at_least(suspicion.opened_at()));
        Peers {
            silence: silent_since(began),
            agent: if has_left { Agent::Left } else { Agent::Silent },
            port,
            heartbeats,
            rounds,
            witnesses,
            witnesses_needed,
            is_witnessed,
            both_paths_failed: !has_left
                && self.path_failed(node, Findings::lost_agent)
                && self.path_failed(node, Findings::lost_port),
            hung_port: is_hung.then(|| self.silence(node, Awaited::Heartbeat, began)),
            hung_host: self
                .hung_host(node, suspicion)
                .filter(|_| port == Port::AcceptsOnly),
            has_lost_agent_and_kubelet: reachability == Reachability::DeadPort
                && agent_silence.has_lasted(UNVERIFIABLE_AFTER),
            ..self.unverified(node, reachability)
        }
    }

    /// For how long the host has hung: its agent is silent, and its kubelet port accepts connections without answering.
    /// The hung-host rule marks replicas on this time. `None` until two rounds have had two witnesses each, so that one
    /// bad path or one burst of loss marks nothing.
    fn hung_host(&self, node: &Node, suspicion: &Suspicion) -> Option<Silence> {
        let since = node.hangs_since()?;
        let is_full = |round: &&Round| {
            round.asked_at() >= since
                && self.votes(node, round, Findings::is_hang).len() >= WITNESSES_MIN
        };
        let is_witnessed = suspicion.rounds().filter(is_full).count() >= ROUNDS_MIN as usize;
        is_witnessed.then(|| self.silence(node, Awaited::Heartbeat, since))
    }

    /// Classifies a host that sends no packet, after `rounds` verification rounds with enough witnesses. Only `Silent`
    /// lets witnesses mark it. They must not if its kubelet has refuted them, if this aggregator runs on it, or if too
    /// few were found in time.
    fn reachability_of_silence(
        &self,
        node: &Node,
        suspicion: &Suspicion,
        rounds: u32,
    ) -> Reachability {
        // Each packet voids the earlier rounds, so witnesses need their time again after it.
        let since = node.contact.packet_at().at_least(suspicion.fast_since());
        let timeout = node.threshold(Step::Replicas, self.now) + UNVERIFIABLE_AFTER;
        match node.objections.cut_off() {
            Some(how) => Reachability::Refuted(how),
            None if self.runs_on(node) => Reachability::Unverifiable,
            None if rounds < ROUNDS_MIN && self.now.since(since) >= timeout => {
                Reachability::Unverifiable
            }
            None => Reachability::Silent,
        }
    }

    /// Whether a witness of the current silence lost `path`, to the agent or to the kubelet port, which had worked
    /// before. Unless both paths have failed the evidence is weak, because a crashed agent or one firewall rule would
    /// explain it. Verifiers take turns, and few of them have used both paths, so every kept round counts.
    fn path_failed(&self, node: &Node, path: fn(&Findings) -> bool) -> bool {
        let mut answers = current_rounds(node).rev().flat_map(Round::answers);
        answers.any(|(member, found)| {
            path(found) && found.is_silence() && self.world.accusing_host(member, node).is_some()
        })
    }

    /// When the host's silence began, which starts its failure threshold: the time from which two different hosts have
    /// had no answer, after the last packet that any member received from it. `None` until a second host misses it, so
    /// that one faulty peer can neither start nor backdate a failure.
    pub(crate) fn silence_began(&self, node: &Node) -> Option<Moment> {
        let suspicion = node.suspicion.as_ref()?;
        let earliest = node
            .earliest_silence_start()
            .max(self.counts_from(node, Awaited::Packet));
        // Each tick asks this several times for every suspicion, so it neither copies nor compares names.
        let mut accusations = Vec::new();
        for (accuser, since) in suspicion.accusers() {
            let agent = self.world.nodes.by_key(accuser);
            let host = match agent {
                Some(agent) if !agent.can_accuse(node) => continue,
                Some(agent) => Ok(agent.seen.key),
                None => match self.world.accusing_host(accuser, node) {
                    Some(unlisted) => self
                        .world
                        .host_node(accuser)
                        .map(|host| host.seen.key)
                        .ok_or(unlisted),
                    None => continue,
                },
            };
            // Probes that failed while the accuser itself was unreachable are no evidence.
            let heard_since = agent.and_then(|agent| agent.contact.heard_since());
            accusations.push((heard_since.at_least(since.max(earliest)), host));
        }
        for _ in 1..self.switches.hosts_needed(BEGAN_CONFIRMED_BY) {
            let (_, first) = accusations.iter().min()?.clone();
            accusations.retain(|(_, host)| *host != first);
        }
        accusations.into_iter().map(|(since, _)| since).min()
    }

    /// Since when peers have missed the host, which ends its proof of life and makes the leader send its kubelet a
    /// heartbeat request. One host's report counts only after [`ASK_AFTER`]. Verifiers close a false suspicion sooner,
    /// so packet loss causes no API writes.
    pub(crate) fn missed_since(&self, node: &Node) -> Option<Moment> {
        let suspected_at = node.suspected_at()?;
        let lasts = node.is_missed() && self.now.since(suspected_at) >= ASK_AFTER;
        self.silence_began(node).or(lasts.then_some(suspected_at))
    }

    /// Counts the full verification rounds, which are those with enough witnesses. Witnesses mark a node only after
    /// two, because a burst of loss can spoil one.
    ///
    /// Also returns the witnesses of the latest full round and the number that it needed, for the decision's evidence.
    /// Without a full round, those are of the first round that had a witness.
    fn full_rounds(&self, node: &Node, suspicion: &Suspicion, port: Port) -> (u32, (Votes, usize)) {
        let mut full = suspicion.full_before();
        let mut latest = (Votes::new(), self.witnesses_needed(node));
        let mut count = |votes: Votes, needed| {
            let is_full = votes.len() >= needed;
            full = full.saturating_add(u32::from(is_full));
            if is_full || latest.0.is_empty() {
                latest = (votes, needed);
            }
        };
        if matches!(port, Port::Refuses | Port::AcceptsOnly) {
            // A refusal is a packet, so only a few need to see it.
            for round in suspicion.rounds() {
                count(self.votes(node, round, Findings::is_failure), WITNESSES_MIN);
            }
            return (full, latest);
        }
        for round in current_rounds(node) {
            let needed = self.witnesses_needed_in(node, round);
            count(self.votes(node, round, Findings::is_silence), needed);
        }
        (full, latest)
    }

    /// Whether a verification round of the current silence had enough witnesses. Only such rounds count towards marking
    /// the node as unreachable.
    pub(crate) fn is_full(&self, node: &Node, round: &Round) -> bool {
        let needed = self.witnesses_needed_in(node, round);
        round.asked_at() >= node.earliest_silence_start()
            && self.votes(node, round, Findings::is_silence).len() >= needed
    }

    /// Whether two rounds of the current silence had enough witnesses, and the latest such round was sent with a
    /// quorum. A mark needs no more, so other suspicions go first when the leader cannot verify them all.
    pub(crate) fn has_all_rounds(&self, node: &Node) -> bool {
        let mut full = current_rounds(node)
            .rev()
            .filter(|round| self.is_full(node, round));
        full.next().is_some_and(Round::had_quorum) && full.nth(ROUNDS_MIN as usize - 2).is_some()
    }

    /// Whether this aggregator had a quorum when it sent the latest round that had enough witnesses. An unreachable
    /// node's mark waits for that, or a round from the small side of a partition could mark a live node as the
    /// partition heals.
    pub(super) fn majority_confirms(&self, node: &Node) -> bool {
        let latest = current_rounds(node).rfind(|round| self.is_full(node, round));
        latest.is_some_and(Round::had_quorum)
    }

    /// How many hosts must find the node silent for a verification round to count towards its mark: three, or two in a
    /// cluster that has no more. Tests can lower it to one.
    fn witnesses_needed(&self, node: &Node) -> usize {
        let needed = self.census.witnesses_needed(node.name());
        self.switches.hosts_needed(needed)
    }

    /// How many hosts must find the node silent in this round: three, or two if no more can check it. Hosts that never
    /// had a path to it, and observers that failed with it, cannot be witnesses. Waiting for them would leave a dead
    /// node unmarked.
    fn witnesses_needed_in(&self, node: &Node, round: &Round) -> usize {
        let needed = self.witnesses_needed(node);
        if needed <= WITNESSES_MIN {
            return needed;
        }
        let mut available = round.surviving_hosts.unwrap_or(usize::MAX);
        if !round.answers().all(|(_, found)| found.has_path()) {
            let answered = self.votes(node, round, |_| true).len();
            let without_path = answered - self.votes(node, round, Findings::has_path).len();
            let others = self.census.other_hosts(node.name());
            available = available.min(others).saturating_sub(without_path);
        }
        available.clamp(WITNESSES_MIN, needed)
    }

    /// The hosts whose findings in this round satisfy `counts`, each with one of its members. Witnesses are counted
    /// from these, so an agent and an aggregator on one host are only one.
    fn votes(&self, node: &Node, round: &Round, counts: fn(&Findings) -> bool) -> Votes {
        let answers = round.answers().filter(|(_, found)| counts(found));
        self.hosts(node, answers.map(|(member, _)| member))
    }

    /// The distinct hosts of `members`, each with one member, so that no host counts as two witnesses. It leaves out
    /// the node's own host and hosts that are silent themselves.
    fn hosts(&self, node: &Node, members: impl Iterator<Item = MemberKey>) -> Votes {
        let mut hosts = Votes::new();
        for member in members {
            if let Some(host) = self.world.accusing_host(member, node) {
                hosts.entry(host).or_insert(member);
            }
        }
        hosts
    }

    /// Whether each of `zones`, except the node's own, has a witness of the current silence. In a mass failure, the
    /// zone-confirmation breaker suppresses the mark until then, so that a broken link between two zones marks neither.
    ///
    /// A zone that answered in two rounds and never had a path to the node is exempt, because it could never confirm.
    pub(crate) fn zones_confirm(&self, node: &Node, zones: &BTreeSet<Zone>) -> bool {
        let mut others = zones.iter().filter(|zone| **zone != node.seen.zone);
        others.all(|zone| {
            let is_witness = |member| {
                let host = self.world.accusing_host(member, node);
                host.is_some_and(|host| self.world.zone_of(&host) == *zone)
            };
            let rounds_with = |counts: fn(&Findings) -> bool| {
                current_rounds(node).filter(move |round| {
                    (round.answers()).any(|(member, found)| counts(found) && is_witness(member))
                })
            };
            rounds_with(Findings::is_silence).next().is_some()
                || (rounds_with(Findings::has_path).next().is_none()
                    && rounds_with(|_| true).count() >= ROUNDS_MIN as usize)
        })
    }
}

/// The stored verification rounds that were sent during the node's current silence, oldest first. A sign of life has
/// refuted the earlier ones, so they must not count towards a mark.
fn current_rounds(node: &Node) -> impl DoubleEndedIterator<Item = &Round> {
    let since = node.earliest_silence_start();
    let rounds = node.suspicion.iter().flat_map(Suspicion::rounds);
    rounds.filter(move |round| round.asked_at() >= since)
}

#[cfg(test)]
mod tests;
