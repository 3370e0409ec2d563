//! An open case: the members that report a node silent, and the results of verification.

use std::collections::{BTreeMap, VecDeque};

use swimlet_protocol::frame::{AgentAnswer, PortAnswer};
use swimlet_protocol::{MemberKey, Moment};

use crate::constants::{
    ACCUSERS_MAX, AGGREGATORS_MAX, DIRECT_CHECK_INTERVAL, OBSERVERS_MAX, ROLL_CALL_EVERY,
    ROUNDS_KEPT,
};
use crate::table::Port;

/// The maximum number of verifiers remembered per case: all observers, accusers and aggregators,
/// and a replacement for each.
const ASKED_KEPT: usize = 2 * (OBSERVERS_MAX + ACCUSERS_MAX + AGGREGATORS_MAX);

/// An open case about one node. It is dropped when the agent answers.
#[derive(Clone, Debug)]
pub(crate) struct Suspicion {
    pub(crate) opened: Moment,
    /// The members whose probes are unanswered; at most [`ACCUSERS_MAX`].
    accusers: BTreeMap<MemberKey, Accuser>,
    /// The number of accusations so far, used as a sequence number.
    accusations: u64,
    /// The latest rounds, oldest first. At most [`ROUNDS_KEPT`].
    rounds: VecDeque<Round>,
    /// The number of full rounds that were evicted from `rounds`.
    full_before: u32,
    /// The turn in which each verifier was last asked, or 0 if it never was; at most
    /// [`ASKED_KEPT`].
    asked: BTreeMap<MemberKey, usize>,
    /// When to verify next.
    pub(crate) next_round: Moment,
    /// When verification at the full rate began.
    pub(crate) fast_since: Moment,
    /// Since when the kubelet port has refused connections or accepted them without answering.
    pub(crate) dead_port_since: Option<Moment>,
    /// When the kubelet's port last answered over TLS.
    pub(crate) tls: Option<Moment>,
    /// When a mark was last waiting for nothing but the quorum check.
    awaited_majority: Option<Moment>,
    /// Whether the node is part of a mass failure. It stays set until the case closes, so that zone
    /// confirmation does not expire after a minute.
    pub(crate) one_of_many: bool,
    /// Whether any other node failed within a minute of it.
    pub(crate) one_of_several: bool,
    /// Whether another aggregator has run on the node during this case.
    pub(crate) hosts_aggregator: bool,
}

/// A member whose probes of the node's agent are unanswered.
#[derive(Clone, Copy, Debug)]
struct Accuser {
    /// The time of its earliest unanswered probe, as an observer or as a verifier.
    since: Moment,
    /// The time of its earliest unanswered probe as an observer.
    claimed: Option<Moment>,
    /// The sequence number of its latest accusation.
    sequence: u64,
}

/// One node's part of a verification round.
#[derive(Clone, Debug)]
pub(crate) struct Round {
    id: u32,
    /// When the round was sent.
    pub(crate) asked: Moment,
    /// Whether this aggregator had a quorum at that time.
    pub(crate) had_quorum: bool,
    /// The number of addresses that each verifier must check, across all datagrams of the round.
    addresses: u8,
    answers: BTreeMap<MemberKey, Findings>,
}

/// One verifier's results for one node in one round, merged over all addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Findings {
    /// The number of addresses that the verifier was asked to check.
    pub(crate) asked: u8,
    /// The number of addresses that it reported on.
    pub(crate) tried: u8,
    /// The agent stayed silent on a path that had worked.
    pub(crate) agent_silent: bool,
    /// A port stayed silent on a path that had worked.
    pub(crate) port_silent: bool,
    /// The best response from the kubelet port that counts for this node.
    pub(crate) port: Option<Port>,
    /// Whether the verifier is too degraded for its failure reports to count.
    pub(crate) degraded: bool,
}

