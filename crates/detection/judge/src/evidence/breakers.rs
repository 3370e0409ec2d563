//! The state of the circuit breakers, a shared cause and the operator's pause, and their notices.
//! [`crate::rules`] says what they hold back.

use std::collections::BTreeSet;

use swimlet_protocol::Moment;

use crate::constants::{IN_TREE_GRACE, MASS_FAILURE_WITHIN};
use crate::evidence::nodes::Nodes;
use crate::evidence::pools::Pools;
use crate::evidence::state::Node;
use crate::evidence::world::Census;
use crate::interface::input::SeenShare;
use crate::interface::output::{Breaker, BreakerStatus, Notice};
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
    tripped: BTreeSet<Breaker>,
    /// Those of them that unplanned failures alone would have tripped.
    unplanned: BTreeSet<Breaker>,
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

    /// Records whether an operator has paused all marking. Returns whether that is a change, which is then reported.
    pub(crate) fn set_paused(&mut self, paused: bool) -> bool {
        std::mem::replace(&mut self.paused, paused) != paused
    }

    pub(crate) const fn is_paused(&self) -> bool {
        self.paused
    }

    /// When this aggregator last regained its quorum, as when a partition heals. Marks wait for a few seconds after
    /// that, because the answers that refute the partition's evidence take a while to arrive.
    pub(crate) const fn quorum_regained_at(&self) -> Option<Moment> {
        self.quorum_regained_at
    }

    /// Updates the breakers' inputs from a new census, the counts over all nodes. It notes a regained quorum, after
    /// which marks wait, notices an uninstall, and recounts the marks for the pool limits. `before` is the share of
    /// live nodes in the previous census.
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

    /// Records how many nodes lack proof of life together; `None` while they are few. Such a shared cause suppresses
    /// the marks of nodes whose pods may still serve. Returns the notice for operators if it has just begun.
    pub(crate) fn set_shared_cause(&mut self, now: Moment, nodes: Option<usize>) -> Option<Notice> {
        // A count that hovers at the limit causes only one notice.
        let is_new = !self.shared_cause_seen_at.is_within(now, IN_TREE_GRACE);
        self.shared_cause = nodes;
        let nodes = nodes?;
        self.shared_cause_seen_at = Some(now);
        is_new.then_some(Notice::ApiCutOffMany { nodes })
    }

    pub(crate) const fn shared_cause(&self) -> Option<usize> {
        self.shared_cause
    }

    /// When there last was a shared cause. It suppresses marks for 50 s more, so that the last nodes to recover from it
    /// are not marked.
    pub(crate) const fn shared_cause_seen_at(&self) -> Option<Moment> {
        self.shared_cause_seen_at
    }

    /// Updates which circuit breakers are reported as tripped, and returns a notice to operators for each that has
    /// tripped or reset since the last call. `warmed_up` says whether this process has run long enough to hear every
    /// live agent, so that its start is not reported as a lost quorum.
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
            self.tripped.contains(&Breaker::Quorum)
        };
        // In a partial partition the count crosses its threshold with every answer.
        let zone_confirmation = if self.tripped.contains(&Breaker::ZoneConfirmation) {
            census.is_confirmed_mass_failure()
                || now.since(self.zone_confirmation_since) < MASS_FAILURE_WITHIN
                || suppressed_by(Rule::BrakeGraded)
        } else {
            self.zone_confirmation_since = now;
            census.is_confirmed_mass_failure()
        };
        let states = [
            (Breaker::Quorum, minority),
            (Breaker::PoolLimit, suppressed_by(Rule::PoolLimit)),
            (Breaker::ZoneConfirmation, zone_confirmation),
            (Breaker::AgentsLeft, self.uninstalled),
        ];
        let mut notices = Vec::new();
        for (breaker, on) in states {
            if on && self.tripped.insert(breaker) {
                notices.push(Notice::BrakeOn { breaker });
                if breaker == Breaker::AgentsLeft {
                    notices.push(Notice::CoveredByNone { left: census.left });
                }
            } else if !on && self.tripped.remove(&breaker) {
                notices.push(Notice::BrakeOff { breaker });
            }
        }
        notices
    }

    /// Finds the tripped breakers that would have tripped without the planned outages too. That changes no decision: it
    /// lets alerts tell maintenance from a real mass failure. `own_host` is the node on which this aggregator runs.
    pub(crate) fn attribute(
        &mut self,
        now: Moment,
        census: &Census,
        nodes: &Nodes,
        own_host: Option<&Node>,
    ) {
        let before = std::mem::take(&mut self.unplanned);
        if self.tripped.is_empty() {
            return;
        }
        let rest = census.without_planned(now, nodes);
        let is_limited = |node: &Node| {
            (node.last().verdict, node.last().rule) == (Verdict::Withheld, Rule::PoolLimit)
                && !node.is_excused()
        };
        // Then this aggregator is on the side of a partition that an operator expects to lose.
        let is_among_planned = || {
            let mut seen = nodes.values().filter(|node| node.is_alive(now));
            own_host.is_some_and(Node::is_excused) && seen.all(Node::is_excused)
        };
        let is_unplanned = |breaker: &Breaker| match breaker {
            Breaker::Quorum => rest.seen.of > 0 && !rest.seen.is_majority() && !is_among_planned(),
            Breaker::PoolLimit => nodes.values().any(is_limited),
            Breaker::ZoneConfirmation => {
                before.contains(breaker) || rest.is_confirmed_mass_failure()
            }
            Breaker::AgentsLeft => rest.all_left(before.contains(breaker)),
        };
        self.unplanned = self.tripped.iter().copied().filter(is_unplanned).collect();
    }

    /// Whether the breaker has tripped only because of planned work. Reports to operators use it to tell maintenance
    /// from a real mass failure; no decision does.
    pub(crate) fn is_planned(&self, breaker: Breaker) -> bool {
        self.tripped.contains(&breaker) && !self.unplanned.contains(&breaker)
    }

    /// Makes [`Self::take_notices`] report every tripped breaker again. A new leader needs that, because it dropped its
    /// notices as a follower.
    pub(crate) fn forget_notices(&mut self) {
        self.tripped.clear();
    }

    /// Which circuit breakers have tripped, and the counts behind them, for the status and the metrics.
    pub(crate) fn status(&self, census: &Census) -> BreakerStatus {
        BreakerStatus {
            quorum: self.tripped.contains(&Breaker::Quorum),
            pool_limit: self.tripped.contains(&Breaker::PoolLimit),
            zone_confirmation: self.tripped.contains(&Breaker::ZoneConfirmation),
            agents_left: self.tripped.contains(&Breaker::AgentsLeft),
            paused: self.paused,
            seen: census.seen,
            unknown: census.marked,
            monitored: census.monitored,
            failed_recently: census.silence_confirmed,
        }
    }
}
