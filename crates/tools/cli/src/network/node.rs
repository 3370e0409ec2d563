//! The pod network of one node, for `explain`.

use serde::Serialize;
use swimlet_api::v1::network::Finding;

use super::LISTED_MAX;
use crate::aggregators::Discovery;
use crate::cluster::Cluster;
use crate::text::{Page, Tone};

/// What the leader knows about one node's pod network.
#[derive(Debug, Serialize)]
pub(crate) struct NodeNetwork {
    /// The findings that name the node, and those about the whole cluster.
    findings: Vec<Finding>,
    /// Whether its probe pod is overdue with its report.
    silent: bool,
    /// Whether its probe pod reports through the agent.
    relayed: bool,
}

impl NodeNetwork {
    /// Returns `None` if monitoring is off, or after adding an error to `discovery`.
    pub(crate) async fn gather(
        cluster: &Cluster,
        discovery: &mut Discovery,
        node: &str,
    ) -> Option<Self> {
        let mut pods = match super::pod_network(cluster, discovery).await? {
            Ok(pods) => pods,
            Err(why) => {
                discovery.errors.push(format!("pod network: {why}"));
                return None;
            }
        };
        let is_in = |nodes: &[String]| nodes.iter().any(|name| name == node);
        pods.findings
            .retain(|finding| finding.nodes.is_empty() || is_in(&finding.nodes));
        Some(Self {
            findings: pods.findings,
            silent: is_in(&pods.silent),
            relayed: is_in(&pods.relayed),
        })
    }

    pub(crate) const fn needs_attention(&self) -> bool {
        !self.findings.is_empty() || self.silent || self.relayed
    }

    pub(crate) fn show(&self, page: &mut Page) {
        page.heading("Pod network (advisory: it never changes the verdict)");
        for finding in self.findings.iter().take(LISTED_MAX) {
            page.row("Finding", &super::describe(finding), Tone::Bad);
        }
        if self.findings.is_empty() {
            page.row("Findings", "none about this node", Tone::Plain);
        }
        if self.silent {
            page.row("Probe pod", "does not report", Tone::Warning);
        } else if self.relayed {
            let text = "cannot reach the leader directly, and reports through the agent";
            page.row("Probe pod", text, Tone::Warning);
        }
    }
}
