//! `swimlet history`: the recorded incidents, what each turned out to be, and what to do.

pub(super) mod advice;
mod timeline;

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use serde::Serialize;
use swimlet_api::v1;
use swimlet_api::v1::history::{
    CONFIG_MAP, History, Incident, Outcome, Period, PeriodKind, Totals, describe_plan,
};
use swimlet_process::{SettingsFor, setting_arguments};

use crate::aggregators::Discovery;
use crate::cluster::Cluster;
use crate::config::Output;
use crate::text::{Page, Tone, age, count, parse_duration, sanitize};
use advice::{Advice, totals_since};

const COLUMNS: [&str; 8] = [
    "BEGAN (UTC)",
    "NODE",
    "SWIMLET",
    "KUBERNETES",
    "AWAY",
    "OUTCOME",
    "CAUSE",
    "COST",
];
/// A mark this early was the first evidence of its outage, which began at an unknown time before it.
const UNTIMED_MS: u64 = 100;

/// Which incidents to show.
#[derive(Default)]
pub(super) struct Filter {
    node: Option<String>,
    last_ms: Option<u64>,
}

/// The JSON output.
#[derive(Serialize)]
pub(super) struct Overview {
    incidents: Vec<Incident>,
    periods: Vec<Period>,
    /// Includes the incidents that are no longer listed, except with a node's name.
    totals: Totals,
    until_ms: u64,
    /// For the whole cluster, whatever the filter.
    advice: Advice,
    warnings: Vec<String>,
}

/// The subcommand with its flags.
#[must_use]
pub fn command() -> Command {
    let node = crate::text::node_argument();
    let since = Arg::new("since").long("since").value_name("DURATION");
    let since = since.value_parser(parse_duration);
    Command::new("history")
        .about("List past incidents with their outcomes and costs, and advise on the mode and the profile")
        .after_help("Exits with 0 if the record could be read, otherwise with 1.")
        .arg(node.help("Show this Node's timeline, with pauses, holds and times without a leader"))
        .arg(since.help("Show only what began within this time, such as 90m or 7d"))
        .args(setting_arguments(SettingsFor::Client))
}

impl Filter {
    pub(super) fn parse(flags: &ArgMatches) -> Self {
        Self {
            node: flags.get_one("node").cloned(),
            last_ms: (flags.get_one::<SignedDuration>("since"))
                .map(|since| since.as_millis().try_into().unwrap_or(u64::MAX)),
        }
    }
}

pub(super) async fn run(
    cluster: &Cluster,
    filter: &Filter,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let overview = Overview::gather(cluster, &Discovery::run(cluster).await, filter).await;
    let overview = overview.map_err(|why| anyhow::anyhow!(sanitize(&why)))?;
    super::print(output, &overview, || match filter.node {
        Some(_) => overview.timeline(),
        None => overview.page(),
    });
    Ok(ExitCode::SUCCESS)
}

/// Returns the leader's record, or else the stored one with the reason for that.
pub(super) async fn read(
    cluster: &Cluster,
    discovery: &Discovery,
) -> Result<(History, Option<String>), String> {
    let why = match discovery.query_best(cluster, "history").await {
        Ok(record) => return Ok((record, None)),
        Err(why) => format!("cannot get the history from the leader ({why})"),
    };
    let unread = |error: String| format!("{why}, or from the ConfigMap {CONFIG_MAP}: {error}");
    let maps = Api::<ConfigMap>::namespaced(cluster.client.clone(), &cluster.namespace);
    let map = cluster.call(maps.get(CONFIG_MAP)).await;
    let data = map.map_err(|fault| unread(fault.to_string()))?.data;
    let mut record = History::parse(&data.unwrap_or_default()).map_err(unread)?;
    // Only the next leader can record the current gap.
    let expired = discovery.lease.as_ref().filter(|lease| !lease.is_held());
    record.periods.extend(expired.and_then(|lease| {
        let renewed_s = cluster
            .now()
            .as_second()
            .checked_sub(lease.renewed_s_ago?)?;
        Some(Period {
            kind: PeriodKind::Gap,
            from_ms: u64::try_from(renewed_s).ok()?.saturating_mul(1_000),
            ..Period::default()
        })
    }));
    Ok((record, Some(format!("{why}, so this is the stored copy"))))
}

/// Says what is lost while the leader cannot store the record.
pub(super) fn storage_warning(record: &History) -> Option<String> {
    let error = record.error.as_ref()?;
    Some(format!(
        "the leader cannot use the ConfigMap {CONFIG_MAP}: {error}. Detection works, but earlier \
         incidents may be missing, and new ones are lost when the leader changes"
    ))
}

