//! What the checks of one round say about the cluster, a node or a pair.
//!
//! A failed check can be the fault of either end. It counts against the target only if the sender
//! reached another node, and against the sender only if another member reached the target. No
//! verdict about a node rests on the report of one other member.

use std::collections::{BTreeMap, BTreeSet};

use swimlet_protocol::MemberKey;

use crate::Kind;
use crate::wire::Outcome;

/// Failed checks that a node's verdict needs. Two suffice if there can be no third.
const QUORUM: usize = 3;
/// Members that must report failures before the cluster fails without any working verifier. In a
/// small cluster a majority suffices.
const CLUSTER_WITNESSES: usize = 8;

/// The checks of one round.
pub(super) struct Results {
    /// The nodes that several verifiers were asked to check.
    pub(super) nodes: Vec<MemberKey>,
    /// The nodes among them that were chosen at random.
    pub(super) sample: Vec<MemberKey>,
    pub(super) verifiers: Vec<MemberKey>,
    /// By sender and target.
    pub(super) checks: BTreeMap<(MemberKey, MemberKey), Outcome>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Counts towards raising a finding.
    Failing,
    /// Enough success to rule out a new finding, and too little to clear one.
    Mixed,
    /// Counts towards clearing a finding.
    Passing,
    /// Too few checks were conclusive.
    Unknown,
}

/// The checks of one round, read for one kind of fault.
pub(super) struct Evidence<'a> {
    results: &'a Results,
    kind: Kind,
    /// For each target, the senders of conclusive checks and whether each passed.
    inbound: BTreeMap<MemberKey, Vec<(MemberKey, bool)>>,
    /// For each sender, the targets of conclusive checks and whether each passed.
    outbound: BTreeMap<MemberKey, Vec<(MemberKey, bool)>>,
    /// Members that passed a check as its sender.
    working: BTreeSet<MemberKey>,
    /// Members that passed a check as its target.
    reached: BTreeSet<MemberKey>,
}

/// Whether a check passed, if it says anything about this kind of fault.
const fn passed(kind: Kind, outcome: Outcome) -> Option<bool> {
    match (kind, outcome) {
        (_, Outcome::Full) => Some(true),
        (Kind::MtuBlackHole, Outcome::SmallOnly) => Some(false),
        (Kind::MtuBlackHole, _) | (_, Outcome::Unknown) => None,
        (_, Outcome::Silent) => Some(false),
        (_, Outcome::SmallOnly | Outcome::Lossy | Outcome::TcpOnly) => Some(true),
    }
}

impl Results {
    pub(super) fn evidence(&self, kind: Kind) -> Evidence<'_> {
        let mut evidence = Evidence {
            results: self,
            kind,
            inbound: BTreeMap::new(),
            outbound: BTreeMap::new(),
            working: BTreeSet::new(),
            reached: BTreeSet::new(),
        };
        for (&(from, to), &outcome) in &self.checks {
            let Some(passed) = passed(kind, outcome) else {
                continue;
            };
            evidence.inbound.entry(to).or_default().push((from, passed));
            evidence
                .outbound
                .entry(from)
                .or_default()
                .push((to, passed));
            if passed {
                evidence.working.insert(from);
                evidence.reached.insert(to);
            }
        }
        evidence
    }

    /// The members all of whose checks failed.
    pub(super) fn isolated(&self) -> Vec<MemberKey> {
        let Evidence {
            outbound, working, ..
        } = self.evidence(Kind::Unreachable);
        outbound
            .into_keys()
            .filter(|key| !working.contains(key))
            .collect()
    }
}

