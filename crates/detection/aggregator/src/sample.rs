//! A copy of the judge's state, for the status page.

use std::collections::BTreeMap;

use swimlet_protocol::{Moment, NodeName, Zone};
use swimlet_roles::Aggregator;
use swimlet_verdict::{ReadyStatus, Rule, Verdict};

use super::history::{Episode, History};
use super::{explain, proof_view, view};

/// The judge's state at one moment.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    pub(super) nodes: BTreeMap<NodeName, NodeState>,
    pub(super) brakes: Vec<String>,
    pub(super) shared_cause: Option<u64>,
    pub(super) pods_only: u64,
    pub(super) seen: (u32, u32),
    pub(super) changes: u64,
    /// `None` if the history has not changed.
    pub(super) episodes: Option<Vec<Episode>>,
}

/// One Node, as the page shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeState {
    pub(super) zone: Zone,
    pub(super) verdict: Verdict,
    pub(super) rule: Rule,
    pub(super) ready: Option<ReadyStatus>,
    pub(super) suspected: bool,
    /// Whether witnesses find its host silent, although its verdict does not say that it is down.
    pub(super) is_silent: bool,
    pub(super) since: Moment,
}

impl Sample {
    /// Copies the judge's state. Includes the episodes unless the history is still at the revision
    /// `changes`.
    pub(super) fn take(aggregator: &Aggregator, history: &History, changes: u64) -> Self {
        let judge = aggregator.judge();
        let brakes = judge.brakes();
        let zone_and_ready = aggregator.nodes().map(|node| {
            let ready = node.ready.as_ref().map(|ready| ready.status);
            (&node.node.name, (&node.zone, ready))
        });
        let zone_and_ready: BTreeMap<_, _> = zone_and_ready.collect();
        let mut pods_only = 0;
        let nodes = judge.standings().map(|standing| {
            pods_only += u64::from(standing.node_mark_in.is_some());
            let entry = zone_and_ready.get(&standing.node.name).copied();
            let (zone, ready) = entry.map_or_else(Default::default, |(z, r)| (z.clone(), r));
            // An explanation costs more than a standing, and most nodes need none.
            let is_silent = standing.suspected
                && !explain::is_failure(standing.verdict)
                && (judge.explain(&standing.node.name))
                    .is_some_and(|explanation| explain::is_silent(&explanation));
            let seen = NodeState {
                is_silent,
                zone,
                verdict: standing.verdict,
                rule: standing.rule,
                ready,
                suspected: standing.suspected,
                since: standing.since,
            };
            (standing.node.name, seen)
        });
        Self {
            nodes: nodes.collect(),
            pods_only,
            brakes: view::tripped_breakers(&brakes),
            shared_cause: proof_view::shared_cause(judge),
            seen: (brakes.seen.alive, brakes.seen.of),
            changes: history.changes(),
            episodes: (history.changes() != changes).then(|| history.episodes()),
        }
    }
}
