//! The invariant that traffic returns to its idle rate once every fault has ended.

use std::collections::BTreeSet;
use std::time::Duration;

use swimlet_protocol::Moment;

use super::mesh::{LOSS_MAX, is_disturbance};
use super::{Checker, Facts, Name, Reporter};
use crate::record::{FaultId, NodeId, Record, What};
use crate::settings::Settings;

/// The quiet time after which traffic is measured. A member that was declared down is dialled again
/// within it.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);
/// Three self-reports of each agent.
const MEASURED_FOR: Duration = Duration::from_secs(30);
/// Twice the datagrams that an idle member sends in a second with Leases off.
const PER_MEMBER_MAX: u64 = 6;
/// The same for the views and relayed self-reports of each aggregator in a small cluster.
const PER_AGGREGATOR_MAX: u64 = 6;

/// Checks the traffic of [`Name::Healed`], in consecutive windows of each quiet period.
pub(super) struct IdleTraffic {
    settings: Settings,
    active: BTreeSet<FaultId>,
    quiet_since: Moment,
    /// When the current window began, and the datagrams sent by then.
    window: Option<(Moment, u64)>,
}

impl IdleTraffic {
    pub(super) const fn new(settings: Settings) -> Self {
        Self {
            settings,
            active: BTreeSet::new(),
            quiet_since: Moment::ORIGIN,
            window: None,
        }
    }

    /// Whether a failing image pull keeps an agent from starting. Peers check its host meanwhile.
    fn has_blocked_agent(&self, facts: &dyn Facts) -> bool {
        (0..facts.nodes()).map(NodeId).any(|node| {
            self.settings.failing_pull(node, facts.now()).is_some()
                && (facts.truth(node)).is_some_and(|truth| truth.exists && !truth.agent)
        })
    }
}

impl Checker for IdleTraffic {
    fn record(&mut self, _: &dyn Facts, record: &Record, _: &mut Reporter<'_>) {
        match record.what {
            What::FaultBegan { id, .. } => drop(self.active.insert(id)),
            What::FaultEnded { id } => drop(self.active.remove(&id)),
            _ => {}
        }
        if is_disturbance(record) {
            self.quiet_since = record.at;
        }
    }

    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        let now = facts.now();
        let changed_at = self.settings.changes(self.quiet_since, now).max();
        let quiet = now.since(changed_at.unwrap_or(self.quiet_since));
        let has_fault = !self.active.is_empty() || self.has_blocked_agent(facts);
        if quiet < SETTLED_WITHIN || has_fault || facts.loss() > LOSS_MAX {
            self.window = None;
            return;
        }
        let (began, before) = *self
            .window
            .get_or_insert_with(|| (now, facts.datagrams_sent()));
        if now.since(began) < MEASURED_FOR {
            return;
        }
        self.window = None;
        let rate = (facts.datagrams_sent() - before) / now.since(began).as_secs();
        let limit = PER_MEMBER_MAX * u64::from(facts.members())
            + PER_AGGREGATOR_MAX * u64::from(facts.topology().aggregators);
        if rate > limit {
            let text = format!(
                "after {quiet:?} without a fault, the mesh sends {rate} datagrams a second; twice the idle rate is {limit}"
            );
            reporter.add(Name::Healed, text);
        }
    }
}
