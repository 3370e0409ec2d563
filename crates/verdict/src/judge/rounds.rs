//! Active verification: whom to ask, and what they answer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::frame::{AgentAnswer, SUBJECTS_MAX, VerifySubject};
use swimlet_protocol::{MemberKey, Moment, NodeName, Zone};

use super::Judge;
use crate::constants::{
    ALL_LEFT_WITHIN, ANSWER_WITHIN, ASKS_MAX, CASES_PER_ROUND_MAX, DIRECT_CHECK_INTERVAL,
    FAST_ROUNDS_FOR, FEW_CASES_MAX, HEALTH_COUNTED_MAX, HOST_MAY_FOLLOW_FOR, LEFT_CHECK_INTERVAL,
    OBSERVERS_ASKED_MAX, OBSERVERS_INSIDE, ROLL_CALL_EVERY, ROUND_SLACK,
};
use crate::input::AnswerSeen;
use crate::output::{Ask, Output};
use crate::state::Node;
use crate::suspicion::{Findings, Round, Suspicion};
use crate::table::Port;
use crate::world::{Host, World};

/// What is awaited from verifiers. At most [`ASKS_MAX`], each for [`ANSWER_WITHIN`].
#[derive(Clone, Debug, Default)]
pub(super) struct Asks {
    open: BTreeMap<(u32, MemberKey), Awaited>,
}

#[derive(Clone, Debug)]
struct Awaited {
    at: Moment,
    /// The round as the cases know it; a large round needs several wire rounds.
    round: u32,
    subjects: Vec<VerifySubject>,
}

impl Asks {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn clear(&mut self) {
        self.open.clear();
    }

    fn expire(&mut self, now: Moment) {
        self.open
            .retain(|_, awaited| now.since(awaited.at) <= ANSWER_WITHIN);
    }
}

impl Judge {
    /// Asks verifiers about every case whose round is due, all in one go, so that
    /// one datagram carries many subjects.
    pub(super) fn ask_rounds(&mut self) {
        let now = self.now;
        self.asks.expire(now);
        let mut due = self.due();
        if due.is_empty() || !self.switches.verification {
            return;
        }
        self.round_id = self.round_id.wrapping_add(1);
        let round = self.round_id;
        self.turn = self.turn.wrapping_add(1);
        // A verifier with too much to do leaves the last subjects out. Cases with the fewest
        // verifiers come first, and the others take turns.
        let start = start_of(self.turn, due.len());
        rotate(&mut due, start);
        let verifiers = |name| Some((name, self.verifiers(self.world.nodes.get(name)?)));
        let mut cases: Vec<(&NodeName, Vec<MemberKey>)> =
            due.iter().filter_map(verifiers).collect();
        cases.sort_by_key(|(_, verifiers)| verifiers.len());
        let mut wanted: BTreeMap<MemberKey, Vec<VerifySubject>> = BTreeMap::new();
        for (name, verifiers) in &cases {
            let Some(node) = self.world.nodes.get(name) else {
                continue;
            };
            let subject = node.seen.key;
            // The answer was lost, an earlier leader had it, or it is of long ago.
            let observe = node.observers.is_empty()
                || node.observers_old
                || self.round_interval(node) >= DIRECT_CHECK_INTERVAL;
            let subjects = subjects(node);
            for verifier in verifiers.iter().filter(|_| !subjects.is_empty()) {
                wanted
                    .entry(*verifier)
                    .or_default()
                    .extend_from_slice(&subjects);
            }
            self.open_round(name, round, subjects.len(), verifiers);
            if observe {
                self.put(Output::Observe { subject });
            }
        }
        self.stats.rounds += 1;
        self.send(round, wanted);
    }

