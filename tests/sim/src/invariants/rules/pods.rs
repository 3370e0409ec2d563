//! Checks the pod marker against the ground truth and the exemptions of `swimlet-checker`.

use std::time::Duration;

use swimlet_checker::{Checker, Cluster, Held};
use swimlet_protocol::Moment;

use crate::invariants::{Facts, Name, Reporter};
use crate::record::NodeId;

/// The longest time in which no pod at all is marked while some are due: a back-off of 45 s, and a
/// pass of slow calls. In a mass failure, a node's pods also wait for those of the others.
const PROGRESS_WITHIN: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Pods {
    patches_checked: usize,
    nodes: Vec<History>,
}

#[derive(Clone, Copy, Default)]
struct History {
    /// Whether a mark would have been wrong at the previous observation.
    was_live: bool,
    /// Since when its pods have been due, and no pod of any node was marked.
    due_since: Option<Moment>,
}

impl Pods {
    /// Checks the interval that `checker` has just observed.
    pub(super) fn observe(
        &mut self,
        facts: &dyn Facts,
        checker: &Checker,
        cluster: &Cluster,
        found: &mut Reporter<'_>,
    ) {
        let now = facts.now();
        let patches = &facts.pod_patches()[self.patches_checked..];
        self.patches_checked += patches.len();
        self.nodes.resize(cluster.nodes.len(), History::default());
        for (_, node) in patches {
            let index = node.0 as usize;
            if self.nodes[index].was_live && checker.would_be_wrong(index) {
                let text = format!(
                    "a pod of node {index} was marked, although its kubelet could renew a Lease"
                );
                found.add(Name::NotWrong, text);
            }
        }
        for (index, (node, history)) in cluster.nodes.iter().zip(&mut self.nodes).enumerate() {
            history.was_live = checker.would_be_wrong(index);
            let is_exempt = cluster.paused || node.on_hold || !cluster.can_write;
            let is_due = node.can_renew == Held::Never
                && !is_exempt
                && facts.has_pending_pods(NodeId(index as u32));
            if !is_due || !patches.is_empty() {
                history.due_since = None;
            } else if now.since(*history.due_since.get_or_insert(now)) > PROGRESS_WITHIN {
                history.due_since = None;
                let text = format!(
                    "node {index} is marked and has Ready pods, and no pod was marked for {PROGRESS_WITHIN:?}"
                );
                found.add(Name::NotLater, text);
            }
        }
    }
}
