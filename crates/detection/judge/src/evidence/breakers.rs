//! The state of the circuit breakers, a shared cause and the operator's pause, and their notices.
//! [`crate::rules`] says what they hold back.

use std::collections::BTreeSet;

use swimlet_protocol::Moment;

use crate::constants::{GRADED_WITHIN, IN_TREE_GRACE};
use crate::evidence::nodes::Nodes;
use crate::evidence::pools::Pools;
use crate::evidence::state::Node;
use crate::evidence::world::Census;
use crate::interface::input::SeenShare;
use crate::interface::output::{Brake, Brakes, Notice};
use crate::interface::verdict::{Rule, Verdict};
use crate::time::Happened;

#[derive(Clone, Debug)]
pub(crate) struct Breakers {
    /// The counts for each pool's limit.
    pub(crate) pools: Pools,
    /// Whether an operator has paused marking.
    paused: bool,
    /// Whether most agents have left gracefully, as in an uninstall. It is only reported.
    uninstalled: bool,
    /// The number of nodes that lack proof of life together; `None` while they are few.
    shared_cause: Option<usize>,
    /// When there last was a shared cause.
    shared_cause_seen_at: Option<Moment>,
    /// When more than half of all kubelets had last failed.
    pub(crate) most_kubelets_failed_at: Option<Moment>,
    /// When this aggregator last saw a majority again after seeing a minority.
    quorum_regained_at: Option<Moment>,
    /// The breakers that were last reported as tripped.
    tripped: BTreeSet<Brake>,
    /// Those of them that unplanned failures alone would have tripped.
    unplanned: BTreeSet<Brake>,
    /// When the zone-confirmation breaker was last reported as tripped.
    zone_confirmation_since: Moment,
}

impl Breakers {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            pools: Pools::default(),
            paused: false,
            uninstalled: false,
            shared_cause: None,
            shared_cause_seen_at: None,
            most_kubelets_failed_at: None,
            quorum_regained_at: None,
            tripped: BTreeSet::new(),
            unplanned: BTreeSet::new(),
            zone_confirmation_since: now,
        }
    }

    /// Records the operator's pause, and returns whether it is a change.
    pub(crate) fn set_paused(&mut self, paused: bool) -> bool {
        std::mem::replace(&mut self.paused, paused) != paused
    }

    pub(crate) const fn is_paused(&self) -> bool {
        self.paused
    }

    /// When a partition last healed. The answers that refute its evidence take a while to arrive.
    pub(crate) const fn quorum_regained_at(&self) -> Option<Moment> {
        self.quorum_regained_at
    }

    /// Updates the breakers from a new census. `before` is the share of live nodes in the previous
    /// one.
    pub(crate) fn update(
        &mut self,
        now: Moment,
        before: SeenShare,
        census: &Census,
        nodes: &Nodes,
    ) {
        if before.of > 0 && !before.is_majority() && census.seen.is_majority() {
            self.quorum_regained_at = Some(now);
        }
        self.uninstalled = census.all_left(self.uninstalled);
        self.pools.recount(nodes);
    }

    /// Records how many nodes share a cause, and returns the notice if that has just begun.
    pub(crate) fn set_shared_cause(&mut self, now: Moment, nodes: Option<usize>) -> Option<Notice> {
        // A count that hovers at the limit is one incident.
        let is_new = !self.shared_cause_seen_at.is_within(now, IN_TREE_GRACE);
        self.shared_cause = nodes;
        let nodes = nodes?;
        self.shared_cause_seen_at = Some(now);
        is_new.then_some(Notice::ApiCutOffMany { nodes })
    }

    pub(crate) const fn shared_cause(&self) -> Option<usize> {
        self.shared_cause
    }

    pub(crate) const fn shared_cause_seen_at(&self) -> Option<Moment> {
        self.shared_cause_seen_at
    }

    /// Returns the notices for the breakers that have tripped or reset since the last call.
    pub(crate) fn take_notices(
        &mut self,
        now: Moment,
        warmed_up: bool,
        census: &Census,
        nodes: &Nodes,
    ) -> Vec<Notice> {
        let suppressed_by = |rule: Rule| {
            let mut nodes = nodes.values();
            nodes.any(|node| node.last().verdict == Verdict::Withheld && node.last().rule == rule)
        };
        // Right after a start or a pause, no agent has been heard yet.
        let minority = if warmed_up {
            census.seen.of > 0 && !census.seen.is_majority()
        } else {
            self.tripped.contains(&Brake::Minority)
        };
        // In a partial partition the count crosses its threshold with every answer.
        let zone_confirmation = if self.tripped.contains(&Brake::Graded) {
            census.is_confirmed_mass_failure()
                || now.since(self.zone_confirmation_since) < GRADED_WITHIN
                || suppressed_by(Rule::BrakeGraded)
        } else {
            self.zone_confirmation_since = now;
            census.is_confirmed_mass_failure()
        };
        let states = [
            (Brake::Minority, minority),
            (Brake::Share, suppressed_by(Rule::PoolLimit)),
            (Brake::Graded, zone_confirmation),
            (Brake::CoveredByNone, self.uninstalled),
        ];
        let mut notices = Vec::new();
        for (brake, on) in states {
            if on && self.tripped.insert(brake) {
                notices.push(Notice::BrakeOn { brake });
                if brake == Brake::CoveredByNone {
                    notices.push(Notice::CoveredByNone { left: census.left });
                }
            } else if !on && self.tripped.remove(&brake) {
                notices.push(Notice::BrakeOff { brake });
            }
        }
        self.attribute(now, census, nodes);
        notices
    }

    /// Finds the tripped breakers that planned work does not explain. That changes no decision.
    fn attribute(&mut self, now: Moment, census: &Census, nodes: &Nodes) {
        let before = std::mem::take(&mut self.unplanned);
        if self.tripped.is_empty() {
            return;
        }
        let rest = census.without_planned(now, nodes);
        let is_limited = |node: &Node| {
            (node.last().verdict, node.last().rule) == (Verdict::Withheld, Rule::PoolLimit)
                && !node.is_excused()
        };
        let is_unplanned = |brake: &Brake| match brake {
            Brake::Minority => rest.seen.of > 0 && !rest.seen.is_majority(),
            Brake::Share => nodes.values().any(is_limited),
            Brake::Graded => before.contains(brake) || rest.is_confirmed_mass_failure(),
            Brake::CoveredByNone => rest.all_left(before.contains(brake)),
        };
        self.unplanned = self.tripped.iter().copied().filter(is_unplanned).collect();
    }

    /// Whether the breaker has tripped only because of planned work.
    pub(crate) fn is_planned(&self, brake: Brake) -> bool {
        self.tripped.contains(&brake) && !self.unplanned.contains(&brake)
    }

    /// Makes [`Self::take_notices`] report every tripped breaker again.
    pub(crate) fn forget_notices(&mut self) {
        self.tripped.clear();
    }

    pub(crate) fn status(&self, census: &Census) -> Brakes {
        Brakes {
            minority: self.tripped.contains(&Brake::Minority),
            share: self.tripped.contains(&Brake::Share),
            graded: self.tripped.contains(&Brake::Graded),
            covered_by_none: self.tripped.contains(&Brake::CoveredByNone),
            paused: self.paused,
            seen: census.seen,
            unknown: census.unknown,
            monitored: census.monitored,
            fell: census.silence_confirmed,
        }
    }
}
