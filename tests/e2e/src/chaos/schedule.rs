//! Draws rounds of faults from a seed, without a clock or a cluster.

use std::fmt;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::NODES;
use super::fault::{Kind, Loss};

/// The targets, by their roles at the start of a round. Aggregators move in a roll-out.
const ROLES: [&str; NODES] = [
    "the leader's node",
    "the first follower's node",
    "the second follower's node",
    "the first worker",
    "the second worker",
];
/// This many of the first [`ROLES`] run an aggregator.
pub(super) const AGGREGATORS: usize = 3;
/// The second fault of a pair starts at most this many seconds after the first.
const LONGEST_DELAY: u64 = 30;
/// When a failure that waits for its mark ends without one. The checker's deadline has passed by
/// then, even if the other fault of a pair has restarted it.
pub(super) const LONGEST_FAILURE: Duration = Duration::from_secs(215);

/// One fault of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    /// An index into [`ROLES`], unless the fault applies to the cluster.
    pub(super) target: Option<usize>,
    pub(super) lasts: Duration,
    /// After `lasts`, it goes on until its replica and its Node are marked, or for [`LONGEST_FAILURE`] in all.
    pub(super) until_marked: bool,
}

/// One fault or two overlapping ones, on a cluster that has recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Round {
    /// The quiet time before it.
    pub(super) rest: Duration,
    pub(super) first: Fault,
    /// Another fault, and its delay after the first.
    pub(super) second: Option<(Duration, Fault)>,
}

/// An endless sequence of rounds. Every kind of fault occurs once before any occurs again.
pub(super) struct Schedule {
    random: Xoshiro256PlusPlus,
    /// The kinds that have not occurred in this pass. The last is next.
    remaining: Vec<Kind>,
}

impl Schedule {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            remaining: Vec::new(),
        }
    }

    fn next_kind(&mut self) -> Kind {
        if self.remaining.is_empty() {
            self.remaining = Kind::ALL.to_vec();
            self.remaining.shuffle(&mut self.random);
        }
        self.remaining.pop().unwrap()
    }

    /// A fault on any suitable target but `taken`.
    fn fault(&mut self, kind: Kind, taken: Option<usize>) -> Fault {
        let targets = match kind {
            Kind::AggregatorKilled => AGGREGATORS,
            _ => NODES,
        };
        let mut targets: Vec<_> = (0..targets)
            .filter(|target| Some(*target) != taken)
            .collect();
        targets.shuffle(&mut self.random);
        let is_long = self.random.random_ratio(3, 4);
        let seconds = match (kind, is_long) {
            // The API server keeps its connection to etcd for this long.
            (Kind::EtcdStalled, _) => 5..=25,
            // The roll-out takes its own time. This is the window for a second fault.
            (Kind::RollOut, _) => LONGEST_DELAY..=LONGEST_DELAY,
            // The kubelet renews again before Kubernetes' grace period ends.
            (_, false) => 2..=30,
            _ if kind.is_node_failure() => 10..=45,
            // Longer than the grace period, after which a live node is most at risk.
            _ => 60..=95,
        };
        Fault {
            kind,
            target: kind.has_target().then_some(targets[0]),
            lasts: Duration::from_secs(self.random.random_range(seconds)),
            until_marked: is_long && kind.is_node_failure(),
        }
    }

    fn second(&mut self, first: &Fault) -> Option<(Duration, Fault)> {
        let kind = self.next_kind();
        if !can_follow(first.kind, kind) {
            self.remaining.push(kind);
            return None;
        }
        let mut fault = self.fault(kind, first.target);
        if can_share_a_node(first.kind, kind) && self.random.random_ratio(2, 3) {
            fault.target = first.target;
        }
        let latest = first.lasts.as_secs().min(LONGEST_DELAY);
        let at_once = self.random.random_ratio(1, 3);
        let delay = self.random.random_range(0..latest) * u64::from(!at_once);
        Some((Duration::from_secs(delay), fault))
    }
}

impl Iterator for Schedule {
    type Item = Round;

    fn next(&mut self) -> Option<Round> {
        let kind = self.next_kind();
        let first = self.fault(kind, None);
        // Only another fault causes heartbeat requests for a webhook to see.
        let is_pair = self.random.random_ratio(2, 3) || kind.is_webhook();
        Some(Round {
            second: is_pair.then(|| self.second(&first)).flatten(),
            rest: Duration::from_secs(self.random.random_range(5..=15)),
            first,
        })
    }
}

