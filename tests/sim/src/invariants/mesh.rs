//! Invariants about the member tables.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimlet_protocol::{MemberState, Moment};

use super::{Checker, Facts, HEALED_WITHIN, NEWEST_WITHIN, Name, Reporter, is_host_healthy};
use crate::record::{MemberId, NodeId, Reach, Record, What};
use crate::truth::held_throughout;
use swimlet_scenario::{Fault, Ppm};

/// Above this many members, checking every pair would cost more than the run itself.
const MEMBERS_MAX: u32 = 256;
const PAIR_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Above this loss rate a member may be declared down briefly at any time, so recovery is not
/// checked.
pub(super) const LOSS_MAX: Ppm = Ppm::percent(2);

/// Checks [`Name::Newest`]. It tracks each pair of members since either last started, so it has at
/// most [`MEMBERS_MAX`] squared entries.
#[derive(Default)]
pub(super) struct Newest {
    entries: BTreeMap<(MemberId, MemberId), Entry>,
    last_check: Moment,
    /// Nodes whose clock stepped. A later start there may have a lower generation, so they are
    /// exempt.
    clock_stepped: BTreeSet<NodeId>,
}

/// The highest generation and incarnation that one member has had for another.
struct Entry {
    newest: (u64, u16),
    /// Since when the member table has had an older version.
    older_since: Option<Moment>,
}

impl Checker for Newest {
    fn record(&mut self, _: &dyn Facts, record: &Record, _: &mut Reporter<'_>) {
        match &record.what {
            // A restarted process has an empty table and a new generation.
            What::Started { member } => self
                .entries
                .retain(|(by, about), _| by != member && about != member),
            What::FaultBegan {
                fault: Fault::ClockStep { .. },
                nodes,
                ..
            } => self.clock_stepped.extend(nodes),
            _ => {}
        }
    }

    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        let due = facts.now().since(self.last_check) >= PAIR_CHECK_INTERVAL;
        if facts.members() > MEMBERS_MAX || !due {
            return;
        }
        self.last_check = facts.now();
        // A degraded process may not get to run the timers that repair its table.
        let is_eligible = |node: &NodeId| {
            let truth = facts.truth(*node);
            truth.is_some_and(|truth| is_host_healthy(&truth)) && !self.clock_stepped.contains(node)
        };
        let members: Vec<MemberId> = (0..facts.members())
            .map(MemberId)
            .filter(|member| facts.runs_on(*member).as_ref().is_some_and(is_eligible))
            .collect();
        // Time counts only while both members are eligible.
        for ((by, about), entry) in &mut self.entries {
            if members.binary_search(by).is_err() || members.binary_search(about).is_err() {
                entry.older_since = None;
            }
        }
        for by in &members {
            for about in members.iter().filter(|about| *about != by) {
                self.compare(facts, *by, *about, reporter);
            }
        }
    }
}

impl Newest {
    fn compare(
        &mut self,
        facts: &dyn Facts,
        by: MemberId,
        about: MemberId,
        reporter: &mut Reporter<'_>,
    ) {
        let Some(version) = facts.age(by, about) else {
            // The table has dropped the entry, as it does for members that are long gone.
            self.entries.remove(&(by, about));
            return;
        };
        let entry = self.entries.entry((by, about)).or_insert(Entry {
            newest: version,
            older_since: None,
        });
        if version >= entry.newest {
            entry.newest = version;
            entry.older_since = None;
            return;
        }
        let since = *entry.older_since.get_or_insert(facts.now());
        if facts.now().since(since) >= NEWEST_WITHIN {
            entry.older_since = None;
            let text = format!(
                "member {} had generation {} and incarnation {} for member {}, but has had the older \
                 {} and {} for {NEWEST_WITHIN:?}",
                by.0, entry.newest.0, entry.newest.1, about.0, version.0, version.1
            );
            reporter.add(Name::Newest, text);
        }
    }
}

/// Checks [`Name::Healed`], once per quiet period.
#[derive(Default)]
pub(super) struct Healed {
    quiet_since: Moment,
    checked: bool,
}

impl Checker for Healed {
    fn record(&mut self, _: &dyn Facts, record: &Record, _: &mut Reporter<'_>) {
        if is_disturbance(record) {
            self.quiet_since = record.at;
            self.checked = false;
        }
    }

    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        let quiet = facts.now().since(self.quiet_since);
        let is_exempt = facts.members() > MEMBERS_MAX || facts.loss() > LOSS_MAX;
        if self.checked || quiet < HEALED_WITHIN || is_exempt {
            return;
        }
        self.checked = true;
        // A host that stalls again and again is healthy between two stalls, but its members have not recovered.
        let (now, mut live) = (facts.now(), live(facts));
        let stayed_healthy = |node| {
            held_throughout(
                facts.history(node),
                now.before(HEALED_WITHIN),
                now,
                is_host_healthy,
            )
        };
        live.retain(|member| facts.runs_on(*member).is_some_and(stayed_healthy));
        // Without an aggregator, a starting member has no seed to join through.
        if !live.iter().any(|member| facts.is_aggregator(*member)) {
            return;
        }
        for by in &live {
            for about in live.iter().filter(|about| *about != by) {
                let state = facts.held(*by, *about);
                if !matches!(state, Some(MemberState::Alive | MemberState::Suspect)) {
                    let state = state.map_or_else(|| "unknown".to_owned(), |s| format!("{s:?}"));
                    let text = format!(
                        "after {quiet:?} without a disturbance, member {} is {state} in the table of \
                         member {}, although both are healthy and fully connected",
                        about.0, by.0
                    );
                    reporter.add(Name::Healed, text);
                }
            }
        }
    }
}

/// Returns the running members whose hosts are healthy and reach all others.
pub(crate) fn live(facts: &dyn Facts) -> Vec<MemberId> {
    let is_well_connected = |node: &NodeId| {
        facts.truth(*node).is_some_and(|truth| {
            is_host_healthy(&truth) && truth.mesh == Reach::All && !truth.agent_frozen
        })
    };
    (0..facts.members())
        .map(MemberId)
        .filter(|member| {
            facts
                .runs_on(*member)
                .is_some_and(|node| is_well_connected(&node))
        })
        .collect()
}

/// Whether the mesh may need time to recover from this event.
pub(super) const fn is_disturbance(record: &Record) -> bool {
    matches!(
        record.what,
        What::FaultBegan { .. }
            | What::FaultEnded { .. }
            | What::Crashed { .. }
            | What::Booted { .. }
            | What::Added { .. }
            | What::Removed { .. }
            | What::Started { .. }
            | What::Stopped { .. }
    )
}

pub(super) struct Bounded;

impl Checker for Bounded {
    fn check_state(&mut self, facts: &dyn Facts, reporter: &mut Reporter<'_>) {
        // Each node and each aggregator has one name.
        let names = facts.nodes() as usize + usize::from(facts.topology().aggregators);
        let overfull = (0..facts.members())
            .map(MemberId)
            .find(|member| facts.knows(*member) > names);
        if let Some(member) = overfull {
            let text = format!(
                "member {} knows {} members, but only {names} names were ever used",
                member.0,
                facts.knows(member)
            );
            reporter.add(Name::Bounded, text);
        }
    }
}
