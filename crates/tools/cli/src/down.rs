//! Which nodes count as down. The status page has the same rule in `cluster.js`.

use std::collections::BTreeSet;

use swimlet_api::v1::Standing;
use swimlet_api::v1::live::{Cell, FailedMark, Update};
use swimlet_verdict::Verdict;
use swimlet_verdict::constants::HEARD_WITHIN;

/// Whether a node is down by its verdict, marked or not, or because its Ready condition is Unknown.
/// Kubernetes treats such a node as down whatever its peers see.
pub(super) fn is_down(verdict: &str, is_unknown: bool) -> bool {
    let marked = Verdict::WRITTEN.iter().any(|down| down.as_str() == verdict);
    marked || verdict == Verdict::Withheld.as_str() || is_unknown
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

/// The nodes that are down, by one aggregator's view at one moment.
#[derive(Debug, Default)]
pub(super) struct Down {
    /// The nodes for which [`is_down`] is true, and the hosts that witnesses find silent.
    pub(super) all: BTreeSet<String>,
    /// Those of them that are not `Ready=Unknown`.
    pub(super) unmarked: BTreeSet<String>,
    /// The latest failure to mark one of those.
    pub(super) failed_mark: Option<FailedMark>,
}

impl From<Update> for Down {
    fn from(update: Update) -> Self {
        let live = update.live;
        let text_at = |index: usize| live.words.get(index).map_or("", String::as_str);
        let silent = BTreeSet::from_iter(update.silent);
        let mut down = Self::default();
        for Cell(name, _, verdict, _, ready, ..) in &live.nodes {
            let is_unknown = text_at(*ready) == "Unknown";
            if is_down(text_at(*verdict), is_unknown) || silent.contains(name) {
                down.all.insert(name.clone());
                down.unmarked.extend((!is_unknown).then(|| name.clone()));
            }
        }
        let mut failed_marks = update.failed_marks.into_iter();
        down.failed_mark = failed_marks.find(|failed| down.unmarked.contains(&failed.node));
        down
    }
}
