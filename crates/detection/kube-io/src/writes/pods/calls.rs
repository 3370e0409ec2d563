//! The API calls of the pod controller, and of an operator who marks pods.

use http::uri::InvalidUri;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{ListParams, Patch, PatchParams, VersionMatch};
use kube::core::Request;
use kube::{Client, Resource};
use serde_json::json;
use swimlet_judge::{LeaseRead, NodeRef};
use swimlet_kube_logic::{AlsoRead, CALL_TIMEOUT, LiveNode, Pod, PodChange, Readiness};
use swimlet_policy::{NodeFence, NodeFenceStatus, Phase};

use crate::FIELD_MANAGER;
use crate::connection::fault::{self, Fault};
use crate::connection::requests::{self, List};
use crate::objects::lease::{self, NODE_LEASE_NAMESPACE};
use crate::objects::node::NodeView;
use crate::objects::pod::PodView;
use crate::objects::pod_selectors::PodSelectors;
use crate::writes::context::MarkContext;

/// A fence that began to act this recently may belong to the same failure. A sign of life aborts it,
/// but cannot recall its command. The margin beyond the failure's 40 s is for the fencer's clock.
const FENCE_COUNTS_FOR: SignedDuration = SignedDuration::from_mins(5);

/// Lists a node's pods, and returns them with the list's resourceVersion.
///
/// It is one unpaged list from the watch cache. For a consistent or paged list, Kubernetes 1.30 and servers with an
/// older etcd read every pod of the cluster. A stale list is safe, because each patch has a precondition and the
/// pods are listed again. Finished pods are excluded, because they can be many and are never Ready.
pub(crate) async fn list(
    client: &Client,
    node: &NodeRef,
    not_older_than: u64,
    selectors: &PodSelectors,
) -> Result<(Vec<Pod>, u64), Fault> {
    let unfinished = ",status.phase!=Succeeded,status.phase!=Failed";
    list_with(client, node, unfinished, not_older_than, selectors).await
}

/// Like [`list`], with any further terms of the field selector.
pub(super) async fn list_with(
    client: &Client,
    node: &NodeRef,
    terms: &str,
    not_older_than: u64,
    selectors: &PodSelectors,
) -> Result<(Vec<Pod>, u64), Fault> {
    let name = node.name.as_str();
    let fields = format!("spec.nodeName={name}{terms}");
    let params = ListParams::default().fields(&fields);
    let params = (params.at(&not_older_than.to_string())).matching(VersionMatch::NotOlderThan);
    let list: List<PodView> =
        requests::send(client, Request::new("/api/v1/pods").list(&params)).await?;
    let pods = list.items.into_iter().filter(|pod| pod.node_name() == name);
    let pods = pods.map(|pod| pod.into_pod(selectors)).collect();
    Ok((
        pods,
        list.metadata
            .resource_version
            .parse()
            .unwrap_or(not_older_than),
    ))
}

/// Reads a pod live.
pub(crate) async fn get(
    client: &Client,
    namespace: &str,
    name: &str,
) -> Result<Option<PodView>, Fault> {
    requests::get(client, &pods_path(namespace), name).await
}

/// Reads a Node live.
pub(super) async fn get_node(client: &Client, node: &NodeRef) -> Result<Option<NodeView>, Fault> {
    requests::get(client, "/api/v1/nodes", node.name.as_str()).await
}

