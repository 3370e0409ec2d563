//! An open suspicion: the members that report a node silent, and the results of verification.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swimlet_protocol::{AgentAnswer, MemberKey, Moment, PortAnswer};

use crate::constants::{
    ACCUSERS_MAX, AGENT_WAKES_WITHIN, AGGREGATORS_MAX, ANSWER_WITHIN, DIRECT_CHECK_INTERVAL,
    HEALTH_COUNTED_MAX, OBSERVERS_MAX, QUORUM_CHECK_EVERY, ROUNDS_KEPT, ROUNDS_MIN,
};
use crate::interface::input::AnswerSeen;
use crate::interface::switches::Switches;
use crate::interface::table::Port;
use crate::time::Happened;

/// The maximum number of verifiers remembered per suspicion: all observers, accusers and aggregators,
/// and a replacement for each.
const ASKED_KEPT: usize = 2 * (OBSERVERS_MAX + ACCUSERS_MAX + AGGREGATORS_MAX);

/// An open suspicion about one node. It is dropped when the agent answers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Suspicion {
    opened_at: Moment,
    /// When two hosts first confirmed that the node is silent.
    confirmed_at: Option<Moment>,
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
    next_round_at: Moment,
    /// When verification at the full rate began.
    fast_since: Moment,
    /// Since when the kubelet port has refused connections or accepted them without answering.
    dead_port_since: Option<Moment>,
    /// When the first round was sent since which the port has accepted connections, and neither answered nor refused one.
    accepts_only_since: Option<Moment>,
    /// When the kubelet's port last answered over TLS.
    tls_answered_at: Option<Moment>,
    /// When the kubelet first answered during this suspicion, on its port or by an echo.
    kubelet_answered_at: Option<Moment>,
    /// When a mark was last waiting for nothing but the quorum check.
    awaited_majority_at: Option<Moment>,
    /// It only grows until the suspicion closes, so that zone confirmation does not expire after a minute.
    extent: Extent,
    /// Whether another aggregator has run on the node during this suspicion.
    hosts_aggregator: bool,
}

/// How many nodes have failed within a minute of each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    #[default]
    One,
    /// Two or more.
    Several,
    /// More than a tenth of the cluster, and at least three.
    Many,
}

/// A verifier's check of one address, and what decides how much it counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Check<'a> {
    pub(crate) answer: &'a AnswerSeen,
    /// The verifier's local health multiplier.
    pub(crate) health: u8,
    /// Whether the node [owns](crate::evidence::world::World::owns) the address.
    pub(crate) is_own_address: bool,
    pub(crate) switches: Switches,
}

/// A member whose probes of the node's agent are unanswered.
#[derive(Clone, Copy, Debug)]
struct Accuser {
    /// The time of its earliest unanswered probe, as an observer or as a verifier.
    since: Moment,
    /// Whether it has reported a failed probe of its own.
    is_observer: bool,
    /// The sequence number of its latest accusation.
    sequence: u64,
}

/// One node's part of a verification round.
#[derive(Clone, Debug)]
pub(crate) struct Round {
    id: u32,
    /// When the round was sent.
    asked_at: Moment,
    /// Whether this aggregator had a quorum at that time.
    had_quorum: bool,
    /// The number of addresses that each verifier must check, across all datagrams of the round.
    addresses: u8,
    /// The number of hosts that could verify the node, if some of its observers had failed too.
    pub(crate) surviving_hosts: Option<usize>,
    answers: BTreeMap<MemberKey, Findings>,
}

/// One verifier's results for one node in one round, merged over all addresses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Findings {
    /// The number of addresses that the verifier has yet to report on.
    unchecked: u8,
    /// The agent stayed silent on a path that had worked.
    lost_agent: bool,
    /// The kubelet port accepted a connection without an answer, on a path that had worked.
    lost_kubelet: bool,
    /// The best response from the kubelet port that counts for this node.
    port: Option<Port>,
    /// Whether the verifier is too degraded for its failure reports to count.
    is_degraded: bool,
}

