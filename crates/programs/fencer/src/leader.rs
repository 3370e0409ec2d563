//! Queries the leading aggregator for its view of a node.
//!
//! A kubelet can write swimlet's reason into its own Ready condition, so the Node alone proves
//! nothing. The fencer queries only the holder of the aggregators' Lease, even if another aggregator
//! claims to lead. It connects to that pod directly, because permission to use the API server's pod
//! proxy would open every port of every node.

pub(crate) mod delays;
mod diagnosis;
mod planned_nodes;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use http::{Request, request};
use http_body_util::Full;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::ListParams;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt};
use serde::de::DeserializeOwned;
use swimlet_api::v1;
use swimlet_fence::{Host, Leader as LeaderView, Verdict};
use swimlet_judge::{Breaker, Rule};
use swimlet_kube_io::{Fault, timed};
use swimlet_policy::NodeLivenessPolicy;
use tokio::net::TcpStream;
use tokio::time::Instant;

use self::diagnosis::Diagnosis;
pub(crate) use self::planned_nodes::PlannedNodes;
use crate::{CALL_TIMEOUT, Context, lock};

const AGGREGATOR_SELECTOR: &str =
    "app.kubernetes.io/name=swimlet,app.kubernetes.io/component=aggregator";
/// Shorter than [`CALL_TIMEOUT`], because the leader may have run on the failed node. Another
/// aggregator then takes over within seconds, and an early retry reaches it sooner.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of one query about one Node.
pub(crate) struct LeaderResponse {
    /// The leader's verdict on the node, and whether a pause or a circuit breaker stops fences. If the
    /// leader did not answer, this is `None`, or reports only a pause.
    pub(crate) view: Option<LeaderView>,
    /// Whether the node's agent left gracefully just before the silence.
    pub(crate) agent_left: bool,
    /// For how long the leader had found the node unreachable without a break.
    pub(crate) unreachable_for: Option<Duration>,
    /// When the query ended.
    pub(crate) received_at: Instant,
    /// Why the leader gave no answer.
    pub(crate) error: Option<String>,
}

/// Returns the leader's current view of the Node, or why the leader did not answer. A pause is
/// reported even then, because it also stops a release that an operator has confirmed.
pub(crate) async fn query(
    context: &Context,
    node: &Node,
    policies: &[NodeLivenessPolicy],
) -> Result<LeaderResponse, Fault> {
    let leases = Api::<Lease>::namespaced(context.client.clone(), &context.config.namespace);
    let lease = timed(CALL_TIMEOUT, leases.get_opt(&context.config.lease_name)).await?;
    let paused = context.pause.update(lease.as_ref());
    let lease = lease.unwrap_or_default();
    let result =
        tokio::time::timeout(LEADER_TIMEOUT, fetch_view(context, &lease, node, policies)).await;
    let result = result.context("the leading aggregator did not answer");
    Ok(match result.flatten() {
        Ok((mut view, diagnosis)) => {
            view.paused |= paused;
            LeaderResponse {
                view: Some(view),
                agent_left: diagnosis.agent_left_just_before_silence(),
                unreachable_for: diagnosis.unreachable_for,
                received_at: Instant::now(),
                error: None,
            }
        }
        Err(error) => {
            let pause_only = LeaderView {
                verdict: Verdict::Undecided,
                host: Host::Unknown,
                last_answer: None,
                paused,
                circuit_breaker: false,
            };
            LeaderResponse {
                view: paused.then_some(pause_only),
                agent_left: false,
                unreachable_for: None,
                received_at: Instant::now(),
                error: Some(format!("{error:#}")),
            }
        }
    })
}