/// Makes the live reads that precede a patch.
pub(crate) async fn check(
    context: &MarkContext,
    node: &NodeRef,
    also: AlsoRead,
) -> Result<Option<Box<LiveNode>>, Fault> {
    let (client, name) = (&context.client, node.name.as_str());
    let lease = async {
        let path = Lease::url_path(&(), Some(NODE_LEASE_NAMESPACE));
        match also {
            AlsoRead::Lease => requests::get::<Lease>(client, &path, name).await,
            _ => Ok(None),
        }
    };
    let fence = async {
        let path = NodeFence::url_path(&(), None);
        match also {
            AlsoRead::Fence => requests::get::<NodeFence>(client, &path, name).await,
            _ => Ok(None),
        }
    };
    let (view, lease, fence) = tokio::try_join!(get_node(client, node), lease, fence)?;
    let Some(view) = view else {
        return Ok(None);
    };
    let seen = view.seen(&context.cluster);
    let fence = fence.and_then(|fence| fence.status);
    Ok(Some(Box::new(LiveNode {
        seen: seen.map_err(|error| Fault::Unusable(error.to_string()))?,
        mode: (context.store).mode_of(context.store.resolve(view.labels()).as_ref()),
        boot_id: view.boot_id().into(),
        lease: lease.map_or(LeaseRead::None, |lease| lease::renewed(&lease, None)),
        is_fenced: view.is_out_of_service() || fence.is_some_and(|fence| has_acted(&fence)),
    })))
}

/// Returns whether the fence has issued a command or accepted a proof. It stores that before it acts.
fn has_acted(fence: &NodeFenceStatus) -> bool {
    use Phase::{Aborted, Admitted, Completed, Pending};
    let mut times = fence.start_times.iter().chain(&fence.power_off_time);
    !matches!(fence.phase, Pending | Admitted | Completed | Aborted)
        || times.any(|time| Timestamp::now().duration_since(time.0) < FENCE_COUNTS_FOR)
}

/// Patches a pod's Ready condition, unless `cancelled` ends first. Returns the pod's new resourceVersion. If the
/// response leaves a doubt, a read of the pod decides.
///
/// The condition is merged by `type`, so its reason and message are kept, as by the node lifecycle controller.
pub(super) async fn patch(
    client: &Client,
    pod: &Pod,
    change: PodChange,
    cancelled: impl Future<Output = ()>,
) -> Result<u64, Fault> {
    let (name, source) = (&pod.name, &pod.source);
    if source.uid.is_empty() || source.version.is_empty() {
        // The patch would have no precondition.
        return Err(Fault::Unusable(format!(
            "the pod {name} has no UID or resourceVersion"
        )));
    }
    let (status, since) = match change {
        PodChange::Mark(_) => ("False", json!(Time(Timestamp::now()))),
        PodChange::Restore => ("True", json!(source.ready_since)),
    };
    let patch = Patch::Strategic(json!({
        "metadata": {"uid": source.uid, "resourceVersion": source.version},
        "status": {"conditions": [{"type": "Ready", "status": status, "lastTransitionTime": since}]},
    }));
    let mut request = Request::new(pods_path(&name.namespace))
        .patch_subresource(
            "status",
            &name.name,
            &PatchParams::apply(FIELD_MANAGER),
            &patch,
        )
        .map_err(|error| Fault::Unusable(error.to_string()))?;
    // kube has no parameter for the server's timeout.
    let uri = format!("{}&timeout={}s", request.uri(), change.timeout().as_secs());
    *request.uri_mut() = uri
        .parse()
        .map_err(|error: InvalidUri| Fault::Unusable(error.to_string()))?;
    let response = tokio::select! {
        biased;
        response = fault::timed(change.timeout(), client.request::<PodView>(request)) => response,
        () = cancelled => Err(Fault::Timeout(CALL_TIMEOUT)),
    };
    let stored = match response {
        Err(fault) if fault.leaves_doubt() => {
            let is_stored = |pod: &PodView| match change {
                PodChange::Mark(_) => matches!(pod.readiness(), Readiness::Marked { .. }),
                PodChange::Restore => pod.readiness().is_ready(),
            };
            let read = get(client, &name.namespace, &name.name)
                .await
                .ok()
                .flatten();
            read.filter(|pod| pod.uid() == source.uid && is_stored(pod))
                .ok_or(fault)?
        }
        response => response?,
    };
    Ok(stored.resource_version().parse().unwrap_or(0))
}

fn pods_path(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/pods")
}
