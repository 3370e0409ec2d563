//! Which failures [`crate::Exemption::SharedCause`] excuses.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::truth::{Cluster, Held, Kubelet, Node, NodeRequests};

/// Kubernetes' grace period with Leases off.
const EXCUSED_FOR: Duration = Duration::from_secs(600);

/// Whether many nodes lack proof of life together.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedCause {
    /// See [`crate::Checker::set_in_tree_grace`].
    pub(crate) in_tree_grace: Duration,
    is_present: bool,
    have_most_failed: bool,
    /// Since when each node has been part of it, by index. It stays so until Kubernetes would have marked it.
    members: BTreeMap<usize, Duration>,
}

impl SharedCause {
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        cluster: &Cluster,
        routes: impl Iterator<Item = NodeRequests>,
    ) {
        self.members
            .retain(|index, _| !cluster.nodes[*index].has_proof());
        let (mut kubelets, mut failed, mut sharing) = (0, 0, Vec::new());
        for (index, (node, through_node)) in cluster.nodes.iter().zip(routes).enumerate() {
            // A node without an agent pod never has proof of life, so it counts only while its kubelet fails.
            if !node.exists || !(node.has_agent_pod || node.can_renew == Held::Never) {
                continue;
            }
            kubelets += 1;
            failed += usize::from(!node.has_proof());
            let is_recent = |since: &Duration| now.saturating_sub(*since) < self.in_tree_grace;
            let remains =
                node.answers != Held::Never && self.members.get(&index).is_some_and(is_recent);
            if remains || node.may_share_a_cause(through_node) {
                sharing.push(index);
            }
        }
        self.is_present = sharing.len() >= 3 && sharing.len() * 10 > kubelets;
        self.have_most_failed = failed * 2 > kubelets;
        if self.is_present {
            for index in sharing {
                self.members.entry(index).or_insert(now);
            }
        }
    }

    /// Whether a failure that has `lasted` this long may stay unmarked, because the node's pods may serve.
    pub(crate) fn excuses(
        &self,
        node: &Node,
        through_node: NodeRequests,
        kubelet: Kubelet,
        lasted: Duration,
    ) -> bool {
        let may_serve = match kubelet {
            Kubelet::Runs | Kubelet::DownWithoutApi => true,
            Kubelet::Down => self.have_most_failed,
            // A silent host shares a cause only if it cannot be asked, and then looks like a firewall.
            Kubelet::DownWithAgent => node.answers == Held::Never,
        };
        let has_expired =
            lasted >= EXCUSED_FOR && (node.can_be_asked || through_node.silence_counts);
        self.is_present && node.may_share_a_cause(through_node) && may_serve && !has_expired
    }
}
