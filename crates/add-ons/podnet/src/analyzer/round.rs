//! One round of verification: which member checks which, and their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use swimlet_protocol::{Bounded, MemberKey, Moment};

use super::Outbox;
use super::evidence::Results;
use super::pods::Pods;
use super::sessions::Sessions;
use crate::wire::{Malformed, Outcome, TARGETS_MAX, ToMember};

/// A member needs up to 2.6 s for its checks.
pub(super) const ROUND: Duration = Duration::from_secs(3);
/// Random nodes that every round checks. They show which verifiers work, and how wide a fault is.
const SAMPLE: usize = 24;
/// Verifiers that check one node in one round.
const CHECKS_PER_NODE: usize = 6;
/// Sampled nodes that a suspected node checks itself, if it is connected.
const OUTBOUND_CHECKS: usize = 4;

/// The suspects of one round.
#[derive(Default)]
pub(super) struct Plan {
    /// Includes both ends of each pair.
    pub(super) nodes: BTreeSet<MemberKey>,
    pub(super) pairs: Vec<(MemberKey, MemberKey)>,
}

pub(super) struct Round {
    id: u32,
    ends: Moment,
    /// The suspects and the sample.
    nodes: BTreeSet<MemberKey>,
    sample: Vec<MemberKey>,
    verifiers: Vec<MemberKey>,
    /// Each asked member's targets, with the outcomes that it reported.
    requests: BTreeMap<MemberKey, Vec<(MemberKey, Outcome)>>,
}

impl Round {
    pub(super) fn new(
        now: Moment,
        plan: Plan,
        pods: &Pods,
        sessions: &Sessions,
        rng: &mut impl RngExt,
    ) -> Self {
        let mut verifiers = sessions.verifiers();
        verifiers.shuffle(rng);
        let sample = pods.settled(now).partial_shuffle(rng, SAMPLE).0.to_vec();
        let mut round = Self {
            id: rng.random(),
            ends: now + ROUND,
            nodes: plan.nodes.iter().chain(&sample).copied().collect(),
            sample: sample.clone(),
            verifiers: verifiers.clone(),
            requests: BTreeMap::new(),
        };
        for (from, to) in plan.pairs.iter().flat_map(|&(a, b)| [(a, b), (b, a)]) {
            if sessions.stays(from) {
                round.ask(from, to);
            }
        }
        for &from in plan.nodes.iter().filter(|&&node| sessions.stays(node)) {
            for &to in sample
                .iter()
                .filter(|&&to| to != from)
                .take(OUTBOUND_CHECKS)
            {
                round.ask(from, to);
            }
        }
        // The sample goes first: without it, the checks of suspects would not count.
        let suspects = plan.nodes.iter().filter(|node| !sample.contains(node));
        let mut turns = verifiers.iter().cycle();
        for &to in sample.iter().chain(suspects) {
            let others = turns
                .by_ref()
                .take(verifiers.len())
                .filter(|&&from| from != to);
            for &from in others.take(CHECKS_PER_NODE) {
                round.ask(from, to);
            }
        }
        round
    }

    pub(super) const fn ends(&self) -> Moment {
        self.ends
    }

    pub(super) fn send(&self, pods: &Pods, out: &mut Outbox) {
        for (&member, targets) in &self.requests {
            // Every target is settled, so it has an address.
            let mut addresses = targets.iter().filter_map(|to| pods.roster().address(to.0));
            let targets = Bounded::fill(&mut addresses);
            out.send(
                member,
                &ToMember::Verify {
                    round: self.id,
                    targets,
                },
            );
        }
    }

    /// Notes a member's outcomes. An answer to an earlier round is ignored.
    pub(super) fn answer(
        &mut self,
        from: MemberKey,
        id: u32,
        outcomes: &[Outcome],
    ) -> Result<(), Malformed> {
        if id != self.id {
            return Ok(());
        }
        let targets = self.requests.get_mut(&from);
        let targets = targets.filter(|targets| targets.len() == outcomes.len());
        for (target, outcome) in targets.ok_or(Malformed)?.iter_mut().zip(outcomes) {
            target.1 = *outcome;
        }
        Ok(())
    }

    /// The results, without the nodes whose pod or host changed during the round.
    pub(super) fn results(&self, now: Moment, pods: &Pods) -> Results {
        let settled = |key: &MemberKey| pods.settled_node(now, *key).is_some();
        let checks = self.requests.iter().flat_map(|(&from, targets)| {
            (targets.iter()).map(move |&(to, outcome)| ((from, to), outcome))
        });
        Results {
            nodes: self.nodes.iter().copied().filter(settled).collect(),
            sample: self.sample.iter().copied().filter(settled).collect(),
            verifiers: self.verifiers.clone(),
            checks: checks.filter(|((_, to), _)| settled(to)).collect(),
        }
    }

    /// A member that has its share of targets already is not asked.
    fn ask(&mut self, from: MemberKey, to: MemberKey) {
        let targets = self.requests.entry(from).or_default();
        if targets.len() < TARGETS_MAX && targets.iter().all(|target| target.0 != to) {
            targets.push((to, Outcome::Unknown));
        }
    }
}
