//! The text output: one entry for each cause that the user can change.

use super::Scope;
use super::report::{BlastRadius, Cause, Finding, Report};
use crate::text::{Page, Tone, as_u64, count};

/// Entries that the text shows; `-o json` has all findings.
const ENTRIES_MAX: usize = 30;
/// Workloads that one row names.
const NAMES_MAX: usize = 10;

/// A group's main finding, and the other findings that would read the same.
struct Entry<'a> {
    main: &'a Finding,
    /// What else the main finding takes down.
    affected: Vec<String>,
    alike: Vec<String>,
}

pub(super) fn of(report: &Report, scope: &Scope) -> Page {
    let mut page = Page::default();
    page.heading(&match scope {
        Scope::AnyNode => "Single points of failure, worst first".to_owned(),
        Scope::Node(name) => format!("If node {name} fails"),
        Scope::Zone(name) => format!("If zone {name} fails"),
    });
    for why in &report.not_checked {
        page.row("Not checked", why, Tone::Warning);
    }
    let (entries, left_out) = entries(&report.findings);
    for entry in &entries {
        entry.show(&mut page);
    }
    if left_out > 0 {
        page.paragraph(&format!(
            "… and {left_out} more; use -o json to list them all."
        ));
    } else if entries.is_empty() && report.not_checked.is_empty() {
        page.paragraph("Found nothing to change, within the limits below.");
    }
    if !report.new_requests.is_empty() {
        page.heading("Time until Services send no new request to a lost pod");
    }
    for requests in &report.new_requests {
        let (label, example) = match &requests.node {
            Some(node) => (count(requests.count, "node"), format!(" (as for {node})")),
            None => ("Services".to_owned(), String::new()),
        };
        let text = format!("{}{example}", requests.steps.outages);
        page.row(&label, &text, Tone::Plain);
        if let Some([replicas, node]) = requests.steps.if_apart_s() {
            let text =
                format!("replicas after {replicas} s; the Node and other pods after {node} s");
            page.row("", &text, Tone::Plain);
        }
    }
    let shown = report
        .assumptions
        .iter()
        .filter(|assumption| assumption.is_shown);
    let mut sentences = Vec::from_iter(shown.map(|assumption| assumption.text.as_str()));
    if sentences.len() < report.assumptions.len() {
        sentences.push("--assumptions lists the rest.");
    }
    sentences.push("See docs/operate/shorten-outage.md.");
    page.paragraph(&sentences.join(" "));
    page
}

/// Returns the entries, and the number of groups that did not fit.
fn entries(findings: &[Finding]) -> (Vec<Entry<'_>>, usize) {
    let (mut entries, mut left_out) = (Vec::<Entry>::new(), 0);
    let groups = findings.chunk_by(|one, next| one.group == next.group);
    for (main, others) in groups.filter_map(<[Finding]>::split_first) {
        if main.change.is_none() {
            continue;
        }
        let entry = Entry {
            main,
            affected: affected(main, others),
            alike: Vec::new(),
        };
        if let Some(first) = entries.iter_mut().find(|first| first.reads_like(&entry)) {
            let node = main.node.as_ref().map(|node| format!(" (on {node})"));
            (first.alike).push(format!("{}{}", main.workload, node.unwrap_or_default()));
        } else if entries.len() < ENTRIES_MAX {
            entries.push(entry);
        } else {
            left_out += 1;
        }
    }
    (entries, left_out)
}

fn affected(main: &Finding, others: &[Finding]) -> Vec<String> {
    let mut affected = Vec::from_iter(match main.blast_radius {
        BlastRadius::Dns => Some("cluster DNS".to_owned()),
        BlastRadius::OutsideTraffic => Some("traffic from outside the cluster".to_owned()),
        _ => None,
    });
    // A workload's own Lease adds no information.
    let others = others
        .iter()
        .filter(|finding| finding.change.is_some() && finding.cause != Cause::LeaderLease);
    let (webhooks, workloads): (Vec<_>, Vec<_>) =
        others.partition(|finding| finding.cause == Cause::Webhook);
    if let Some(first) = webhooks.first() {
        let blocked = match first.blast_radius {
            BlastRadius::Pods => "the replacement of pods",
            _ => "the API requests that match",
        };
        let webhooks = count(as_u64(webhooks.len()), "fail-closed webhook");
        affected.push(format!("{webhooks}, and so {blocked}"));
    }
    affected.extend(workloads.iter().map(|finding| {
        let outage = finding.outages.shown();
        match finding.cause {
            Cause::BlockedByWebhook => format!("{} ({outage})", finding.workload),
            _ => finding.workload.clone(),
        }
    }));
    affected
}

impl Entry<'_> {
    fn reads_like(&self, other: &Self) -> bool {
        let (one, two) = (self.main, other.main);
        let deleted = |main: &Finding| main.node_deleted.unwrap_or(main.outages);
        (one.partial, one.change, &one.detail) == (two.partial, two.change, &two.detail)
            && one.outages.is_close_to(two.outages)
            && deleted(one).is_close_to(deleted(two))
            && self.affected == other.affected
    }

    fn show(&self, page: &mut Page) {
        let main = self.main;
        let node = main.node.as_ref().map(|node| format!(", if {node} fails"));
        page.heading(&format!("{}{}", main.workload, node.unwrap_or_default()));
        let (label, tone) = if main.partial {
            ("Partly down", Tone::Warning)
        } else {
            ("Down", Tone::Bad)
        };
        page.row(label, &main.outages.to_string(), tone);
        if let Some(outages) = main.node_deleted {
            let text = format!("if the cloud deletes the Node. {outages}");
            page.row("Or", &text, tone);
        }
        show_names(page, "Affects", &self.affected);
        page.row("Cause", &main.detail, Tone::Plain);
        page.row("Change", main.change.unwrap_or_default(), Tone::Plain);
        if let Some(command) = &main.command {
            page.command(command);
        }
        show_names(page, "Likewise", &self.alike);
    }
}

/// Adds one name per line.
fn show_names(page: &mut Page, mut label: &str, names: &[String]) {
    for name in names.iter().take(NAMES_MAX) {
        page.row(std::mem::take(&mut label), name, Tone::Plain);
    }
    if names.len() > NAMES_MAX {
        let more = names.len() - NAMES_MAX;
        page.row("", &format!("and {more} more, in -o json"), Tone::Plain);
    }
}