impl Overview {
    pub(super) async fn gather(
        cluster: &Cluster,
        discovery: &Discovery,
        filter: &Filter,
    ) -> Result<Self, String> {
        let (record, warning) = read(cluster, discovery).await?;
        let mut overview = Self::new(record, discovery.best_status(), filter, cluster.now());
        overview.warnings.extend(warning);
        Ok(overview)
    }

    fn new(
        mut record: History,
        status: Option<&v1::Status>,
        filter: &Filter,
        now: Timestamp,
    ) -> Self {
        let advice = Advice::new(&record, status);
        let now_ms = u64::try_from(now.as_millisecond()).unwrap_or(0);
        let from_ms = filter.last_ms.map_or(0, |last| now_ms.saturating_sub(last));
        let mut warnings = Vec::from_iter(storage_warning(&record));
        let mut incidents = std::mem::take(&mut record.incidents);
        incidents.retain(|incident| incident.began_ms >= from_ms);
        let daily_totals = totals_since(&record, from_ms);
        let mut periods = std::mem::take(&mut record.periods);
        periods.retain(|period| period.until_ms.is_none_or(|until_ms| until_ms >= from_ms));
        if [
            daily_totals.planned,
            daily_totals.failures,
            daily_totals.brief,
            daily_totals.live,
            daily_totals.unknown,
        ] != [0; 5]
        {
            let daily_totals = outcomes(&daily_totals);
            warnings.push(format!(
                "these are counted by day, without names: {daily_totals}"
            ));
        }
        let mut totals = daily_totals;
        if let Some(node) = &filter.node {
            incidents.retain(|incident| incident.node == *node);
            periods.retain(|period| period.node.is_empty() || period.node == *node);
            totals = Totals::default();
            (totals.from_ms, totals.covered_ms) = (daily_totals.from_ms, daily_totals.covered_ms);
        }
        incidents.iter().for_each(|incident| totals.count(incident));
        Self {
            incidents,
            periods,
            totals,
            until_ms: record.until_ms,
            advice,
            warnings,
        }
    }

    /// The cells of each incident, pause and time without a leader, oldest first.
    pub(super) fn rows(&self) -> Vec<[String; 8]> {
        let incidents = self.incidents.iter().map(|it| (it.began_ms, row(it)));
        let periods = self
            .periods
            .iter()
            .filter_map(|it| Some((it.from_ms, period_row(it)?)));
        let mut rows = Vec::from_iter(incidents.chain(periods));
        rows.sort_by_key(|(began_ms, _)| *began_ms);
        rows.into_iter().map(|(_, row)| row).collect()
    }

    /// The labelled lines below the incidents.
    pub(super) fn summary(&self) -> Vec<(&'static str, String)> {
        let totals = &self.totals;
        let (from, until) = (date(totals.from_ms), date(self.until_ms));
        let covered = match totals.covered_ms {
            0 => "no time".to_owned(),
            covered => format!("{} between {from} and {until} UTC", age(covered)),
        };
        let mut lines = vec![("Covered", covered), ("Incidents", outcomes(totals))];
        if totals.gained_ms >= 1_000 {
            let seconds = totals.gained_ms / 1_000;
            let basis = match totals.estimated_ms / 1_000 {
                0 => "measured".to_owned(),
                estimated => {
                    format!("{estimated} s of that is an estimate for its default settings")
                }
            };
            lines.push((
                "Gained",
                format!("{seconds} s over Kubernetes, until the first pod left in each failure ({basis})"),
            ));
        }
        lines.extend(self.warnings.iter().map(|text| ("Note", text.clone())));
        lines.push(("Advice", self.advice.text.clone()));
        lines
    }

    pub(super) fn page(&self) -> Page {
        self.with_summary(COLUMNS, self.rows())
    }

    fn timeline(&self) -> Page {
        self.with_summary(
            timeline::COLUMNS,
            timeline::rows(&self.incidents, &self.periods),
        )
    }

    fn with_summary<const N: usize>(&self, columns: [&str; N], rows: Vec<[String; N]>) -> Page {
        let mut page = Page::default();
        if !rows.is_empty() {
            page.wide_table(&[vec![columns.map(str::to_owned)], rows].concat());
        }
        page.heading("Summary");
        for (label, text) in self.summary() {
            page.row(label, &text, Tone::Plain);
        }
        page
    }
}

