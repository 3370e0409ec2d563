//! The circuit breakers, and the operator's hold and pause: everything that suppresses a mark.

use std::collections::BTreeSet;

use swimlet_protocol::Moment;

use crate::assess::{Assessment, View};
use crate::constants::GRADED_WITHIN;
use crate::input::SeenShare;
use crate::leadership::Leadership;
use crate::nodes::Nodes;
use crate::output::{Brake, Brakes, Notice};
use crate::percent::Percent;
use crate::policy::Pool;
use crate::pools::Pools;
use crate::state::Node;
use crate::verdict::{Rule, Verdict};
use crate::verifiers;
use crate::world::Census;

#[derive(Clone, Debug)]
pub(crate) struct Breakers {
    /// The max-unhealthy limit of the whole cluster.
    max_unhealthy: Percent,
    /// The counts for the max-unhealthy limit of each pool.
    pools: Pools,
    /// Whether an operator has paused marking.
    paused: bool,
    /// Whether most agents have left gracefully, as in an uninstall.
    uninstalled: bool,
    /// When this aggregator last saw a majority again after seeing a minority.
    quorum_regained: Option<Moment>,
    /// The breakers that were last reported as tripped.
    tripped: BTreeSet<Brake>,
    /// When the zone-confirmation breaker was last reported as tripped.
    zone_confirmation_since: Moment,
}

impl Breakers {
    pub(crate) fn new(now: Moment, max_unhealthy: Percent) -> Self {
        Self {
            max_unhealthy,
            pools: Pools::default(),
            paused: false,
            uninstalled: false,
            quorum_regained: None,
            tripped: BTreeSet::new(),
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
    pub(crate) const fn quorum_regained(&self) -> Option<Moment> {
        self.quorum_regained
    }

    pub(crate) fn register_pool(&mut self, pool: &Pool) {
        self.pools.register(pool);
    }

    /// Counts a mark that was decided since the last [`Self::update`] towards its pools' limits.
    pub(crate) fn add_mark(&mut self, node: &Node) {
        self.pools.add_mark(node);
    }

    /// Takes in a new census. `before` is the share of live nodes in the previous one.
    pub(crate) fn update(
        &mut self,
        now: Moment,
        before: SeenShare,
        census: &Census,
        nodes: &Nodes,
    ) {
        if before.of > 0 && !before.is_majority() && census.seen.is_majority() {
            self.quorum_regained = Some(now);
        }
        self.uninstalled = census.all_left(self.uninstalled);
        self.pools.recount(nodes);
    }

    /// Returns the rule that suppresses the node's mark, if any. A missing echo lifts every breaker.
    pub(crate) fn suppresses(
        &self,
        view: &View<'_>,
        leadership: &Leadership,
        node: &Node,
        found: &Assessment,
    ) -> Option<Rule> {
        if node.seen.hold {
            Some(Rule::Hold)
        } else if self.paused {
            Some(Rule::Paused)
        } else if view.no_echo_lifts_breakers(node) {
            None
        } else if found.verdict == Verdict::HeartbeatSilent {
            self.trips_for_fallback(view, node, found)
        } else {
            self.trips(view, leadership, node, found)
        }
    }

    /// The quorum and max-unhealthy breakers are lifted for a node whose heartbeats have stopped for
    /// two periods, because that failure does not depend on this aggregator's view of the mesh.
    fn trips(
        &self,
        view: &View<'_>,
        leadership: &Leadership,
        node: &Node,
        found: &Assessment,
    ) -> Option<Rule> {
        let [quorum, max_unhealthy, zone_confirmation] = view.switches.brakes;
        let lifted = node.heartbeats.silent_long(view.now);
        let too_many = || {
            let marked = view.census.unknown + usize::from(!node.bears_ours());
            self.max_unhealthy
                .exceeded_by(marked, view.census.monitored)
                || self.pools.would_exceed_limit(node)
        };
        let unconfirmed = || {
            found.verdict == Verdict::Unreachable
                && view.census.several_zones
                && node.suspicion.as_ref().is_some_and(|case| {
                    let zones = || verifiers::voting_zones(view, node, leadership.lost_hosts());
                    case.one_of_many && !view.zones_confirm(node, case, &zones())
                })
        };
        if self.uninstalled && node.agent.left.is_some() {
            Some(Rule::BrakeCoveredByNone)
        } else if quorum && !lifted && !view.seen_since(found.evidence.began).is_majority() {
            Some(Rule::BrakeMinority)
        } else if max_unhealthy && !lifted && too_many() {
            Some(Rule::BrakeShare)
        } else if zone_confirmation && unconfirmed() {
            Some(Rule::BrakeGraded)
        } else {
            None
        }
    }

    /// In the heartbeat fallback, stopped heartbeats lift no breaker because they are the only
    /// evidence, and the share is counted over all Nodes. A pool's limit does not apply: it must not
    /// block what Kubernetes alone would mark.
    fn trips_for_fallback(&self, view: &View<'_>, node: &Node, found: &Assessment) -> Option<Rule> {
        let [quorum, max_unhealthy, _] = view.switches.brakes;
        let seen = view.seen_since(found.evidence.began);
        let nodes = &view.world.nodes;
        let marked = nodes.values().filter(|node| node.bears_ours()).count();
        let marked = marked + usize::from(!node.bears_ours());
        if quorum && seen.of > 0 && !seen.is_majority() {
            Some(Rule::BrakeMinority)
        } else if max_unhealthy && self.max_unhealthy.exceeded_by(marked, nodes.len()) {
            Some(Rule::BrakeShare)
        } else {
            None
        }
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
            nodes.any(|node| node.said.verdict == Verdict::Withheld && node.said.rule == rule)
        };
        // Right after a start or a pause, no agent has been heard yet.
        let minority = if warmed_up {
            census.seen.of > 0 && !census.seen.is_majority()
        } else {
            self.tripped.contains(&Brake::Minority)
        };
        // In a partial partition the count crosses its threshold with every answer.
        let zone_confirmation = if self.tripped.contains(&Brake::Graded) {
            census.many_fell()
                || now.since(self.zone_confirmation_since) < GRADED_WITHIN
                || suppressed_by(Rule::BrakeGraded)
        } else {
            self.zone_confirmation_since = now;
            census.many_fell()
        };
        let states = [
            (Brake::Minority, minority),
            (Brake::Share, suppressed_by(Rule::BrakeShare)),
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
        notices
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
            fell: census.fell,
        }
    }
}

/// The quorum check: whether most of the cluster answers now, and did when the node was last found
/// silent. Without it, the first moments of a partition look like failures, and the moments in which
/// it heals look like a majority.
pub(crate) fn quorum_confirms(view: &View<'_>, node: &Node, found: &Assessment) -> bool {
    let [quorum, ..] = view.switches.brakes;
    let confirms =
        |case| view.majority_confirms(node, case) && view.majority_is_there(found.evidence.began);
    !(quorum && view.switches.verification)
        || found.verdict != Verdict::Unreachable
        || node.heartbeats.silent_long(view.now)
        || view.no_echo_lifts_breakers(node)
        || node.suspicion.as_ref().is_some_and(confirms)
}