    /// Asks agents for a sign of life while any node is verified, because most must be there when it is
    /// found silent: an empty request, which is answered at once.
    pub(super) fn call_the_roll(&mut self) {
        let now = self.now;
        let is_verified = |node: &Node| {
            let case = node.suspicion.as_ref();
            case.is_some_and(|case| self.verifies(case))
                && self.round_interval(node) < LEFT_CHECK_INTERVAL
        };
        if now < self.next_roll_call || !self.world.nodes.values().any(is_verified) {
            return;
        }
        self.next_roll_call = now + ROLL_CALL_EVERY;
        let asked = self.census.roll();
        let nodes = self.world.nodes.values();
        let wanted = nodes
            .filter(|node| node.is_alive(now) && World::is_sampled(node, asked))
            .map(|node| (node.seen.key, Vec::new()))
            .collect();
        self.round_id = self.round_id.wrapping_add(1);
        self.send(self.round_id, wanted);
    }

    /// Whether most of the cluster has been there since `began`, and is now.
    pub(super) fn majority_is_there(&self, began: Moment) -> bool {
        self.census
            .most_are_there(self.counted_from(began), self.now)
    }

    /// From when on a node counts as newer than evidence that began then: of the first list nobody is
    /// known to have come later than anybody else.
    pub(super) fn counted_from(&self, began: Moment) -> Moment {
        began.max(self.listed.unwrap_or(self.now))
    }

    /// Cases whose round is due; those within the slack go along if any is.
    fn due(&self) -> Vec<NodeName> {
        let now = self.now;
        let next = |node: &Node| {
            let case = node.suspicion.as_ref()?;
            self.verifies(case).then_some(case.next_round)
        };
        let any = self
            .world
            .nodes
            .values()
            .any(|node| next(node).is_some_and(|at| at <= now));
        if !any {
            return Vec::new();
        }
        let mut due: Vec<(Moment, &NodeName)> = self
            .world
            .nodes
            .iter()
            .filter_map(|(name, node)| Some((next(node)?, name)))
            .filter(|(at, _)| *at <= now + ROUND_SLACK)
            .collect();
        due.sort_unstable();
        due.truncate(CASES_PER_ROUND_MAX);
        due.into_iter().map(|(_, name)| name.clone()).collect()
    }

    fn open_round(
        &mut self,
        name: &NodeName,
        round: u32,
        addresses: usize,
        verifiers: &[MemberKey],
    ) {
        let addresses = u8::try_from(addresses).unwrap_or(u8::MAX);
        let now = self.now;
        let view = self.view();
        let Some(node) = self.world.nodes.get(name) else {
            return;
        };
        let Some(case) = &node.suspicion else {
            return;
        };
        let falls_full = case
            .next_to_fall()
            .is_some_and(|oldest| view.is_full(node, oldest));
        let began = view.silence_began(node, case);
        let most_are_there = began.is_some_and(|began| self.majority_is_there(began));
        let opened = Round::new(round, now, addresses, most_are_there);
        let interval = self.round_interval(node);
        let turn = self.turn;
        if let Some(node) = self.world.nodes.get_mut(name)
            && let Some(case) = &mut node.suspicion
        {
            case.open_round(opened, falls_full);
            case.note_asked(verifiers, turn);
            case.next_round = now + interval;
        }
    }

    /// A silent node is verified at the profile's rate; one whose kubelet answers,
    /// or whose matter is settled, by direct checks.
    fn round_interval(&self, node: &Node) -> Duration {
        let Some(case) = &node.suspicion else {
            return DIRECT_CHECK_INTERVAL;
        };
        let asked_last = case.rounds().next_back().map(|round| round.asked);
        let lives = case
            .tls
            .is_some_and(|tls| asked_last.is_none_or(|asked| tls >= asked));
        let settled = node.bears_ours() || node.cut_off.is_some();
        let long = self.now.since(case.fast_since) >= FAST_ROUNDS_FOR;
        let unheard_of = node.agent.left.is_some() && case.accusers_len() == 0;
        let waits = case.awaits_majority(self.now);
        let left_lately = |left| self.now.since(left) <= ALL_LEFT_WITHIN;
        let may_shut_down = node.agent.left.is_some_and(left_lately) && node.requests.is_askable();
        let may_follow = node.agent.left.is_none()
            && self.census.open <= FEW_CASES_MAX
            && node
                .agent
                .heard
                .is_some_and(|at| self.now.since(at) <= HOST_MAY_FOLLOW_FOR);
        if !(lives || settled || ((long || unheard_of) && !waits)) {
            node.profile.round_interval()
        } else if (may_shut_down || may_follow) && !settled {
            LEFT_CHECK_INTERVAL
        } else {
            DIRECT_CHECK_INTERVAL
        }
    }