impl Suspicion {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            opened_at: now,
            next_round_at: now,
            fast_since: now,
            ..Self::default()
        }
    }

    pub(crate) const fn opened_at(&self) -> Moment {
        self.opened_at
    }

    pub(crate) const fn confirmed_at(&self) -> Option<Moment> {
        self.confirmed_at
    }

    pub(crate) const fn next_round_at(&self) -> Moment {
        self.next_round_at
    }

    /// When verification at the full rate began. A node that lacks witnesses a few seconds later is unverifiable.
    pub(crate) const fn fast_since(&self) -> Moment {
        self.fast_since
    }

    /// Since when the kubelet port has refused connections or accepted them without answering. The host is then up, and
    /// its kubelet may be dead.
    pub(crate) const fn dead_port_since(&self) -> Option<Moment> {
        self.dead_port_since
    }

    /// Since when the kubelet port has accepted connections without answering or refusing one, which suggests a hung
    /// host.
    pub(crate) const fn accepts_only_since(&self) -> Option<Moment> {
        self.accepts_only_since
    }

    pub(crate) const fn tls_answered_at(&self) -> Option<Moment> {
        self.tls_answered_at
    }

    /// The most nodes that have failed together with this one. Several can weaken the evidence, and many require zone
    /// confirmation.
    pub(crate) const fn extent(&self) -> Extent {
        self.extent
    }

    /// Whether another aggregator has run on the node during this suspicion. Followers then verify it too, so that they
    /// can replace a dead leader early.
    pub(crate) const fn hosts_aggregator(&self) -> bool {
        self.hosts_aggregator
    }

    /// Records when two hosts first found the node silent. It then counts as failed for the circuit breakers, and is no
    /// witness against other nodes.
    pub(crate) fn confirm(&mut self, now: Moment) {
        self.confirmed_at.get_or_insert(now);
    }

    /// Raises the recorded size of the failure that this node is part of. It never shrinks, so that a mass failure
    /// still needs zone confirmation after its first minute.
    pub(crate) fn widen(&mut self, extent: Extent) {
        self.extent = self.extent.max(extent);
    }

    /// Records that another aggregator runs on the node, and returns whether that is new. Followers verify such a node
    /// too, so that they can replace a dead leader early.
    pub(crate) fn flag_aggregator(&mut self) -> bool {
        !std::mem::replace(&mut self.hosts_aggregator, true)
    }

    /// Each member that gets no answer from the node, with the time of its earliest unanswered probe. These times date
    /// the start of the silence.
    pub(crate) fn accusers(&self) -> impl Iterator<Item = (MemberKey, Moment)> + '_ {
        self.accusers
            .iter()
            .map(|(key, accuser)| (*key, accuser.since))
    }

    /// The members that reported the node from their own probes, and not only because they were asked to verify it.
    /// `explain` shows the difference.
    pub(crate) fn reporting_observers(&self) -> impl Iterator<Item = MemberKey> + '_ {
        let reporting_observers = self
            .accusers
            .iter()
            .filter(|(_, accuser)| accuser.is_observer);
        reporting_observers.map(|(key, _)| *key)
    }

    /// Whether any member's failure report or failed check is still unrefuted. An answer from the agent closes the
    /// suspicion only if none is.
    pub(crate) fn is_accused(&self) -> bool {
        !self.accusers.is_empty()
    }

    /// Records that `accuser` has had no answer from the node since `since`, which helps to date its silence; the
    /// earliest time is kept. Returns false if another accuser was evicted to make room.
    pub(crate) fn accuse(&mut self, accuser: MemberKey, since: Moment) -> bool {
        self.note_accuser(accuser, since).1
    }

    /// Records an observer's own failure report: it has had no answer since `since`. Unlike a verifier's failed check,
    /// the report counts against the observer if it proves false. Returns false if another accuser was evicted to make
    /// room.
    pub(crate) fn record_report(&mut self, accuser: MemberKey, since: Moment) -> bool {
        let (known, room) = self.note_accuser(accuser, since);
        known.is_observer = true;
        room
    }

    /// Adds or updates a member that gets no answer from the node, and keeps its earliest time, which dates the
    /// silence. Returns its entry, and whether there was room. If not, it evicts the least recently active accuser: in
    /// a suspicion that lasts for days, the first ones may have left the cluster.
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
            is_observer: false,
            sequence,
        });
        known.since = known.since.min(since);
        known.sequence = sequence;
        (known, room)
    }

    /// Adds a verification round, and schedules the next after `interval`. Only the latest rounds are kept. `full` says
    /// whether the one that this evicts had enough witnesses, so that it still counts towards the two that a mark
    /// needs.
    pub(crate) fn open_round(&mut self, round: Round, full: bool, interval: Duration) {
        self.next_round_at = round.asked_at + interval;
        if self.rounds.len() >= ROUNDS_KEPT {
            self.rounds.pop_front();
            self.full_before = self.full_before.saturating_add(u32::from(full));
        }
        self.rounds.push_back(round);
    }

    /// Records which verifiers are asked in this turn. Those asked longest ago go first in the next round, so that a
    /// frozen verifier spoils only one, and an observer that still reaches the node gets its turn.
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

    /// Records that a mark waits only for the quorum check, and resumes verification at the full rate. The mark needs a
    /// round that was sent with a quorum, and would otherwise wait for the next slow one.
    pub(crate) fn await_majority(&mut self, now: Moment) {
        self.awaited_majority_at = Some(now);
        self.verify_by(now + QUORUM_CHECK_EVERY);
    }

    /// Whether a mark was recently waiting only for the quorum check. The node is then verified at the full rate,
    /// however old its suspicion is.
    pub(crate) fn awaits_majority(&self, now: Moment) -> bool {
        self.awaited_majority_at
            .is_younger(now, DIRECT_CHECK_INTERVAL)
    }

    /// Keeps the node's previous observers as verifiers when the mesh assigns new ones. They have had a path to the
    /// node, so they can be witnesses, or may be the only ones that still reach it.
    pub(crate) fn note_observers(&mut self, previous: &[MemberKey]) {
        let unasked = previous.iter().filter(|key| !self.asked.contains_key(key));
        let unasked: Vec<MemberKey> = unasked.copied().collect();
        self.note_asked(&unasked, 0);
    }

    /// The verifiers that were asked about the node, and its previous observers. They remain candidates for later
    /// rounds, because one may still reach it.
    pub(crate) fn asked(&self) -> impl Iterator<Item = MemberKey> + '_ {
        self.asked.keys().copied()
    }

    /// The turn in which a verifier was last asked, so that those asked longest ago can go first in the next round.
    pub(crate) fn asked_last(&self, verifier: MemberKey) -> Option<usize> {
        self.asked.get(&verifier).copied()
    }

    /// The verification round that the next one will evict, if any. The caller checks whether it had enough witnesses,
    /// so that it still counts afterwards.
    pub(crate) fn next_to_evict(&self) -> Option<&Round> {
        self.rounds.iter().nth_back(ROUNDS_KEPT - 1)
    }

    /// The entry in which to record a verifier's results for round `id`, which is created if needed; `None` if that
    /// round was evicted, so that a late answer is ignored. Only verifiers that were asked get an entry, which bounds
    /// the map.
    pub(crate) fn findings(&mut self, id: u32, verifier: MemberKey) -> Option<&mut Findings> {
        let round = self.rounds.iter_mut().find(|round| round.id == id)?;
        let empty = Findings {
            unchecked: round.addresses,
            ..Findings::default()
        };
        Some(round.answers.entry(verifier).or_insert(empty))
    }

    /// The best response that any verifier got from the kubelet port in the two latest rounds with answers; `None` if
    /// there are no such rounds. It tells a silent host from a dead kubelet and from a missing agent. One response
    /// outweighs any silence, because it shows that the host is up.
    pub(crate) fn port(&self) -> Option<Port> {
        let answered = self.rounds().filter(|round| !round.answers.is_empty());
        let latest = answered.rev().take(ROUNDS_MIN as usize);
        let ports = latest.flat_map(Round::answers).map(|(_, found)| found.port);
        ports.map(|port| port.unwrap_or(Port::NeverReachable)).min()
    }

    pub(crate) fn rounds(&self) -> impl DoubleEndedIterator<Item = &Round> {
        self.rounds.iter()
    }

    /// Stops counting evicted verification rounds towards a mark, because the silence began later than assumed and they
    /// may predate it.
    pub(crate) fn forget_full_rounds(&mut self) {
        self.full_before = 0;
    }

    /// Records that the agent answered a member at `at`, which refutes every earlier accusation and the evicted rounds.
    /// Returns the observers whose reports were false, so that one that is often wrong can be ignored. None is returned
    /// if two hosts had confirmed the silence, because that outage was real.
    pub(crate) fn record_answer(&mut self, at: Moment) -> Vec<MemberKey> {
        self.full_before = 0;
        let refuted = self
            .accusers
            .extract_if(.., |_, accuser| accuser.since <= at);
        let was_false = self.confirmed_at.is_none();
        let reporting_observers = refuted.filter(|(_, accuser)| was_false && accuser.is_observer);
        reporting_observers.map(|(accuser, _)| accuser).collect()
    }

    /// Records a response from the kubelet's port in the round from `asked_at`. Even a refusal shows that the host is
    /// up, so it clears all evidence that the node is unreachable. Anything but a TLS answer starts the time of a dead
    /// or hung kubelet instead.
    pub(crate) fn record_packet(&mut self, now: Moment, asked_at: Moment, port: Port) {
        // A check that times out may end after a later one that was answered.
        let since = (self.accepts_only_since).unwrap_or(self.tls_answered_at.at_least(asked_at));
        self.accepts_only_since = (port == Port::AcceptsOnly).then_some(since);
        if port == Port::AnswersTls {
            (self.tls_answered_at, self.dead_port_since) = (Some(now), None);
            self.record_kubelet_answer(now);
        } else {
            self.dead_port_since.get_or_insert(now);
        }
        self.confirmed_at = None;
        self.accusers.clear();
        self.full_before = 0;
    }

    /// Records when the kubelet first answered during this suspicion, on its port or by an echo. An agent that stays
    /// silent after that is starved or down, so its silence is no sign of a hung host.
    pub(crate) fn record_kubelet_answer(&mut self, now: Moment) {
        self.kubelet_answered_at.get_or_insert(now);
    }

    /// Whether the agent has stayed silent although its kubelet has answered. The hung-host rule then does not apply
    /// for a minute, because busy pods may only be starving the agent.
    pub(crate) fn has_lost_only_agent(&self, now: Moment) -> bool {
        (self.kubelet_answered_at).is_some_and(|at| now.since(at) >= AGENT_WAKES_WITHIN)
    }

    /// Forgets the kubelet port's TLS answer, because it probably came from a new Node that has taken over the address.
    /// It must not keep this node from being marked.
    pub(crate) const fn forget_tls_answer(&mut self) {
        self.tls_answered_at = None;
    }

    /// Whether the host answered on its kubelet's port, even by a refusal, while the agent did not. The host is then
    /// up, so observers' reports about its agent are no sign of a crash.
    pub(crate) fn host_answered(&self) -> bool {
        self.tls_answered_at.is_some() || self.dead_port_since.is_some()
    }

    /// How many evicted verification rounds had enough witnesses. They still count towards the two that a mark needs.
    pub(crate) fn full_before(&self) -> u32 {
        self.full_before
    }

    /// Discards all accusations and rounds after a stall of this process, which may have missed the answers that refute
    /// them. The host's own responses, a refusal or a TLS answer, are kept.
    pub(crate) fn resume(&mut self, now: Moment, missed: Duration) {
        self.confirmed_at = self.confirmed_at.map(|at| (at + missed).min(now));
        self.accusers.clear();
        self.restart_rounds(now);
    }

    /// Discards all rounds and verifies again at the full rate, so that the next mark rests on fresh witnesses.
    pub(crate) fn restart_rounds(&mut self, now: Moment) {
        self.rounds.clear();
        self.full_before = 0;
        self.verify_at_full_rate(now);
    }

    /// Discards the verification rounds if the next one is long overdue, as on an overloaded leader. That round might
    /// have found a sign of life, so the old ones must not mark the node.
    pub(crate) fn expire_rounds(&mut self, now: Moment) {
        if now.since(self.next_round_at) > ANSWER_WITHIN {
            self.rounds.clear();
            self.full_before = 0;
        }
    }

    /// Sends the next verification round now, and returns from occasional checks to the full rate, because a mark may
    /// need witnesses again.
    pub(crate) fn verify_at_full_rate(&mut self, now: Moment) {
        (self.fast_since, self.next_round_at) = (now, now);
    }

    /// Brings the next verification round forward to `time`, so that a mark does not wait for the next occasional
    /// check.
    pub(crate) fn verify_by(&mut self, time: Moment) {
        self.next_round_at = self.next_round_at.min(time);
    }

    /// Returns to a round every `interval` if an occasional check, sent at `asked_at`, found a host silent that had
    /// been up without its agent. Its crash is then marked without waiting for more such checks. Returns whether the
    /// rate changed.
    ///
    /// An answer that arrives after the next round was sent shows that the node is already verified at the full rate.
    pub(crate) fn resume_full_rate(&mut self, asked_at: Moment, interval: Duration) -> bool {
        let alive_until = self.tls_answered_at.unwrap_or(self.opened_at);
        let resumes = self.rounds.back().map(Round::asked_at) == Some(asked_at)
            && self.next_round_at >= asked_at + interval * 2
            && asked_at > alive_until
            && self.fast_since <= alive_until;
        if resumes {
            (self.fast_since, self.next_round_at) = (asked_at, asked_at + interval);
        }
        resumes
    }
}

