//! The nodes that need attention, in `swimlet status`.

use swimlet_api::v1::Standing;
use swimlet_api::v1::account::Account;
use swimlet_api::v1::cost::Cost;

use crate::down::{describe, is_down, is_not_ready, label};
use crate::requests::is_suspect;
use crate::text::{Page, Tone, age, as_u64, count};

/// The maximum number of nodes listed; `-o json` has them all.
pub(super) const LISTED_MAX: usize = 20;

fn cost(node: &Standing) -> Option<&Cost> {
    node.account.as_ref()?.cost.as_ref()
}

/// Names the Services that the current failures have left without an endpoint.
pub(super) fn show_lost_services(page: &mut Page, nodes: &[Standing]) {
    let mut all = Cost::default();
    nodes
        .iter()
        .filter_map(cost)
        .for_each(|cost| all.merge(cost));
    if let Some(names) = all.describe_services() {
        page.row(
            "Services",
            &format!("no endpoint was left for {names}"),
            Tone::Bad,
        );
    }
}

/// Lists up to `most` nodes, the worst first.
pub(super) fn show(page: &mut Page, nodes: &[Standing], most: usize) {
    let mut nodes = Vec::from_iter(nodes);
    nodes.sort_by_key(|node| {
        let is_planned = node.account.as_ref().is_some_and(|it| !it.plan.is_empty());
        let lost_nothing = cost(node).is_none_or(|cost| cost.lost_services == 0);
        (
            lost_nothing,
            is_planned,
            !is_down(node),
            !is_not_ready(node),
            !is_suspect(node),
        )
    });
    let Some(worst) = nodes.first() else {
        return;
    };
    page.heading("Nodes that need attention");
    let mut rows = vec![["NODE", "FOR", "VERDICT"].map(str::to_owned)];
    rows.extend(nodes.iter().take(most).map(|node| row(node)));
    page.table(&rows);
    let more = (nodes.len().checked_sub(most)).filter(|more| *more > 0);
    let more = more.map(|more| format!("… and {more} more; -o json lists them all. "));
    page.paragraph(&format!(
        "{}For details, run `swimlet explain {}`.",
        more.unwrap_or_default(),
        worst.name
    ));
}

fn row(node: &Standing) -> [String; 3] {
    let failure = node.account.as_ref().filter(|it| !it.summary.is_empty());
    let (since_ms, verdict) = match failure {
        Some(account) if is_down(node) || node.accusers == 0 => {
            let undated = Account {
                for_ms: None,
                ..account.clone()
            };
            (
                account.for_ms,
                format!("{}; {}", label(node), describe(&undated)),
            )
        }
        // `since_ms` is the age of the verdict, not of the suspicion.
        _ if is_suspect(node) => (
            None,
            format!(
                "Suspect (reported by {})",
                count(as_u64(node.accusers), "member")
            ),
        ),
        _ if is_not_ready(node) && node.verdict == "Alive" => (None, "Alive".to_owned()),
        _ if label(node) != node.verdict => (None, label(node)),
        _ => (
            Some(node.since_ms),
            format!("{} ({})", node.verdict, node.rule),
        ),
    };
    let not_ready = is_not_ready(node).then(|| "its kubelet reports NotReady".to_owned());
    // An answer to an earlier request says nothing about this failure.
    let request = node.heartbeat_request.as_ref().filter(|request| {
        request.asked_ms_ago.is_some()
            && (request.state != "answered" || (failure.is_none() && not_ready.is_none()))
    });
    let request = request.map(|request| format!("heartbeat request {}", request.state));
    let parts = [
        Some(verdict),
        not_ready,
        request,
        cost(node).map(Cost::describe),
    ];
    [
        node.name.clone(),
        since_ms.map_or("-".to_owned(), age),
        Vec::from_iter(parts.into_iter().flatten()).join("; "),
    ]
}