    /// The subject's observers, other zones first and one inside, and every aggregator.
    /// Whoever was not asked for the longest is asked first: a frozen verifier spoils one
    /// round and not all, and the only one that reaches the node has its turn in time.
    fn verifiers(&self, node: &Node) -> Vec<MemberKey> {
        let candidates = self.candidates(node);
        let mut outside: BTreeMap<Zone, Vec<MemberKey>> = BTreeMap::new();
        let mut inside = Vec::new();
        for key in candidates {
            let zone = self
                .world
                .by_key(key)
                .map(|verifier| verifier.seen.zone.clone())
                .unwrap_or_default();
            if zone == node.seen.zone {
                inside.push(key);
            } else {
                outside.entry(zone).or_default().push(key);
            }
        }
        let asked = |key: &MemberKey| node.suspicion.as_ref()?.asked_last(*key);
        let in_turn = |keys: &mut Vec<MemberKey>| {
            // Verifiers that are equal to one case are not all asked about the same cases.
            rotate(keys, self.turn);
            keys.sort_by_key(asked);
        };
        in_turn(&mut inside);
        let mut outside: Vec<Vec<MemberKey>> = outside.into_values().collect();
        outside.iter_mut().for_each(in_turn);
        // Of more zones than are asked at a time each has its turn.
        rotate(&mut outside, self.turn);
        outside.sort_by_key(|zone| zone.last().and_then(asked));
        let mut chosen = one_a_zone(outside, OBSERVERS_ASKED_MAX - OBSERVERS_INSIDE);
        let room = OBSERVERS_ASKED_MAX - chosen.len();
        chosen.extend(inside.into_iter().take(room));
        chosen.extend(self.verifying_aggregators(node));
        chosen
    }

    /// Agents that may be asked about a node.
    fn candidates(&self, node: &Node) -> BTreeSet<MemberKey> {
        let watchers = Self::watchers(node);
        watchers.filter(|key| self.can_verify(*key)).collect()
    }

