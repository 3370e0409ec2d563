//! The timeline of `swimlet history NODE`, for a post-mortem.

use swimlet_api::v1::history::{Ending, Incident, Period, PeriodKind, describe_plan};

use super::{date, outcome};
use crate::text::age;

pub(super) const COLUMNS: [&str; 3] = ["TIME (UTC)", "AFTER", "WHAT HAPPENED"];

/// Returns the steps of one node's incidents, and the starts and ends of the periods, oldest first.
pub(super) fn rows(incidents: &[Incident], periods: &[Period]) -> Vec<[String; 3]> {
    let mut rows = Vec::new();
    for period in periods {
        let (start, end) = describe(period);
        rows.push((period.from_ms, "-".to_owned(), start));
        rows.extend(
            period
                .until_ms
                .map(|until_ms| (until_ms, "-".to_owned(), end)),
        );
    }
    for incident in incidents {
        let dated = |(ms, text)| (incident.began_ms.saturating_add(ms), age(ms), text);
        rows.extend(steps(incident).into_iter().map(dated));
    }
    rows.sort_by_key(|(at_ms, ..)| *at_ms);
    rows.into_iter()
        .map(|(at_ms, after, text)| [date(at_ms), after, text])
        .collect()
}

fn describe(period: &Period) -> (String, String) {
    let reason = crate::caller::literal(&period.reason);
    let reason = Some(reason.as_str())
        .filter(|it| !it.is_empty())
        .unwrap_or("no reason given");
    let lasted = age(period.until_ms.unwrap_or(0).saturating_sub(period.from_ms));
    match period.kind {
        PeriodKind::Pause => (
            format!("swimlet was paused: {reason}"),
            format!("The pause ended after {lasted}"),
        ),
        PeriodKind::Hold => (
            format!("The node was put on hold: {reason}"),
            format!("The hold ended after {lasted}"),
        ),
        PeriodKind::Gap => (
            "No leader watched the nodes".to_owned(),
            format!("A leader watched again after {lasted}"),
        ),
        PeriodKind::Unknown => (
            "A period of a later release began".to_owned(),
            "It ended".to_owned(),
        ),
    }
}

/// Returns each step with its time since the incident began.
fn steps(incident: &Incident) -> Vec<(u64, String)> {
    let plan = (!incident.plan.is_empty()).then(|| format!("; {}", describe_plan(&incident.plan)));
    let start = match incident.cause.as_str() {
        "silent" | "shutdown" | "hang" => "The node missed its first probe",
        _ => "The first evidence of a failure",
    };
    let (verdict, rule) = (&incident.verdict, &incident.rule);
    let (decided, marked) = if incident.enforced {
        (
            format!("swimlet decided on {verdict} ({rule})"),
            "swimlet marked the Node",
        )
    } else {
        (
            format!("In observe mode, swimlet decided on {verdict} ({rule})"),
            "swimlet would have marked the Node",
        )
    };
    let is_suppressed = incident.marked_ms.is_none() && !verdict.is_empty();
    let cost_ms = incident
        .pods_left_ms
        .filter(|_| incident.cost.as_ref().is_some_and(|it| it.left_early > 0));
    let steps = [
        (
            Some(0),
            format!(
                "{start} ({}{})",
                incident.describe_cause(),
                plan.unwrap_or_default()
            ),
        ),
        (
            is_suppressed.then_some(0),
            format!("The rule {rule} suppressed its mark as {verdict}"),
        ),
        (incident.marked_ms, decided),
        (
            incident.pods_left_ms,
            "Its first pod was marked NotReady".to_owned(),
        ),
        (
            incident
                .cost
                .as_ref()
                .map(|_| cost_ms.or(incident.marked_ms).unwrap_or(0)),
            incident
                .cost
                .as_ref()
                .map(|cost| format!("Cost: {}", cost.describe()))
                .unwrap_or_default(),
        ),
        (incident.node_marked_ms, marked.to_owned()),
        (
            incident.kubernetes_ms,
            "Kubernetes marked the Node".to_owned(),
        ),
        (
            incident.pods_restored_ms,
            "swimlet had restored its replicas".to_owned(),
        ),
    ];
    let mut steps = Vec::from_iter(steps.into_iter().filter_map(|(ms, text)| Some((ms?, text))));
    let end = describe_end(incident);
    let last_ms = steps.iter().map(|step| step.0).max().unwrap_or(0);
    steps.push((
        incident.away_ms.unwrap_or(last_ms),
        format!("{end}; outcome: {}", outcome(incident)),
    ));
    steps
}

const fn describe_end(incident: &Incident) -> &'static str {
    match (incident.ending, incident.away_ms) {
        (Ending::Deleted, Some(_)) => "Its Node was deleted",
        (Ending::Rebooted, Some(_)) => "The node was back, after a reboot",
        (_, Some(_)) => "The node was back",
        (_, None) if incident.open => "The node has not been seen back since",
        (_, None) => "The incident ended at some later time",
    }
}