impl Suspicion {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            opened: now,
            accusers: BTreeMap::new(),
            accusations: 0,
            rounds: VecDeque::new(),
            full_before: 0,
            asked: BTreeMap::new(),
            next_round: now,
            fast_since: now,
            dead_port_since: None,
            tls: None,
            awaited_majority: None,
            one_of_many: false,
            one_of_several: false,
            hosts_aggregator: false,
        }
    }

    /// Each accuser, with the time of its earliest unanswered probe.
    pub(crate) fn accusers(&self) -> impl Iterator<Item = (MemberKey, Moment)> + '_ {
        self.accusers
            .iter()
            .map(|(key, accuser)| (*key, accuser.since))
    }

    /// The accusers whose own probes, not verification requests, began to fail at `floor` or later.
    pub(crate) fn claimants(&self, floor: Moment) -> impl Iterator<Item = MemberKey> + '_ {
        self.accusers
            .iter()
            .filter(move |(_, accuser)| accuser.claimed.is_some_and(|since| since >= floor))
            .map(|(key, _)| *key)
    }

    /// Whether an aggregator verifies this case. A follower verifies only other aggregators' hosts.
    pub(crate) const fn is_verified(&self, leader: bool) -> bool {
        leader || self.hosts_aggregator
    }

    pub(crate) fn accusers_len(&self) -> usize {
        self.accusers.len()
    }

    /// Records that `accuser` has had no answer since `since`; the earliest time is kept. Returns
    /// false if another accuser was evicted.
    pub(crate) fn accuse(&mut self, accuser: MemberKey, since: Moment) -> bool {
        self.note_accuser(accuser, since).1
    }

    /// Like [`Self::accuse`], for an observer's own probes.
    pub(crate) fn claim(&mut self, accuser: MemberKey, since: Moment) -> bool {
        let (known, room) = self.note_accuser(accuser, since);
        known.claimed = Some(known.claimed.map_or(since, |claimed| claimed.min(since)));
        room
    }

    /// Evicts the least recently active accuser if the map is full. In a case that lasts for days,
    /// the first accusers may have left the cluster.
    fn note_accuser(&mut self, accuser: MemberKey, since: Moment) -> (&mut Accuser, bool) {
        let room = self.accusers.len() < ACCUSERS_MAX || self.accusers.contains_key(&accuser);
        if !room {
            let oldest = self.accusers.iter().min_by_key(|(_, known)| known.sequence);
            if let Some(oldest) = oldest.map(|(key, _)| *key) {
                self.accusers.remove(&oldest);
            }
        }
        self.accusations += 1;
        let sequence = self.accusations;
        let known = self.accusers.entry(accuser).or_insert(Accuser {
            since,
            claimed: None,
            sequence,
        });
        known.since = known.since.min(since);
        known.sequence = sequence;
        (known, room)
    }

    /// Adds a round. `full` says whether the round that it evicts, if any, was full.
    pub(crate) fn open_round(&mut self, round: Round, full: bool) {
        if self.rounds.len() >= ROUNDS_KEPT {
            self.rounds.pop_front();
            self.full_before = self.full_before.saturating_add(u32::from(full));
        }
        self.rounds.push_back(round);
    }

    /// Records which verifiers are asked in this turn.
    pub(crate) fn note_asked(&mut self, verifiers: &[MemberKey], turn: usize) {
        if self.asked.len() + verifiers.len() > ASKED_KEPT {
            // Drop the older half, which probably no longer observes the node.
            let mut turns: Vec<usize> = self.asked.values().copied().collect();
            turns.sort_unstable();
            let middle = turns.get(turns.len() / 2).copied().unwrap_or_default();
            self.asked.retain(|_, asked| *asked > middle);
        }
        self.asked.extend(verifiers.iter().map(|key| (*key, turn)));
    }

    /// Records that a mark waits only for the quorum check, and resumes verification at the full
    /// rate.
    pub(crate) fn await_majority(&mut self, now: Moment) {
        self.awaited_majority = Some(now);
        self.next_round = self.next_round.min(now + ROLL_CALL_EVERY);
    }

    /// Whether a mark was recently waiting only for the quorum check.
    pub(crate) fn awaits_majority(&self, now: Moment) -> bool {
        let since = self.awaited_majority.map(|at| now.since(at));
        since.is_some_and(|since| since < DIRECT_CHECK_INTERVAL)
    }

    /// Keeps the node's previous observers as verifiers when the mesh assigns new ones.
    pub(crate) fn note_observers(&mut self, previous: &[MemberKey]) {
        let unasked = previous.iter().filter(|key| !self.asked.contains_key(key));
        let unasked: Vec<MemberKey> = unasked.copied().collect();
        self.note_asked(&unasked, 0);
    }

    /// The verifiers that were asked about the node, and its previous observers.
    pub(crate) fn asked(&self) -> impl Iterator<Item = MemberKey> + '_ {
        self.asked.keys().copied()
    }

    /// The turn in which a verifier was last asked.
    pub(crate) fn asked_last(&self, verifier: MemberKey) -> Option<usize> {
        self.asked.get(&verifier).copied()
    }

    /// The round that the next one will evict, if any.
    pub(crate) fn next_to_evict(&self) -> Option<&Round> {
        (self.rounds.len() >= ROUNDS_KEPT)
            .then(|| self.rounds.front())
            .flatten()
    }

    /// Returns the verifier's findings in a round, and when the round was sent; `None` if it was
    /// evicted. Only verifiers that were asked get an entry, which bounds the map.
    pub(crate) fn answer(
        &mut self,
        id: u32,
        verifier: MemberKey,
    ) -> Option<(&mut Findings, Moment)> {
        let round = self.rounds.iter_mut().find(|round| round.id == id)?;
        let addresses = round.addresses;
        let findings = round
            .answers
            .entry(verifier)
            .or_insert_with(|| Findings::new(addresses));
        Some((findings, round.asked))
    }

    pub(crate) fn rounds(&self) -> impl DoubleEndedIterator<Item = &Round> {
        self.rounds.iter()
    }

    /// Stops counting evicted rounds, because the silence began later than assumed and they may
    /// predate it.
    pub(crate) fn forget_full_rounds(&mut self) {
        self.full_before = 0;
    }

    /// Records that the agent answered a member at `at`, which refutes every earlier accusation and
    /// the evicted rounds. Returns the refuted accusers that had reported as observers.
    pub(crate) fn record_answer(&mut self, at: Moment) -> Vec<MemberKey> {
        self.full_before = 0;
        let refuted = self
            .accusers
            .extract_if(.., |_, accuser| accuser.since <= at);
        let claimants = refuted.filter(|(_, accuser)| accuser.claimed.is_some());
        claimants.map(|(accuser, _)| accuser).collect()
    }

    /// Discards all accusations and evicted rounds, as after a packet from the host.
    pub(crate) fn forget_silence(&mut self) {
        self.accusers.clear();
        self.full_before = 0;
    }

    /// Whether the host answered on its kubelet's port while the agent did not.
    pub(crate) fn host_answered(&self) -> bool {
        self.tls.is_some() || self.dead_port_since.is_some()
    }

    pub(crate) fn full_before(&self) -> u32 {
        self.full_before
    }

    /// Discards all accusations and rounds. The host's own responses, a refusal or a TLS answer,
    /// are kept.
    pub(crate) fn restart(&mut self, now: Moment) {
        self.forget_silence();
        self.restart_rounds(now);
    }

    /// Discards all rounds and verifies again at the full rate.
    pub(crate) fn restart_rounds(&mut self, now: Moment) {
        self.rounds.clear();
        self.full_before = 0;
        self.next_round = now;
        self.fast_since = now;
    }
}

