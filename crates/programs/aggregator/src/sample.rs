//! A copy of the judge's state, for the status page.

use std::collections::BTreeMap;

use swimlet_api::v1::live::Episode;
use swimlet_judge::{ReadyStatus, Rule, Verdict};
use swimlet_protocol::{Moment, NodeName, Zone};

use super::accounts::{Accounts, Dated};
use super::{episodes, proof_view, view};

/// The judge's state at one moment.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    pub(super) nodes: BTreeMap<NodeName, NodeState>,
    pub(super) brakes: Vec<String>,
    pub(super) shared_cause: Option<u64>,
    pub(super) pods_only: u64,
    pub(super) seen: (u32, u32),
    /// Whether this aggregator has read the record of incidents.
    pub(super) has_record: bool,
    /// The revision of that record, and its episodes.
    pub(super) episodes: (u64, Vec<Episode>),
}

/// One Node, as the page shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeState {
    pub(super) zone: Zone,
    pub(super) verdict: Verdict,
    pub(super) rule: Rule,
    pub(super) ready: Option<ReadyStatus>,
    pub(super) suspected: bool,
    pub(super) account: Dated,
    pub(super) since: Moment,
}

impl Sample {
    pub(super) fn take(accounts: Accounts<'_>) -> Self {
        let (judge, record) = (accounts.judge, accounts.record);
        let breakers = judge.breakers();
        let mut pods_only = 0;
        let nodes = judge.standings().filter_map(|standing| {
            pods_only += u64::from(standing.node_mark_in.is_some());
            let seen = judge.node(&standing.node.name)?;
            let state = NodeState {
                zone: seen.zone.clone(),
                verdict: standing.verdict,
                rule: standing.rule,
                ready: seen.ready.as_ref().map(|ready| ready.status),
                suspected: standing.suspected,
                account: accounts.of(&standing),
                since: standing.since,
            };
            Some((standing.node.name, state))
        });
        let wall_ms = accounts.wall.as_millisecond().unsigned_abs();
        let episodes = record.map(|it| (it.revision(), episodes::of(it.all_current(), wall_ms)));
        Self {
            nodes: nodes.collect(),
            pods_only,
            brakes: view::tripped_breakers(&breakers),
            shared_cause: proof_view::shared_cause(judge),
            seen: (breakers.seen.alive, breakers.seen.of),
            has_record: record.is_some(),
            episodes: episodes.unwrap_or_default(),
        }
    }
}