/// Returns the name and the time of the first step. It has no time if the Node's mark followed within a second.
fn first_step(incident: &Incident) -> (&'static str, Option<u64>) {
    let is_apart = |first: &u64| {
        (incident.node_marked_ms).is_none_or(|node| node.saturating_sub(*first) >= 1_000)
    };
    let Some(decided) = incident.marked_ms.filter(is_apart) else {
        return ("decided", None);
    };
    // The record does not say which step patched a pod, so the nearer one counts.
    let node = incident.node_marked_ms.or(incident.kubernetes_ms);
    let is_replica = |left: &u64| node.is_none_or(|node| *left <= decided.midpoint(node));
    match incident.pods_left_ms.filter(is_replica) {
        // The node had no replica, or an earlier release did not record their patch.
        None if incident.enforced => ("decided", Some(decided)),
        left => ("replicas", left.or(Some(decided))),
    }
}

fn row(incident: &Incident) -> [String; 8] {
    let would = if incident.enforced { "" } else { "would: " };
    let marks = [incident.marked_ms, incident.kubernetes_ms];
    let is_untimed = marks.iter().flatten().any(|ms| *ms < UNTIMED_MS);
    let over = if is_untimed { "over " } else { "" };
    let mark = |ms| match ms {
        0..UNTIMED_MS => "marked".to_owned(),
        _ => age(ms),
    };
    let steps = [
        first_step(incident),
        ("restored", incident.pods_restored_ms),
        ("Node", incident.node_marked_ms),
    ];
    let steps = steps.map(|(step, ms)| Some(format!("{step} {}", mark(ms?))));
    let swimlet = match Vec::from_iter(steps.into_iter().flatten()).join(", ") {
        steps if !steps.is_empty() => format!("{would}{steps}"),
        _ if incident.verdict.is_empty() => "-".to_owned(),
        _ => format!("suppressed ({})", incident.rule),
    };
    let away = incident.away_ms.map(|ms| format!("{over}{}", age(ms)));
    let no_end = if incident.open { "ongoing" } else { "?" };
    [
        date(incident.began_ms),
        incident.node.clone(),
        swimlet,
        incident.kubernetes_ms.map_or("-".to_owned(), mark),
        away.unwrap_or_else(|| no_end.to_owned()),
        outcome(incident),
        incident.describe_cause().to_owned(),
        incident
            .cost
            .as_ref()
            .map_or("-".to_owned(), |cost| cost.describe()),
    ]
}

fn outcome(incident: &Incident) -> String {
    let outcome = match incident.outcome {
        Outcome::Live => "live node",
        _ if !incident.plan.is_empty() => {
            return format!("planned ({})", describe_plan(&incident.plan));
        }
        _ if incident.planned => "planned",
        Outcome::Failure => "failure",
        Outcome::Brief => "brief outage",
        Outcome::Unknown if incident.open => "still open",
        Outcome::Unknown => "not known",
    };
    outcome.to_owned()
}

/// Holds are left to their node's timeline.
fn period_row(period: &Period) -> Option<[String; 8]> {
    let what = match period.kind {
        PeriodKind::Pause => "paused",
        PeriodKind::Gap => "no leader",
        PeriodKind::Hold | PeriodKind::Unknown => return None,
    };
    let lasted = period
        .until_ms
        .map(|until_ms| format!("for {}", age(until_ms.saturating_sub(period.from_ms))));
    let what = format!("{what} {}", lasted.as_deref().unwrap_or("since then"));
    let reason = Some(period.reason.as_str()).filter(|it| !it.is_empty());
    Some(
        [
            &date(period.from_ms),
            "(all)",
            &what,
            "-",
            "-",
            "-",
            reason.unwrap_or("-"),
            "-",
        ]
        .map(str::to_owned),
    )
}

/// Counts the incidents by outcome, in words.
pub(super) fn outcomes(totals: &Totals) -> String {
    let planned = (totals.planned > 0).then(|| format!(", {} planned", totals.planned));
    format!(
        "{}, {}, {}, {} not known{}",
        count(totals.failures, "failure"),
        count(totals.brief, "brief outage"),
        count(totals.live, "live node"),
        totals.unknown,
        planned.unwrap_or_default()
    )
}

fn date(unix_ms: u64) -> String {
    let time = Timestamp::from_millisecond(unix_ms.try_into().unwrap_or(i64::MAX));
    time.map_or("?".to_owned(), |time| time.strftime("%F %T").to_string())
}

#[cfg(test)]
pub(crate) mod tests;
