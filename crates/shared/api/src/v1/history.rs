//! `/v1/history`: the record of incidents, which the leader also stores in a ConfigMap.
//!
//! The record outlives processes, so its dates are Unix times by the leader's clock.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::cost::Cost;

/// The ConfigMap that stores the record, in the aggregators' namespace.
pub const CONFIG_MAP: &str = "swimlet-history";
/// Its entry. The name carries the version of the format.
pub const KEY: &str = "v1.json";
/// Kubernetes' default grace period. A node that stays away this long has failed.
pub const FAILURE_MS: u64 = 50_000;

/// `/v1/history`: the record of incidents. A standby answers 503.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct History {
    /// The end of the record, as Unix time.
    pub until_ms: u64,
    /// The listed incidents, oldest first.
    pub incidents: Vec<Incident>,
    /// Totals of the other incidents, by UTC day. The first also covers all earlier days.
    pub days: Vec<Totals>,
    /// The latest 50 pauses, 50 holds and 50 times without a leader, oldest first.
    pub periods: Vec<Period>,
    /// Why the leader cannot store the record.
    pub error: Option<String>,
}

/// A time in which swimlet could not mark some or all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Period {
    /// `pause`, `hold`, or `gap`: no leader with a current view of the Nodes watched for over 5 s.
    #[cfg_attr(test, schemars(with = "String"))]
    pub kind: PeriodKind,
    /// The node of a hold; otherwise empty.
    pub node: String,
    /// When a leader first saw it, or the start of a gap, as Unix time.
    pub from_ms: u64,
    /// Its end; null while it lasts.
    pub until_ms: Option<u64>,
    /// The operator's reason for a pause or a hold.
    pub reason: String,
}

/// Why swimlet could not mark nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PeriodKind {
    /// An operator had paused it.
    Pause,
    /// One node had a hold.
    Hold,
    /// No leader watched.
    Gap,
    /// Anything else.
    #[default]
    #[serde(other)]
    Unknown,
}

/// An outage in which swimlet marked a node or its replicas, would have or suppressed that, or Kubernetes marked it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Incident {
    /// The Node's name.
    pub node: String,
    /// Its UID.
    pub uid: String,
    /// Its zone.
    pub zone: String,
    /// Its boot ID before the outage.
    pub boot_id: String,
    /// The start, as Unix time. The other times count from it.
    pub began_ms: u64,
    /// swimlet's verdict, if it had one.
    pub verdict: String,
    /// The rule that led to it, or that suppressed the mark.
    pub rule: String,
    /// `silent` (the host fell silent without notice), `hang`, `shutdown`, `kubelet` or `api`; empty if not known.
    pub cause: String,
    /// Whether the node was cordoned, on hold, in maintenance, being removed or reclaimed before it failed.
    pub planned: bool,
    /// Which of these: `hold`, `reclaim`, `cordon`, `maintenance` or `removal`. Empty if it is not known.
    pub plan: String,
    /// False if swimlet only would have marked.
    pub enforced: bool,
    /// When swimlet took the first step, which marks the node's replicas if it has any.
    pub marked_ms: Option<u64>,
    /// When the first pod was NotReady by swimlet's patch; null if it patched none.
    pub pods_left_ms: Option<u64>,
    /// What it cost; null if that is not known.
    pub cost: Option<Cost>,
    /// When swimlet had restored the replicas; null if it restored none.
    pub pods_restored_ms: Option<u64>,
    /// When swimlet marked the Node.
    pub node_marked_ms: Option<u64>,
    /// When Kubernetes marked the Node.
    pub kubernetes_ms: Option<u64>,
    /// When the node returned or was deleted, if that was seen.
    pub away_ms: Option<u64>,
    /// How long no leader is known to have watched, while Kubernetes might have marked the Node. It is no gain.
    pub unwatched_ms: u64,
    /// How it ended: `returned` with the same boot ID, `rebooted`, `deleted` or `unknown`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub ending: Ending,
    /// Whether the leader still follows it.
    pub open: bool,
    /// `live`, `failure`, `brief` or `unknown`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub outcome: Outcome,
}

/// What an incident turned out to be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The kubelet sent heartbeats while peers could not reach the node, or ran and reverted the
    /// mark at once: a false positive.
    Live,
    /// The node stayed away for [`FAILURE_MS`], rebooted or was deleted.
    Failure,
    /// The node came back sooner, with the same boot ID.
    Brief,
    /// Anything else.
    #[default]
    #[serde(other)]
    Unknown,
}