    /// Members that have or had a path to a node, whether they can be asked or not: its observers,
    /// those it had when the case was opened, and whoever misses it. Whom the mesh takes for gone is
    /// no observer any more, and may be the only one that reaches it.
    fn watchers(node: &Node) -> impl Iterator<Item = MemberKey> + '_ {
        let cases = node.suspicion.iter();
        let of_case = cases.flat_map(|case| {
            let accusers = case.accusers().map(|(accuser, _)| accuser);
            accusers.chain(case.asked())
        });
        let watchers = node.observers.iter().copied().chain(of_case);
        watchers.filter(|key| *key != node.seen.key)
    }

    /// Aggregators that may be asked about a node: not those on its own host, or on one
    /// that is silent itself.
    fn verifying_aggregators(&self, node: &Node) -> impl Iterator<Item = MemberKey> + '_ {
        let own = Host::Node(node.seen.node.name.clone());
        let aggregators = self.world.aggregators.keys().copied();
        aggregators.filter(move |key| {
            let host = self.world.host_of(*key);
            host.is_none_or(|host| host != own && self.world.may_accuse(&host))
        })
    }

    /// Zones that must confirm the loss of a node that was one of many: those in which somebody
    /// may be asked about it, and those of watchers that fell silent and may live. These may be cut
    /// off from the leader alone, and reach the node still.
    pub(super) fn zones_with_a_say(&self, node: &Node) -> BTreeSet<Zone> {
        let candidates = self.candidates(node).into_iter();
        let mut zones: BTreeSet<Zone> = candidates
            .chain(self.verifying_aggregators(node))
            .filter_map(|verifier| self.world.node_under(verifier))
            .map(|host| host.seen.zone.clone())
            .collect();
        let aggregators = self.world.aggregators.keys().copied();
        let watchers = Self::watchers(node).chain(aggregators);
        let hosts = watchers.filter_map(|watcher| self.world.node_under(watcher));
        let lost = self
            .lost_hosts
            .keys()
            .filter_map(|host| self.world.nodes.get(host));
        for host in hosts.chain(lost.filter(|host| host.is_missed())) {
            let zone = &host.seen.zone;
            // Seldom is one left to be judged here.
            if *zone != node.seen.zone && !zones.contains(zone) && self.may_live(host) {
                zones.insert(zone.clone());
            }
        }
        zones.retain(|zone| !zone.is_unknown());
        zones
    }

    /// Whether a node that fell silent may live: the rules do not find it dead, whatever the brakes
    /// say of it.
    fn may_live(&self, node: &Node) -> bool {
        let is_dead = || {
            let found = self.view().judge(node);
            found.is_some_and(|found| found.ripe && found.verdict.reason().is_some())
        };
        node.agent.left.is_none() && !node.bears_ours() && !is_dead()
    }

    fn can_verify(&self, key: MemberKey) -> bool {
        self.world
            .by_key(key)
            .is_some_and(|node| node.fell.is_none() && node.agent.left.is_none())
    }

    /// Sends a round, in as many wire rounds as the fullest verifier needs datagrams.
    ///
    /// Where more answers are awaited than there is room for, some verifiers are left out:
    /// others each time, or the same cases would never have their witnesses.
    fn send(&mut self, round: u32, wanted: BTreeMap<MemberKey, Vec<VerifySubject>>) {
        let mut wanted: Vec<_> = wanted.into_iter().collect();
        let start = start_of(self.turn, wanted.len());
        rotate(&mut wanted, start);
        let mut wire = round;
        while !wanted.is_empty() {
            let mut asks = Vec::new();
            for (verifier, subjects) in &mut wanted {
                let rest = subjects.split_off(subjects.len().min(SUBJECTS_MAX));
                let subjects = std::mem::replace(subjects, rest);
                if self.asks.len() >= ASKS_MAX {
                    self.stats.asks_overflow += 1;
                    continue;
                }
                self.asks.open.insert(
                    (wire, *verifier),
                    Awaited {
                        at: self.now,
                        round,
                        subjects: subjects.clone(),
                    },
                );
                asks.push(Ask {
                    verifier: *verifier,
                    subjects,
                });
            }
            wanted.retain(|(_, subjects)| !subjects.is_empty());
            self.put(Output::Verify { round: wire, asks });
            if !wanted.is_empty() {
                self.round_id = self.round_id.wrapping_add(1);
                wire = self.round_id;
            }
        }
    }

    pub(super) fn verified(
        &mut self,
        verifier: MemberKey,
        round: u32,
        health: u8,
        answers: &[AnswerSeen],
    ) {
        let Some(awaited) = self.asks.open.remove(&(round, verifier)) else {
            self.stats.answers_unasked += 1;
            return;
        };
        self.stats.answers += 1;
        if let Some(node) = self.world.by_key_mut(verifier) {
            // Later than that it need not have lived: answers may wait for us.
            node.agent.answered = node.agent.answered.max(Some(awaited.at));
        }
        for answer in answers.iter().take(SUBJECTS_MAX) {
            let subject = awaited.subjects.get(usize::from(answer.index));
            match subject {
                Some(subject) if subject.subject == answer.subject => {
                    self.answer(&awaited, verifier, health, answer, subject.kubelet);
                }
                _ => self.stats.answers_unasked += 1,
            }
        }
        if answers.is_empty() {
            // One of hundreds that answer the roll call.
            self.hurry();
        } else {
            self.look_within(self.look_gap());
        }
    }

    fn answer(
        &mut self,
        awaited: &Awaited,
        verifier: MemberKey,
        health: u8,
        answer: &AnswerSeen,
        kubelet: SocketAddr,
    ) {
        let now = self.now;
        let own = self.world.is_unique(kubelet);
        let Some(name) = self.world.name_of(answer.subject).cloned() else {
            return;
        };
        let Some(node) = self.world.nodes.get_mut(&name) else {
            return;
        };
        if node.suspicion.is_none() {
            return;
        }
        if answer.agent == AgentAnswer::Answers {
            self.answered(&name, now);
            return;
        }
        if let Some(age) = answer.agent_reached {
            node.was_reached(awaited.at.before(age));
        }
        let Some(case) = &mut node.suspicion else {
            return;
        };
        let Some((findings, asked_at)) = case.answer(awaited.round, verifier) else {
            self.stats.answers_unasked += 1;
            return;
        };
        findings.sick |= health > HEALTH_COUNTED_MAX;
        let mut here = *findings;
        here.port = None;
        let anyway = !self.switches.baseline;
        here.add(answer.agent, answer.agent_reached.is_some() || anyway);
        here.add_port(answer.port, answer.port_baseline || anyway, own);
        let port = here.port;
        merge(findings, &here);
        let silence = findings.is_silence();
        match port {
            Some(port @ (Port::AnswersTls | Port::AcceptsOnly | Port::Refuses)) => {
                if port == Port::AnswersTls {
                    case.tls = Some(now);
                    case.dead_port_since = None;
                } else {
                    case.dead_port_since.get_or_insert(now);
                }
                case.forget_silence();
                node.packet = Some(now);
                node.fell = None;
            }
            Some(Port::Silent | Port::NeverReachable) | None if silence => {
                let since = asked_at.max(node.first_seen);
                if !case.accuse(verifier, since) {
                    self.stats.accusers_overflow += 1;
                }
                if silent_again(case, asked_at, node.profile.round_interval()) {
                    // The Lease may have been renewed since it was read last, before
                    // this silence: it is read anew to be the measure for it.
                    node.heartbeats.begin();
                }
            }
            Some(Port::Silent | Port::NeverReachable) | None => {}
        }
    }
}