/// Fetches the view. Fails unless the aggregator confirms that it leads, reaches the API server, and
/// knows the Node by its UID. It also records whether the node is planned.
async fn fetch_view(
    context: &Context,
    lease: &Lease,
    node: &Node,
    policies: &[NodeLivenessPolicy],
) -> anyhow::Result<(LeaderView, Diagnosis)> {
    let LeaderEndpoint {
        name,
        address,
        token,
    } = LeaderEndpoint::of(context, lease).await?;
    let status: v1::Status = get(address, &token, "status").await?;
    let path = format!("nodes/{}", node.name_any());
    let report: v1::NodeReport = get(address, &token, &path).await?;
    ensure!(
        report.leads && report.told_by == name,
        "the aggregator {name} does not lead"
    );
    let is_current = status.edge.api_answers && status.edge.nodes_fresh;
    ensure!(is_current, "the leading aggregator has lost the API server");
    let diagnosis = Diagnosis::of(&report);
    let node_state = report
        .standing
        .filter(|entry| Some(&entry.uid) == node.metadata.uid.as_ref());
    let node_state = node_state.context("the leading aggregator does not know this Node")?;
    lock(&context.planned_nodes).update(&node_state.uid, report.planned);
    let has_limit_for_node = |policy: &&NodeLivenessPolicy| {
        policy.spec.max_marked.is_some() && policy.spec.node_selector.matches(node.labels())
    };
    let is_pool_limit_label = |label: &String| label == Breaker::PoolLimit.as_str();
    let pool_is_limited = match policies.iter().find(has_limit_for_node) {
        Some(pool) if status.brakes.iter().any(is_pool_limit_label) => {
            // If the verdicts cannot be read, as in a very large cluster, it may be this pool.
            let verdicts = get(address, &token, "verdicts").await.ok();
            verdicts.is_none_or(|verdicts| suppresses_mark_in(context, &verdicts, pool))
        }
        _ => false,
    };
    let blocks = |label: &String| LeaderView::breaker_blocks(label, pool_is_limited);
    let view = LeaderView {
        verdict: diagnosis.verdict(),
        host: diagnosis.host(status.shared_cause.is_some()),
        last_answer: node_state.heard_ms_ago.map(Duration::from_millis),
        paused: status.paused.is_some(),
        circuit_breaker: status.brakes.iter().any(blocks),
    };
    Ok((view, diagnosis))
}

/// Returns whether `maxMarked` keeps a node of the pool from being marked.
fn suppresses_mark_in(
    context: &Context,
    verdicts: &v1::Verdicts,
    pool: &NodeLivenessPolicy,
) -> bool {
    let suppressed = verdicts
        .nodes
        .iter()
        .filter(|node| node.rule == Rule::PoolLimit.as_str());
    let mut nodes =
        suppressed.filter_map(|verdict| context.nodes.get(&ObjectRef::new(&verdict.name)));
    nodes.any(|node| pool.spec.node_selector.matches(node.labels()))
}

/// The leading aggregator, and the fencer's token for it.
struct LeaderEndpoint {
    name: String,
    address: SocketAddr,
    token: String,
}

impl LeaderEndpoint {
    async fn of(context: &Context, lease: &Lease) -> anyhow::Result<Self> {
        let holder = lease
            .spec
            .as_ref()
            .and_then(|spec| spec.holder_identity.as_ref());
        let (name, _) = holder
            .and_then(|identity| identity.rsplit_once('_'))
            .context("no aggregator leads")?;
        let file = &context.config.token_file;
        let token = tokio::fs::read_to_string(file).await;
        let token = token.with_context(|| format!("cannot read {}", file.display()))?;
        Ok(Self {
            name: name.to_owned(),
            address: admin_address(context, name).await?,
            token: token.trim().to_owned(),
        })
    }
}

/// Finds the admin port of an aggregator. The manifests name an aggregator after its node.
async fn admin_address(context: &Context, name: &str) -> anyhow::Result<SocketAddr> {
    let pods = Api::<Pod>::namespaced(context.client.clone(), &context.config.namespace);
    let fields = format!("spec.nodeName={name},status.phase=Running");
    let pods = pods
        .list(
            &ListParams::default()
                .labels(AGGREGATOR_SELECTOR)
                .fields(&fields),
        )
        .await?;
    let address = pods.into_iter().find_map(|pod| {
        let containers = pod.spec?.containers.into_iter();
        let mut ports = containers.flat_map(|container| container.ports.unwrap_or_default());
        let port = ports.find(|port| port.name.as_deref() == Some("admin"))?;
        let ip = pod.status?.pod_ip?.parse().ok()?;
        Some(SocketAddr::new(ip, port.container_port.try_into().ok()?))
    });
    address.with_context(|| format!("no aggregator pod runs on the node {name}"))
}

async fn get<T: DeserializeOwned>(
    address: SocketAddr,
    token: &str,
    path: &str,
) -> anyhow::Result<T> {
    let request = Request::get(format!("/v1/{path}"));
    let body = send(address, token, request, Vec::new()).await?;
    Ok(serde_json::from_slice(&body)?)
}

async fn send(
    address: SocketAddr,
    token: &str,
    request: request::Builder,
    body: Vec<u8>,
) -> anyhow::Result<Bytes> {
    let request = request
        .header(http::header::HOST, address.to_string())
        .header(v1::TOKEN_HEADER, token)
        .body(Full::from(body))?;
    let stream = TcpStream::connect(address).await;
    let stream =
        stream.with_context(|| format!("cannot reach the leading aggregator at {address}"))?;
    let response = crate::http::exchange(stream, request)
        .await
        .map_err(|error| anyhow!(error))?;
    let code = response.status();
    ensure!(code.is_success(), "the leading aggregator answered {code}");
    Ok(response.into_body())
}
