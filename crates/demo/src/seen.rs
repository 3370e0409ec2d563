//! What an operator has seen of an incident so far.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_api::v1;
use swimlet_verdict::Verdict;

use super::observer::Picture;

/// The state of things at the last look, and what has been written so far.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) picture: Picture,
    /// Who led last.
    pub(super) leader: String,
    /// Where the leader holds every node; as it was while there is none.
    pub(super) judged: v1::Verdicts,
    pub(super) written: BTreeMap<String, Written>,
    /// Lines of the leader's `/metrics`, as they were last read.
    pub(super) metrics: Vec<String>,
}

/// `Ready=Unknown` on a Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) reason: String,
    /// After the last blow.
    pub(super) after: Duration,
    pub(super) times: u32,
}

impl Seen {
    /// Whether the leader holds the node to be that.
    pub(super) fn is(&self, node: &str, verdict: Verdict) -> bool {
        let standing = self.judged.nodes.iter().find(|it| it.name == node);
        standing.is_some_and(|standing| standing.verdict == verdict.as_str())
    }

    /// Whether the API server has the node Ready, and a pod of it.
    pub(super) fn serves(&self, node: &str) -> bool {
        self.picture.status(node) == "True" && self.picture.serving.contains(node)
    }

    /// Whether the node is marked, and its pods are out of their Services.
    pub(super) fn is_out(&self, node: &str) -> bool {
        self.picture.status(node) == "Unknown" && !self.picture.serving.contains(node)
    }
}