impl Round {
    pub(crate) fn new(id: u32, now: Moment, addresses: u8, had_quorum: bool) -> Self {
        Self {
            id,
            asked_at: now,
            had_quorum,
            addresses,
            surviving_hosts: None,
            answers: BTreeMap::new(),
        }
    }

    pub(crate) const fn asked_at(&self) -> Moment {
        self.asked_at
    }

    /// Whether this aggregator had a quorum when it sent the round. Otherwise a partition may explain the round's
    /// witnesses.
    pub(crate) const fn had_quorum(&self) -> bool {
        self.had_quorum
    }

    pub(crate) fn answers(&self) -> impl Iterator<Item = (MemberKey, &Findings)> {
        self.answers.iter().map(|(key, findings)| (*key, findings))
    }
}

impl Findings {
    /// Merges a verifier's result for one more address of the node, which decides whether it is a witness. Returns the
    /// kubelet port's response, if that shows that the host is up.
    ///
    /// Silence counts only on a path that had worked, because a firewall may always have blocked it. A response counts
    /// only if the node owns the address or the certificate names it, so that a reused address hides no dead node.
    pub(crate) fn add(&mut self, check: Check<'_>) -> Option<Port> {
        let (answer, is_own) = (check.answer, check.is_own_address);
        let counts = |had_worked| check.switches.silence_counts(had_worked);
        self.unchecked = self.unchecked.saturating_sub(1);
        self.is_degraded |= check.health > HEALTH_COUNTED_MAX;
        self.lost_agent |=
            answer.agent == AgentAnswer::Silent && counts(answer.agent_reached.is_some());
        self.lost_kubelet |= answer.port == PortAnswer::Accepts && counts(answer.port_baseline);
        let found = match answer.port {
            PortAnswer::Tls { names_node } if is_own || names_node => Port::AnswersTls,
            PortAnswer::Accepts if is_own => Port::AcceptsOnly,
            PortAnswer::Refuses if is_own => Port::Refuses,
            PortAnswer::Silent if counts(answer.port_baseline) => Port::Silent,
            _ => return None,
        };
        // `Port` sorts the best response first.
        self.port = Some(self.port.map_or(found, |known| known.min(found)));
        (found != Port::Silent).then_some(found)
    }