/// Adds what was found at one address to what the same verifier found at others.
fn merge(findings: &mut Findings, here: &Findings) {
    findings.tried = here.tried;
    findings.agent_silent = here.agent_silent;
    findings.port_silent = here.port_silent;
    findings.port = match (findings.port, here.port) {
        (Some(known), Some(found)) => Some(known.min(found)),
        (known, found) => known.or(found),
    };
}

/// A node that direct checks found silent is verified at the full rate again;
/// whether it was not before. An answer that merely comes late, when the next round has been
/// asked, is of a node that is verified at that rate.
fn silent_again(case: &mut Suspicion, asked: Moment, interval: Duration) -> bool {
    let lived_till = case.tls.unwrap_or(case.opened);
    let is_latest = case
        .rounds()
        .next_back()
        .is_some_and(|round| round.asked == asked);
    let again = is_latest
        && case.next_round > asked + interval
        && asked > lived_till
        && case.fast_since <= lived_till;
    if again {
        case.fast_since = asked;
        case.next_round = asked + interval;
    }
    again
}

/// One entry per address; a Node without addresses cannot be tried.
fn subjects(node: &Node) -> Vec<VerifySubject> {
    let subject = node.seen.key;
    node.seen
        .kubelets()
        .map(|kubelet| VerifySubject { subject, kubelet })
        .collect()
}

/// Where a turn begins in a list that may be cut short. Steps of the golden ratio spread
/// the beginnings evenly over a list of any length, so each time others are cut off.
fn start_of(turn: usize, len: usize) -> usize {
    /// 2⁶⁴ divided by the golden ratio (Knuth, TAOCP 3, §6.4).
    const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
    let share = u128::from((turn as u64).wrapping_mul(STEP));
    usize::try_from((share * len as u128) >> 64).unwrap_or_default()
}

fn rotate<T>(items: &mut [T], start: usize) {
    if !items.is_empty() {
        let start = start % items.len();
        items.rotate_left(start);
    }
}

/// Takes one verifier of each zone, then a second of each, up to `max`.
fn one_a_zone(mut zones: Vec<Vec<MemberKey>>, max: usize) -> Vec<MemberKey> {
    let mut chosen = Vec::new();
    while chosen.len() < max && !zones.is_empty() {
        for keys in &mut zones {
            if chosen.len() < max && !keys.is_empty() {
                chosen.push(keys.remove(0));
            }
        }
        zones.retain(|keys| !keys.is_empty());
    }
    chosen
}