/// How an incident ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Ending {
    /// The node came back with the same boot ID.
    Returned,
    /// It came back with another.
    Rebooted,
    /// Its Node was deleted.
    Deleted,
    /// It has not ended, or its end was not seen.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The sums of a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Totals {
    /// The start, as Unix time.
    pub from_ms: u64,
    /// How long a leader with a quorum watched, outside pauses.
    pub covered_ms: u64,
    /// Marks of live nodes.
    pub live: u64,
    /// Planned outages. Of the other counts, only `live` and `detected` include them.
    pub planned: u64,
    /// Failures.
    pub failures: u64,
    /// Brief outages.
    pub brief: u64,
    /// Incidents with no known outcome.
    pub unknown: u64,
    /// Failures that swimlet marked.
    pub detected: u64,
    /// How much sooner than with Kubernetes the first pod left, in the unplanned ones.
    pub gained_ms: u64,
    /// The part of that lead which is estimated.
    pub estimated_ms: u64,
    /// The longest brief outage with a mark of the Node.
    pub longest_brief_ms: u64,
    /// The highest failure threshold that any brief outage reached.
    pub threshold_reached_ms: u64,
}

impl History {
    /// Reads the data of the ConfigMap. No data is an empty record.
    ///
    /// # Errors
    /// If the record is damaged or has another version. The message says what to do.
    pub fn parse(data: &BTreeMap<String, String>) -> Result<Self, String> {
        let parsed = match data.get(KEY) {
            Some(json) => serde_json::from_str(json).map_err(|error| error.to_string()),
            None if data.is_empty() => Ok(Self::default()),
            None => Err(format!("it has no entry {KEY}")),
        };
        parsed.map_err(|why| {
            format!("it is damaged or from a newer release ({why:.200}); delete it to start again")
        })
    }
}

impl Incident {
    /// Returns the cause in words. A silent host shows only at its return whether it had crashed.
    #[must_use]
    pub fn describe_cause(&self) -> &str {
        match (self.cause.as_str(), self.ending) {
            ("silent" | "shutdown", Ending::Rebooted) if self.planned => "planned reboot",
            ("shutdown", Ending::Rebooted) => "reboot",
            ("silent", Ending::Rebooted) => "crash",
            ("silent", Ending::Returned) => "pause or network",
            (cause, _) => describe_cause(cause),
        }
    }
}

/// Returns the reason for a planned outage in words.
#[must_use]
pub fn describe_plan(plan: &str) -> &str {
    match plan {
        "hold" => "on hold",
        "reclaim" => "reclaimed",
        "cordon" => "cordoned",
        "maintenance" => "in maintenance",
        "removal" => "being removed",
        _ => plan,
    }
}

pub(super) fn describe_cause(cause: &str) -> &str {
    match cause {
        "silent" => "silent host",
        "kubelet" => "kubelet down",
        "api" => "API cut off",
        "" => "not known",
        _ => cause,
    }
}

impl Totals {
    /// Adds the sums of a later period.
    pub fn merge(&mut self, later: &Self) {
        for (sum, more) in [
            (&mut self.covered_ms, later.covered_ms),
            (&mut self.live, later.live),
            (&mut self.planned, later.planned),
            (&mut self.failures, later.failures),
            (&mut self.brief, later.brief),
            (&mut self.unknown, later.unknown),
            (&mut self.detected, later.detected),
            (&mut self.gained_ms, later.gained_ms),
            (&mut self.estimated_ms, later.estimated_ms),
        ] {
            *sum = sum.saturating_add(more);
        }
        self.longest_brief_ms = self.longest_brief_ms.max(later.longest_brief_ms);
        self.threshold_reached_ms = self.threshold_reached_ms.max(later.threshold_reached_ms);
    }

    /// Adds an incident.
    pub fn count(&mut self, incident: &Incident) {
        let mut one = Self::default();
        match incident.outcome {
            Outcome::Live => one.live = 1,
            _ if incident.planned => one.planned = 1,
            Outcome::Failure => one.failures = 1,
            Outcome::Brief => one.brief = 1,
            Outcome::Unknown => one.unknown = 1,
        }
        if one.brief > 0 && incident.node_marked_ms.is_some() {
            one.longest_brief_ms = incident.away_ms.unwrap_or(FAILURE_MS);
        }
        one.detected =
            u64::from(incident.outcome == Outcome::Failure && incident.marked_ms.is_some());
        if let (1, Some(left)) = (one.failures, incident.pods_left_ms) {
            // Kubernetes marks no Node that swimlet has marked, or that reboots quickly.
            let estimate = incident.away_ms.unwrap_or(FAILURE_MS).min(FAILURE_MS);
            let without_swimlet = incident.kubernetes_ms.unwrap_or(estimate);
            one.gained_ms =
                without_swimlet.saturating_sub(left.saturating_add(incident.unwatched_ms));
            if incident.kubernetes_ms.is_none() {
                one.estimated_ms = one.gained_ms;
            }
        }
        self.merge(&one);
    }
}