impl Evidence<'_> {
    /// Fails if most sampled nodes fail, and passes if at most a third do.
    pub(super) fn cluster(&self) -> Verdict {
        let Results {
            sample, verifiers, ..
        } = self.results;
        let widely_seen = self.outbound.len() >= CLUSTER_WITNESSES.min(sample.len() / 2 + 1);
        let is_failing = |node: &&MemberKey| {
            let senders = self.inbound.get(node).into_iter().flatten();
            let credible = senders.filter(|check| widely_seen || self.working.contains(&check.0));
            !self.reached.contains(node) && credible.count() >= 2
        };
        let failing = sample.iter().filter(is_failing).count();
        let reached = sample
            .iter()
            .filter(|node| self.reached.contains(node))
            .count();
        // A node that cannot send full-sized packets may still receive them.
        let is_muted = |node: &&MemberKey| {
            self.kind == Kind::MtuBlackHole
                && !self.working.contains(node)
                && self
                    .outbound
                    .get(node)
                    .is_some_and(|checks| checks.len() >= 2)
        };
        let muted = verifiers.iter().filter(is_muted).count();
        if 2 * failing > sample.len() || (widely_seen && muted >= 2 && 2 * muted > verifiers.len())
        {
            Verdict::Failing
        } else if failing + reached == 0 {
            Verdict::Unknown
        } else if 2 * failing <= reached && 3 * muted <= verifiers.len() {
            Verdict::Passing
        } else {
            Verdict::Mixed
        }
    }

    pub(super) fn node(&self, node: MemberKey) -> Verdict {
        let inbound = direction(node, &self.inbound, &self.working);
        if self.kind != Kind::MtuBlackHole {
            // An echo needs both directions, so the checks of others show every fault.
            return inbound;
        }
        let was_asked = self.results.checks.keys().any(|check| check.0 == node);
        match (inbound, direction(node, &self.outbound, &self.reached)) {
            (Verdict::Failing, _) | (_, Verdict::Failing) => Verdict::Failing,
            (Verdict::Passing, Verdict::Passing) => Verdict::Passing,
            (Verdict::Unknown, _) => Verdict::Unknown,
            (_, Verdict::Unknown) if was_asked => Verdict::Unknown,
            _ => Verdict::Mixed,
        }
    }

    /// Fails if both ends fail to reach each other and are otherwise healthy. If they are `alone`
    /// in the cluster, there is no other node to compare with, and one end may be disconnected.
    pub(super) fn pair(&self, a: MemberKey, b: MemberKey, alone: bool) -> Verdict {
        let checks = [(a, b), (b, a)].map(|path| self.results.checks.get(&path));
        let checks = checks
            .iter()
            .flatten()
            .map(|&&outcome| passed(self.kind, outcome));
        let count = |wanted| checks.clone().filter(|&check| check == wanted).count();
        let (passes, failures) = (count(Some(true)), count(Some(false)));
        let is_healthy = |node| self.working.contains(node) && self.reached.contains(node);
        let confirmed = if alone {
            failures > 0 && count(None) == 0
        } else {
            failures == 2 && [a, b].iter().all(is_healthy)
        };
        if passes > 0 && failures == 0 {
            Verdict::Passing
        } else if passes > 0
            || [a, b]
                .map(|node| self.node(node))
                .contains(&Verdict::Failing)
        {
            Verdict::Mixed
        } else if confirmed {
            Verdict::Failing
        } else {
            Verdict::Unknown
        }
    }
}

/// Judges `node` by its checks in one direction. A failure counts if the other end is `credible`.
fn direction(
    node: MemberKey,
    checks: &BTreeMap<MemberKey, Vec<(MemberKey, bool)>>,
    credible: &BTreeSet<MemberKey>,
) -> Verdict {
    let checks = || checks.get(&node).into_iter().flatten();
    let passes = checks().filter(|check| check.1).count();
    let failures = checks()
        .filter(|check| !check.1 && credible.contains(&check.0))
        .count();
    let others = credible.len() - usize::from(credible.contains(&node));
    match passes {
        0 if failures >= others.clamp(2, QUORUM) => Verdict::Failing,
        0 => Verdict::Unknown,
        1 if failures > 1 => Verdict::Mixed,
        _ => Verdict::Passing,
    }
}