impl Round {
    pub(crate) fn new(id: u32, now: Moment, addresses: u8, had_quorum: bool) -> Self {
        Self {
            id,
            asked: now,
            had_quorum,
            addresses,
            answers: BTreeMap::new(),
        }
    }

    pub(crate) fn answers(&self) -> impl Iterator<Item = (MemberKey, &Findings)> {
        self.answers.iter().map(|(key, findings)| (*key, findings))
    }

    pub(crate) fn has_answers(&self) -> bool {
        !self.answers.is_empty()
    }
}

impl Findings {
    fn new(asked: u8) -> Self {
        Self {
            asked,
            tried: 0,
            agent_silent: false,
            port_silent: false,
            port: None,
            degraded: false,
        }
    }

    /// Adds the agent's result at one more address. `baseline` says whether that path had worked.
    pub(crate) fn add(&mut self, agent: AgentAnswer, baseline: bool) {
        self.tried = self.tried.saturating_add(1);
        self.agent_silent |= baseline && agent == AgentAnswer::Silent;
    }

    /// Adds the kubelet port's result at one address. A response counts only if the node owns
    /// the address (`own`), or the certificate names the node.
    pub(crate) fn add_port(&mut self, port: PortAnswer, baseline: bool, own: bool) {
        let found = match port {
            PortAnswer::Tls { names_node } if own || names_node => Port::AnswersTls,
            PortAnswer::Accepts if own => Port::AcceptsOnly,
            PortAnswer::Refuses if own => Port::Refuses,
            PortAnswer::Silent if baseline => {
                self.port_silent = true;
                Port::Silent
            }
            PortAnswer::Tls { .. }
            | PortAnswer::Accepts
            | PortAnswer::Refuses
            | PortAnswer::Silent
            | PortAnswer::Untried => return,
        };
        // `Port` sorts the best response first.
        self.port = Some(self.port.map_or(found, |known| known.min(found)));
    }

