//! The evidence about a node, which `--verbose` shows.

use swimlet_api::v1;

use crate::down::is_down;
use crate::requests;
use crate::text::{Page, Tone, age, as_u64, count};

pub(super) fn show_evidence(page: &mut Page, report: &v1::NodeReport) {
    let Some(standing) = &report.standing else {
        return;
    };
    page.heading("Evidence");
    let last = |verb: &str, ms: Option<u64>| match ms {
        Some(ms) => format!("last {verb} {} ago", age(ms)),
        None => format!("not {verb} since this aggregator started"),
    };
    let mut text = last("seen", standing.heard_ms_ago);
    match &report.member {
        Some(member) => {
            let addresses: Vec<_> = member.addresses.iter().map(ToString::to_string).collect();
            text = format!(
                "{text}; {} in the mesh, at {}",
                member.state,
                addresses.join(", ")
            );
        }
        None => text.push_str("; not in the mesh"),
    }
    page.row("Agent", &text, Tone::Plain);
    let mut text = last("seen to change", report.heartbeat_ms_ago);
    if !standing.suspected {
        text.push_str("; swimlet does not read its Lease while peers can reach it");
    }
    page.row("Heartbeat", &text, Tone::Plain);
    if let Some(request) = &standing.heartbeat_request {
        let text = format!("heartbeat request: {}", requests::of_node(request));
        page.row("Kubelet", &text, Tone::Plain);
    }
    if let Some(proof) = report
        .proof
        .as_ref()
        .filter(|proof| proof.state != "not-needed")
    {
        page.row("Proof check", &proof.summary, Tone::Plain);
    }
    if let Some(checks) = report.found.as_ref().filter(|_| standing.suspected) {
        show_checks(page, checks, standing);
    }
    if let Some(self_report) = &report.own_word {
        let fails = |what: &str, ms: Option<u64>| match ms {
            Some(ms) => format!("{what} had been failing for {}", age(ms)),
            None => format!("{what} was working or had not been checked"),
        };
        let text = format!(
            "{} ago: {}; {}",
            age(self_report.ago_ms),
            fails("the kubelet", self_report.kubelet_fails_ms),
            fails("the connection to the API server", self_report.api_fails_ms)
        );
        page.row("Self-report", &text, Tone::Plain);
    }
    show_reporters_and_verifiers(page, report);
}

fn show_checks(page: &mut Page, checks: &v1::Found, standing: &v1::Standing) {
    let text = format!(
        "agent: {}; kubelet port: {}; heartbeats: {}",
        checks.agent, checks.port, checks.heartbeats
    );
    page.row("Checks", &text, Tone::Plain);
    // A node that is down is verified less often, so its recent rounds come and go.
    let rounds = (!is_down(standing))
        .then(|| format!(" in {}", count(checks.rounds.into(), "verification round")));
    let mut text = format!(
        "{}{}{}; failing for {}",
        count(as_u64(checks.witnesses), "host"),
        required_hosts(checks, standing),
        rounds.unwrap_or_default(),
        age(checks.stood_ms)
    );
    if let Some(weakness) = &checks.weakness {
        text.push_str(&format!("; weak evidence: {weakness}"));
    }
    page.row("Confirmed by", &text, Tone::Plain);
}

/// Names the number of required hosts only until it is reached. A round counts with fewer if some hosts
/// have no path to the node, and a node that is down is verified less often.
fn required_hosts(checks: &v1::Found, standing: &v1::Standing) -> String {
    if checks.rounds == 0 && !is_down(standing) {
        format!(" ({} required)", checks.need)
    } else {
        String::new()
    }
}

/// Adds the tables of the members that reported the node's failure, and of those that checked it.
fn show_reporters_and_verifiers(page: &mut Page, report: &v1::NodeReport) {
    if !report.accusers.is_empty() {
        let mut rows = vec![["REPORTED BY", "ZONE", "SINCE"].map(str::to_owned)];
        rows.extend(report.accusers.iter().map(|accuser| {
            let how = if accuser.unasked { "" } else { ", on request" };
            let since = format!("{}{how}", age(accuser.since_ms));
            [accuser.who.clone(), accuser.zone.clone(), since]
        }));
        page.table(&rows);
    }
    if !report.verifiers.is_empty() {
        let mut rows = vec![["VERIFIED BY", "AGO", "RESULT"].map(str::to_owned)];
        rows.extend(report.verifiers.iter().map(|verifier| {
            [
                verifier.who.clone(),
                age(verifier.ago_ms),
                verifier.found.clone(),
            ]
        }));
        page.table(&rows);
    }
}