/// Whether the two faults can be applied and undone while they overlap. Killing a member patches its
/// pod, which needs etcd, and a roll-out would delete that pod. There is only one webhook.
fn can_follow(first: Kind, second: Kind) -> bool {
    let kills = |kind| matches!(kind, Kind::AgentKilled | Kind::AggregatorKilled);
    match (first, second) {
        (Kind::EtcdStalled | Kind::RollOut, _) => first != second && !kills(second),
        (_, Kind::RollOut) => !kills(first),
        _ => !(first.is_webhook() && second.is_webhook()),
    }
}

/// Whether undoing either fault leaves the other in place on the same node. A boot removes all
/// firewall rules, and so does the end of any fault that adds one.
fn can_share_a_node(first: Kind, second: Kind) -> bool {
    use Kind::{Cable, Frozen, KubeletDead, KubeletHung, Suspended};
    match first {
        Kind::AgentKilled => second.is_node_failure() || second.causes(Loss::Answers),
        Kind::PeersBlocked | Kind::MeshBlocked => {
            [Cable, Suspended, Frozen, KubeletDead, KubeletHung].contains(&second)
        }
        _ => false,
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.kind)?;
        if let Some(target) = self.target {
            write!(f, " on {}", ROLES[target])?;
        }
        match (self.kind, self.until_marked) {
            (Kind::RollOut, _) => Ok(()),
            (_, true) => write!(f, " for {:?} and until it is marked", self.lasts),
            (_, false) => write!(f, " for {:?}", self.lasts),
        }
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.first)?;
        match &self.second {
            Some((Duration::ZERO, second)) => write!(f, "; at once, {second}"),
            Some((delay, second)) => write!(f, "; after {delay:?}, {second}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use swimlet_checker::{GRACE, MARKED_WITHIN_OVERLAP, RENEWAL};

    use super::*;

    /// About an hour.
    const ROUNDS: usize = 40;

    fn rounds(seed: u64) -> Vec<Round> {
        Schedule::new(seed).take(ROUNDS).collect()
    }

    fn faults(rounds: &[Round]) -> Vec<Fault> {
        let of_round = |round: &Round| [Some(round.first), round.second.map(|(_, second)| second)];
        rounds.iter().flat_map(of_round).flatten().collect()
    }

    fn pairs() -> impl Iterator<Item = (Fault, Duration, Fault)> {
        let pair = |round: Round| {
            round
                .second
                .map(|(delay, second)| (round.first, delay, second))
        };
        (0..50).flat_map(rounds).filter_map(pair)
    }

    #[test]
    fn every_kind_occurs_before_any_repeats() {
        for seed in 0..50 {
            let first_pass = faults(&rounds(seed)).into_iter().take(Kind::ALL.len());
            let kinds: BTreeSet<_> = first_pass.map(|fault| fault.kind).collect();
            assert_eq!(kinds, BTreeSet::from(Kind::ALL), "seed {seed}");
        }
    }

    #[test]
    fn faults_occur_singly_and_in_pairs() {
        for seed in 0..50 {
            let pairs = rounds(seed)
                .into_iter()
                .filter(|round| round.second.is_some());
            assert!((10..ROUNDS).contains(&pairs.count()), "seed {seed}");
        }
    }

    #[test]
    fn most_failures_can_reach_the_deadline_and_the_others_end_within_the_grace_period() {
        let all: Vec<_> = (0..50).flat_map(rounds).collect();
        let failures = faults(&all).into_iter();
        let failures = failures.filter(|fault| fault.kind.is_node_failure());
        let (long, short): (Vec<_>, Vec<_>) = failures.partition(|fault| fault.until_marked);
        assert!(long.len() > 2 * short.len() && short.len() > long.len() / 5);
        assert!(short.iter().all(|fault| fault.lasts + RENEWAL < GRACE));
        for (first, delay, second) in pairs() {
            if first.until_marked && second.kind == Kind::EtcdStalled {
                assert!(delay + second.lasts + MARKED_WITHIN_OVERLAP < LONGEST_FAILURE);
            }
        }
    }
}
