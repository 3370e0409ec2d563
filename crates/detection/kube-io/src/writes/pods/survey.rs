//! Reads what a node's failure costs. The pod controller reads only what its next patch needs, and nothing while it
//! may not write, so these reads are apart from its passes.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use swimlet_judge::{NodeRef, OrderBasis, PodOrder};
use swimlet_kube_logic::{Cost, Pod, Situation};
use swimlet_protocol::NodeName;

use super::calls;
use super::services::Reads;
use crate::connection::fault::Fault;
use crate::writes::context::MarkContext;

/// A pod that its kubelet ended this shortly before the failure went with the node's shutdown.
const SHUTDOWN_TAKES_S: i64 = 600;

/// The failure whose cost is to be read.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The node that has failed.
    pub node: NodeRef,
    /// When it did.
    pub began: Timestamp,
    /// Whether it was cordoned or being removed by then.
    pub was_draining: bool,
}

pub(crate) struct Survey {
    context: Arc<MarkContext>,
    reads: Reads,
}

impl Survey {
    pub(crate) fn new(context: &Arc<MarkContext>) -> Self {
        Self {
            context: Arc::clone(context),
            reads: Reads::new(Arc::clone(context)),
        }
    }

    /// Without the permission to read their Services, pods wait as unread, as they do for the controller.
    pub(crate) async fn read(
        &self,
        failure: &Failure,
        failed: &BTreeSet<NodeName>,
    ) -> Result<Cost, Fault> {
        let (context, node, was_draining) = (&self.context, &failure.node, failure.was_draining);
        let (pods, _) = calls::list_with(&context.client, node, "", 0, &context.selectors).await?;
        let shutdown_from = failure.began.as_second() - SHUTDOWN_TAKES_S;
        let counts =
            |pod: &Pod| pod.source.was_serving || pod.source.ended_at >= Some(shutdown_from);
        let pods = pods
            .into_iter()
            .filter(|pod| counts(pod) && !pod.facts.traits.is_agent);
        let (pods, fault) = self.reads.add_contexts(pods.collect()).await;
        if let Some(fault) = fault.filter(Fault::is_passing) {
            return Err(fault);
        }
        let marked = context.pods.lock().marked_replicas(node).cloned().collect();
        let situation = Situation {
            node: &node.name,
            order: PodOrder::MarkReplicas,
            basis: &OrderBasis {
                was_draining,
                ..OrderBasis::default()
            },
            suspects: failed,
        };
        Ok(Cost::of(situation, &pods, &marked))
    }
}
