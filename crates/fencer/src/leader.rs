//! Asks the leading aggregator about a node.
//!
//! A kubelet can write swimlet's reason into its own Ready condition, so the Node alone proves
//! nothing. Only the holder of the aggregators' Lease is asked, whatever others claim. The fencer
//! connects to its pod directly, because the pod proxy would open every port of every node.

pub(crate) mod delays;
mod diagnosis;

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
use swimlet_cluster::Fault;
use swimlet_cluster::connection::fault::timed;
use swimlet_fence::{Host, Leader, Verdict};
use swimlet_policy::NodeLivenessPolicy;
use swimlet_verdict::{Brake, Rule};
use tokio::net::TcpStream;
use tokio::time::Instant;

use self::diagnosis::Diagnosis;
use crate::{CALL_TIMEOUT, Context};

const AGGREGATORS: &str = "app.kubernetes.io/name=swimlet,app.kubernetes.io/component=aggregator";
/// Shorter than other calls: the leader may have died with the node, and its successor is near.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The leader's view of one Node.
pub(crate) struct Answer {
    pub(crate) leader: Option<Leader>,
    /// Whether the node's agent left gracefully just before the silence.
    pub(crate) agent_left: bool,
    /// For how long the leader had found the node unreachable without a break.
    pub(crate) unreachable_for: Option<Duration>,
    pub(crate) received: Instant,
    /// Why the leader gave no answer.
    pub(crate) error: Option<String>,
}

/// Returns the leader's current view of this Node object, and why it gave none. A pause is reported
/// even then, because it also stops a release that an operator has confirmed.
pub(crate) async fn ask(
    context: &Context,
    node: &Node,
    policies: &[NodeLivenessPolicy],
) -> Result<Answer, Fault> {
    let leases = Api::<Lease>::namespaced(context.client.clone(), &context.config.namespace);
    let lease = timed(CALL_TIMEOUT, leases.get_opt(&context.config.lease_name)).await?;
    let paused = context.pause.update(lease.as_ref());
    let lease = lease.unwrap_or_default();
    let answer = tokio::time::timeout(TIMEOUT, query(context, &lease, node, policies)).await;
    let answer = answer.context("the leading aggregator did not answer");
    Ok(match answer.flatten() {
        Ok((mut leader, diagnosis)) => {
            leader.paused |= paused;
            Answer {
                leader: Some(leader),
                agent_left: diagnosis.agent_left_just_before_silence(),
                unreachable_for: diagnosis.unreachable_for,
                received: Instant::now(),
                error: None,
            }
        }
        Err(error) => {
            let only_paused = Leader {
                verdict: Verdict::Undecided,
                host: Host::Unknown,
                last_answer: None,
                paused,
                circuit_breaker: false,
            };
            Answer {
                leader: paused.then_some(only_paused),
                agent_left: false,
                unreachable_for: None,
                received: Instant::now(),
                error: Some(format!("{error:#}")),
            }
        }
    })
}

async fn query(
    context: &Context,
    lease: &Lease,
    node: &Node,
    policies: &[NodeLivenessPolicy],
) -> anyhow::Result<(Leader, Diagnosis)> {
    let Endpoint {
        name,
        address,
        token,
    } = Endpoint::of(context, lease).await?;
    let status: v1::Status = get(address, &token, "status").await?;
    let path = format!("nodes/{}", node.name_any());
    let report: v1::NodeReport = get(address, &token, &path).await?;
    ensure!(
        report.leads && report.told_by == name,
        "the aggregator {name} does not lead"
    );
    let current = status.edge.api_answers && status.edge.nodes_fresh;
    ensure!(current, "the leading aggregator has lost the API server");
    let diagnosis = Diagnosis::of(&report);
    let standing = report
        .standing
        .filter(|it| Some(&it.uid) == node.metadata.uid.as_ref());
    let standing = standing.context("the leading aggregator does not know this Node")?;
    let limits = |it: &&NodeLivenessPolicy| {
        it.spec.max_marked.is_some() && it.spec.node_selector.matches(node.labels())
    };
    let is_pool_limit = |label: &String| label == Brake::Share.as_str();
    let pool_is_limited = match policies.iter().find(limits) {
        Some(pool) if status.brakes.iter().any(is_pool_limit) => {
            // If the verdicts cannot be read, as in a very large cluster, it may be this pool.
            let verdicts = get(address, &token, "verdicts").await.ok();
            verdicts.is_none_or(|it| suppresses_mark_in(context, &it, pool))
        }
        _ => false,
    };
    let blocks = |label: &String| Leader::breaker_blocks(label, pool_is_limited);
    let leader = Leader {
        verdict: diagnosis.verdict(),
        host: diagnosis.host(status.shared_cause.is_some()),
        last_answer: standing.heard_ms_ago.map(Duration::from_millis),
        paused: status.paused.is_some(),
        circuit_breaker: status.brakes.iter().any(blocks),
    };
    Ok((leader, diagnosis))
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
    let mut nodes = suppressed.filter_map(|it| context.nodes.get(&ObjectRef::new(&it.name)));
    nodes.any(|it| pool.spec.node_selector.matches(it.labels()))
}

/// The leading aggregator, and the fencer's token for it.
struct Endpoint {
    name: String,
    address: SocketAddr,
    token: String,
}

impl Endpoint {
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
            address: address(context, name).await?,
            token: token.trim().to_owned(),
        })
    }
}

/// Finds the admin port of an aggregator. The manifests name an aggregator after its node.
async fn address(context: &Context, name: &str) -> anyhow::Result<SocketAddr> {
    let pods = Api::<Pod>::namespaced(context.client.clone(), &context.config.namespace);
    let fields = format!("spec.nodeName={name},status.phase=Running");
    let pods = pods
        .list(&ListParams::default().labels(AGGREGATORS).fields(&fields))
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
