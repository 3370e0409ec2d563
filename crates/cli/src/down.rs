//! Which nodes count as down. The status page has the same rule in `cluster.js`.

use std::collections::BTreeSet;

use swimlet_api::v1::live::{Cell, Live};
use swimlet_verdict::Verdict;

/// Whether a node is down, marked or not. Where swimlet cannot check a node, its Ready condition
/// decides: `is_unknown` says that it is Unknown.
pub(super) fn is_down(verdict: &str, is_unknown: bool) -> bool {
    let marked = Verdict::WRITTEN.iter().any(|down| down.as_str() == verdict);
    marked || verdict == Verdict::Withheld.as_str() || (is_unknown && is_unchecked(verdict))
}

/// Whether the verdict says nothing about the node's health.
pub(super) fn is_unchecked(verdict: &str) -> bool {
    verdict == Verdict::Unmonitored.as_str() || verdict == Verdict::Unverifiable.as_str()
}

/// The names of the nodes that swimlet cannot check and whose Ready condition is Unknown.
pub(super) fn unchecked_and_unknown(live: Live) -> BTreeSet<String> {
    let word = |index: usize| live.words.get(index).map_or("", String::as_str);
    let down = |Cell(name, _, verdict, _, ready, ..)| {
        (is_unchecked(word(verdict)) && word(ready) == "Unknown").then_some(name)
    };
    live.nodes.into_iter().filter_map(down).collect()
}