    pub(crate) const fn port(&self) -> Option<Port> {
        self.port
    }

    pub(crate) const fn is_degraded(&self) -> bool {
        self.is_degraded
    }

    /// Whether the agent stayed silent on a path that had worked. Strong evidence needs this and a lost kubelet port.
    pub(crate) const fn lost_agent(&self) -> bool {
        self.lost_agent
    }

    /// Whether the kubelet port stayed silent at every address, on a path that had worked. Strong evidence needs this
    /// and a lost agent.
    pub(crate) fn lost_port(&self) -> bool {
        self.port == Some(Port::Silent)
    }

    /// Whether the verifier is healthy, and has reported on every address. Only then can it be a witness: a degraded
    /// one may have lost the answer itself, and the node may yet answer at another address.
    const fn is_conclusive(&self) -> bool {
        !self.is_degraded && self.unchecked == 0
    }

    /// Whether the verifier is a witness of a silent host: it got no packet from any address, and at least one path had
    /// worked before.
    pub(crate) fn is_silence(&self) -> bool {
        self.is_conclusive() && (self.lost_port() || (self.lost_agent && self.port.is_none()))
    }

    /// Whether the verifier is a witness for the hung-host rule: the kernel accepted a connection on the kubelet port,
    /// but neither the kubelet nor the agent answered, although it had reached both before.
    pub(crate) fn is_hang(&self) -> bool {
        let accepts_only = self.lost_kubelet && self.port == Some(Port::AcceptsOnly);
        self.is_conclusive() && self.lost_agent && accepts_only
    }

    /// Whether the verifier has or had a working path to the node, or its result cannot tell. One without a path can
    /// never be a witness, so a mark does not wait for it or its zone.
    pub(crate) fn has_path(&self) -> bool {
        !self.is_conclusive() || self.lost_agent || self.port.is_some()
    }

    /// Whether the host was silent, or its kubelet port refused the connection or never answered it. Such a verifier
    /// counts as a witness of a dead kubelet port.
    pub(crate) fn is_failure(&self) -> bool {
        self.is_silence() || matches!(self.port, Some(Port::Refuses | Port::AcceptsOnly))
    }
}

#[cfg(test)]
mod tests;