    /// Whether the verifier got no packet from any address, and at least one path had worked
    /// before.
    pub(crate) fn is_silence(&self) -> bool {
        !self.degraded
            && self.tried >= self.asked
            && (self.agent_silent || self.port_silent)
            && matches!(self.port, None | Some(Port::Silent))
    }

    /// Whether the verifier may have had a working path. A degraded verifier, or one that has not
    /// reported on every address, is assumed to have one.
    pub(crate) fn has_path(&self) -> bool {
        let is_undetermined = self.degraded || self.tried < self.asked;
        is_undetermined || self.agent_silent || self.port_silent || self.port.is_some()
    }

    /// Whether the kubelet port refused the connection, or accepted it and never answered.
    pub(crate) fn is_dead_port(&self) -> bool {
        matches!(self.port, Some(Port::Refuses | Port::AcceptsOnly))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node can be cut off until all its peers are replaced. The new peers' reports must count.
    #[test]
    fn a_full_case_evicts_the_least_recently_active_accuser() {
        let now = Moment::from_micros(1_000_000);
        let mut case = Suspicion::new(now);
        let accuser = |number: usize| MemberKey(number as u64);
        for number in 0..ACCUSERS_MAX {
            assert!(case.claim(accuser(number), now));
        }
        assert!(case.claim(accuser(0), now), "a known accuser needs no room");
        assert!(!case.claim(accuser(ACCUSERS_MAX), now));
        let kept: Vec<_> = case.accusers().map(|(key, _)| key).collect();
        let expected: Vec<_> = (0..=ACCUSERS_MAX)
            .filter(|n| *n != 1)
            .map(accuser)
            .collect();
        assert_eq!(kept, expected);
    }

    /// The first round asked one of two observers, and the mesh replaced both before the second.
    #[test]
    fn a_previous_observer_that_was_never_asked_goes_first() {
        let mut case = Suspicion::new(Moment::from_micros(1_000_000));
        let previous = [MemberKey(1), MemberKey(2)];
        case.note_asked(&previous[1..], 7);
        case.note_observers(&previous);
        assert_eq!(case.asked().collect::<Vec<_>>(), previous);
        assert!(case.asked_last(previous[0]) < case.asked_last(previous[1]));
    }
}
