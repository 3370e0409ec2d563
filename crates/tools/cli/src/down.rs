//! Which nodes are down, by the leader's accounts.

use std::collections::BTreeSet;

use swimlet_api::v1::RefusedPod;
use swimlet_api::v1::Standing;
use swimlet_api::v1::account::{Account, Health, Marked};
use swimlet_api::v1::history::describe_plan;
use swimlet_api::v1::live::{FailedMark, Update};
use swimlet_judge::{HEARD_WITHIN, Verdict};

use crate::requests::is_suspect;
use crate::text::age;

pub(super) fn is_down(node: &Standing) -> bool {
    (node.account.as_ref()).is_some_and(|account| account.health == Health::Down)
}

/// Names the node's state. Its reported verdict lags, and hides a failure whose mark is suppressed.
pub(super) fn label(node: &Standing) -> String {
    let account = node.account.as_ref().filter(|it| !it.verdict.is_empty());
    match account.map_or(&node.verdict, |account| &account.verdict) {
        verdict if is_down(node) && verdict == "Alive" => "Down".to_owned(),
        _ if !is_down(node) && is_suspect(node) => "Suspect".to_owned(),
        verdict if node.verdict == "Withheld" && *verdict != node.verdict => {
            format!("{verdict} (Withheld)")
        }
        verdict => verdict.clone(),
    }
}

/// Whether its kubelet reports that it is not ready.
pub(super) fn is_not_ready(node: &Standing) -> bool {
    node.ready == "False" && !is_down(node)
}

/// Says since when a node has failed and why, what has been done, and what comes next.
pub(super) fn describe(account: &Account) -> String {
    let health = if account.health == Health::Down {
        "down"
    } else {
        "suspect"
    };
    let since = account.for_ms.map(|ms| format!(" for {}", age(ms)));
    let cause = (!account.cause.is_empty()).then(|| account.describe_cause().to_owned());
    let plan =
        (!account.plan.is_empty()).then(|| format!("planned: {}", describe_plan(&account.plan)));
    let cause = cause
        .into_iter()
        .chain(plan)
        .reduce(|cause, plan| format!("{cause}; {plan}"));
    let cause = cause.map(|cause| format!(" ({cause})"));
    let left = account.awaits_ms.map(|ms| format!(" ({} left)", age(ms)));
    let [since, cause, left] = [since, cause, left].map(Option::unwrap_or_default);
    format!("{health}{since}{cause}: {}{left}", account.summary)
}

/// Whether the verdict says nothing about the node's health.
pub(super) fn is_unchecked(verdict: &str) -> bool {
    verdict == Verdict::Unmonitored.as_str() || verdict == Verdict::Unverifiable.as_str()
}

/// Whether the mesh does not reach a node, although its verdict blames neither its host nor its agent.
pub(super) fn is_cut_off(node: &Standing) -> bool {
    let has = |verdict: Verdict| node.verdict == verdict.as_str();
    // A node keeps its verdict until a verifier answers, and a firewall can block them all.
    let is_silent = (node.heard_ms_ago).is_some_and(|ms| u128::from(ms) > HEARD_WITHIN.as_millis());
    has(Verdict::MeshCutOff) || has(Verdict::Unverifiable) || (has(Verdict::Alive) && is_silent)
}

pub(super) fn describe_refusal(RefusedPod { node, pod, error }: &RefusedPod) -> String {
    format!("swimlet cannot mark the pod {pod} on {node}: {error}")
}

/// The nodes that are down, by one aggregator's view at one moment.
#[derive(Debug, Default)]
pub(super) struct Down {
    pub(super) all: BTreeSet<String>,
    /// Those of them that are not `Ready=Unknown`.
    pub(super) unmarked: BTreeSet<String>,
    /// The latest failure to mark one of those.
    pub(super) failed_mark: Option<FailedMark>,
    /// A failed node's pod that cannot be marked.
    pub(super) refused_pod: Option<RefusedPod>,
}

impl TryFrom<Update> for Down {
    type Error = String;

    fn try_from(update: Update) -> Result<Self, String> {
        let why = "the leader has just been elected, or is older than this command";
        let mut down = Self::default();
        for (name, account) in update.accounts.ok_or(why)? {
            if account.health == Health::Down {
                down.all.insert(name.clone());
                down.unmarked
                    .extend((account.marked != Marked::Node).then_some(name));
            }
        }
        let mut failed_marks = update.failed_marks.into_iter();
        down.failed_mark = failed_marks.find(|failed| down.unmarked.contains(&failed.node));
        down.refused_pod = update.refused_pods.into_iter().next();
        Ok(down)
    }
}
