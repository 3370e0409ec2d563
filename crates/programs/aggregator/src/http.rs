//! The `/v1` API. A caller needs the permission `get` on `aggregators.swimlet.dev`. Its one write,
//! which ends a node mark delay, needs the fencer's `update` on `nodefences/status`.
//!
//! No source address is trusted, not even loopback: an aggregator shares the host network with
//! every other `hostNetwork` pod (docs/adr/0019).

mod delays;
mod startup;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use axum::extract::{FromRequestParts, Path, Query, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use swimlet_judge::{ApiHealth, Profile, WatchHealth};
use swimlet_kube_io::{
    Access, KubeClientHandle, LivenessSource, Mode, PoolSummary, RegimeReport, SourceReport,
    endpoint_permissions, missing_access, workload_permissions,
};
use swimlet_process::catalogue;
use swimlet_protocol::{Identity, NodeName, lock};
use swimlet_transport::Transport;
use tokio::sync::{mpsc, watch};

pub(super) use self::startup::LateRoutes;
use super::auth::{Authorizer, Refusal};
use super::connections::SharedLedger;
use super::incidents::Recorder;
use super::live::{LiveCache, LiveError};
use super::network::Networks;
use super::query::{self, JudgeQuery};
use super::request_view;
use super::units::NAMES_MAX;
use super::{Aggregator, view};
use swimlet_api::v1;
use swimlet_api::v1::live::{FailedMark, Head};
use swimlet_api::v1::load::Load;
use swimlet_member::Handle;

/// The state that the handlers share.
#[derive(Clone)]
pub(crate) struct Sources {
    pub(crate) identity: Identity,
    pub(crate) profile: Profile,
    pub(crate) member: Handle,
    pub(crate) transport: Transport,
    pub(crate) kube: KubeClientHandle,
    pub(crate) queries: mpsc::Sender<JudgeQuery>,
    /// The stage of a CA rotation in progress.
    pub(crate) ca_rotation: watch::Receiver<Option<String>>,
    /// Every setting with its value and its source.
    pub(crate) settings: Value,
    pub(crate) live_cache: Arc<LiveCache>,
    pub(crate) networks: Networks,
    pub(crate) recorder: Arc<Mutex<Recorder>>,
    /// `None` while the connection cleaners are off.
    pub(crate) ledger: Option<SharedLedger>,
}

impl Sources {
    /// The sources of `aggregator`, with no settings to show and no CA rotation.
    pub(crate) fn new(
        aggregator: &Aggregator,
        identity: Identity,
        profile: Profile,
        networks: Networks,
    ) -> Self {
        Self {
            identity,
            profile,
            member: aggregator.member.clone(),
            transport: aggregator.transport.clone(),
            kube: aggregator.kube.clone(),
            queries: aggregator.queries.clone(),
            ca_rotation: watch::Sender::new(None).subscribe(),
            settings: Value::Object(serde_json::Map::new()),
            live_cache: Arc::new(LiveCache::new(aggregator.member.clock())),
            networks,
            recorder: Arc::clone(&aggregator.recorder),
            ledger: None,
        }
    }
}

/// The query string of `/v1/live`.
#[derive(Deserialize)]
struct LiveParams {
    /// The revision that the client already has.
    after: Option<String>,
}

/// All routes under `/v1`.
pub(super) fn router(sources: Sources, auth: Authorizer) -> Router {
    let reviewer = auth.client().clone();
    let writes = Router::new()
        .route("/v1/delays/{name}", post(delays::end))
        .with_state(sources.clone());
    let writes = with_auth(writes, auth.for_fencer());
    let routes = Router::new()
        .route("/v1/delays", get(delays::list))
        .route("/v1/status", get(status))
        .route("/v1/nodes/{name}", get(node))
        .route("/v1/verdicts", get(verdicts))
        .route("/v1/election", get(election))
        .route("/v1/load", get(load))
        .route("/v1/reverts", get(reverts))
        .route("/v1/history", get(history))
        .route("/v1/live", get(live))
        .route("/v1/network", get(network))
        .route("/v1/connections", get(connections))
        .route("/v1/endpoints", get(endpoints))
        .route("/v1/workloads", get(workloads))
        .layer(Extension(reviewer))
        .with_state(sources);
    // The last router answers unknown paths.
    writes.merge(with_auth(routes, auth))
}

/// A fuzzing hook: `/v1/nodes/NAME` with its authentication, answering only with the name.
#[cfg(feature = "test-hooks")]
pub fn authentication_only(client: kube::Client) -> Router {
    let named = async |NodeParam(name): NodeParam| name.to_string();
    let routes = Router::new().route("/v1/nodes/{name}", get(named));
    with_auth(routes, Authorizer::new(client, "swimlet-system".to_owned()))
}

fn with_auth(routes: Router, auth: Authorizer) -> Router {
    routes.layer(middleware::from_fn_with_state(Arc::new(auth), authorize))
}

/// Rejects unauthorized requests, and adds the version header to every response.
async fn authorize(State(auth): State<Arc<Authorizer>>, request: Request, next: Next) -> Response {
    let token = request.headers().get(v1::TOKEN_HEADER);
    let token = token.and_then(|value| value.to_str().ok());
    let authorized = auth.check(token).await;
    let outcome = authorized.as_ref().err().map_or("granted", Refusal::as_str);
    metrics::counter!(catalogue::V1_REQUESTS, "outcome" => outcome).increment(1);
    let mut response = match authorized {
        Ok(()) => next.run(request).await,
        Err(refusal) => {
            let code = match refusal {
                Refusal::NoToken | Refusal::Unauthenticated(_) => StatusCode::UNAUTHORIZED,
                Refusal::Forbidden { .. } | Refusal::NotAFencer { .. } => StatusCode::FORBIDDEN,
                Refusal::Busy => StatusCode::TOO_MANY_REQUESTS,
                Refusal::ReviewFailed(_) => StatusCode::SERVICE_UNAVAILABLE,
            };
            (code, format!("{refusal}\n")).into_response()
        }
    };
    let version = HeaderValue::from_static(env!("CARGO_PKG_VERSION"));
    response.headers_mut().insert(v1::VERSION_HEADER, version);
    response
}

async fn status(State(sources): State<Sources>) -> Response {
    let (summary, members) = tokio::join!(
        query::send(&sources.queries, JudgeQuery::Summary),
        sources.member.view()
    );
    let Some(summary) = summary else {
        return stopped();
    };
    let paths = sources.member.paths().await;
    let certificate = sources.transport.certificate_validity();
    let expires = certificate.until.duration_since(UNIX_EPOCH);
    let head = head(&sources);
    let pools = sources.kube.pools();
    let enforced = pools
        .iter()
        .find(|pool| pool.mode == Mode::Enforce && pool.selected > 0);
    let mode = enforced.map_or(sources.kube.default_mode(), |pool| pool.mode);
    Json(v1::Status {
        version: head.version,
        name: head.name,
        cluster: head.cluster,
        leads: head.leads,
        holder: head.holder,
        mode: head.mode,
        profile: head.profile,
        policies: pools.iter().map(policy).collect(),
        paused: head.paused,
        holds: head.holds,
        edge: head.edge,
        mesh: mesh(&members, &summary, &paths, &sources.transport),
        writes: head.writes,
        nodes: summary.nodes,
        zones: summary.zones,
        brakes: summary.brakes,
        shared_cause: summary.shared_cause,
        proof: summary.proof,
        silences: summary.silences,
        regime: v1::RegimeStatus {
            liveness_source: liveness_source(sources.kube.liveness_source()),
            ..regime(&sources.kube.regime().borrow())
        },
        heartbeat_requests: v1::HeartbeatRequests {
            enabled: request_view::are_enabled(mode, &sources.settings),
            ..summary.requests
        },
        certificate_expires: expires.unwrap_or_default().as_secs(),
        certificate_lifetime_s: certificate.lifetime().as_secs(),
        ca_rotation: sources.ca_rotation.borrow().clone(),
        settings: sources.settings,
    })
    .into_response()
}

async fn history(State(sources): State<Sources>) -> Response {
    let history = lock(&sources.recorder).history(sources.member.clock().now());
    let unavailable = (StatusCode::SERVICE_UNAVAILABLE, "it is not recording\n");
    history.map(Json).ok_or(unavailable).into_response()
}

fn policy(pool: &PoolSummary) -> v1::Policy {
    v1::Policy {
        name: pool.name.clone(),
        mode: pool.mode.to_string(),
        node_mark_delay_s: pool.node_mark_delay.map(|delay| delay.as_secs()),
        nodes: pool.selected,
        overlapping: pool.overlapping,
    }
}

fn liveness_source(report: SourceReport) -> v1::backstop::LivenessSource {
    let name = |source| match source {
        LivenessSource::Kubelet => "kubelet".to_owned(),
        LivenessSource::External => "external".to_owned(),
    };
    v1::backstop::LivenessSource {
        declared_external: report.is_declared_external,
        gauge: report.gauge.map(name),
        gauge_error: report.gauge_error,
    }
}

pub(crate) fn regime(report: &RegimeReport) -> v1::RegimeStatus {
    let hazard = report.unsafe_leases.as_ref();
    let next = serde_json::to_value(report.next).unwrap_or_default();
    let renewing = report
        .looked_at
        .saturating_sub(report.kubelets_with_leases_off());
    v1::RegimeStatus {
        renewing_kubelets: u64::try_from(renewing).unwrap_or(u64::MAX),
        regime: report.regime.map(|regime| regime.as_str().to_owned()),
        because: report.because.clone(),
        leases_per_s: report.writes.leases_per_s,
        leases_standard_per_s: report.writes.leases_standard_per_s,
        pause_s: report.rule.longest_pause_s,
        grace_s: report.rule.grace_s,
        holds: report.rule.holds,
        eager_kubelets: u64::try_from(report.status_reports.eager_kubelets).unwrap_or(u64::MAX),
        unsafe_flaps: hazard.map(|found| u64::try_from(found.flaps).unwrap_or(u64::MAX)),
        mend: hazard
            .map(|found| found.mend.iter().map(|step| (*step).to_owned()).collect())
            .unwrap_or_default(),
        next: next.as_str().unwrap_or_default().to_owned(),
        liveness_source: v1::backstop::LivenessSource::default(),
    }
}

fn mesh(
    members: &[v1::Member],
    summary: &view::Summary,
    paths: &BTreeSet<SocketAddr>,
    transport: &Transport,
) -> v1::Mesh {
    let count = |role: &str| {
        let mut states: BTreeMap<String, u32> = BTreeMap::new();
        for member in members.iter().filter(|member| member.role == role) {
            *states.entry(member.state.clone()).or_default() += 1;
        }
        states
    };
    let is_present = |member: &&v1::Member| matches!(member.state.as_str(), "alive" | "suspect");
    let without_node = members
        .iter()
        .filter(is_present)
        .filter(|member| member.role == "agent" && !summary.names.contains(&member.name));
    let ports = summary.kubelets.iter().flat_map(|(_, ports)| ports);
    v1::Mesh {
        agents: count("agent"),
        aggregators: count("aggregator"),
        without_node: without_node
            .take(NAMES_MAX)
            .map(|member| member.name.clone())
            .collect(),
        paths: paths.len() as u64,
        ports: ports.count() as u64,
        kubelets: view::kubelets(summary, paths),
        receive_buffer_bytes: transport.receive_buffer() as u64,
    }
}

/// Extracts and validates the node name in the path.
struct NodeParam(NodeName);

impl<S: Send + Sync> FromRequestParts<S> for NodeParam {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Response> {
        let Path(name) = Path::<String>::from_request_parts(parts, state)
            .await
            .map_err(IntoResponse::into_response)?;
        let refused = |error| (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response();
        name.parse::<NodeName>().map(Self).map_err(refused)
    }
}

async fn node(State(sources): State<Sources>, NodeParam(name): NodeParam) -> Response {
    let members = sources.member.view().await;
    let is_agent = |member: &v1::Member| member.role == "agent" && member.name == name.as_str();
    let member = members.into_iter().find(is_agent);
    let mode = sources.kube.mode(&name);
    let refused_pod = crate::refusals::on_node(&sources.kube, &name);
    let query = |reply| JudgeQuery::Node(name, reply);
    let Some(mut report) = query::send(&sources.queries, query).await else {
        return stopped();
    };
    report.member = member;
    report.refused_pod = refused_pod;
    report.told_by = sources.identity.name.to_string();
    report.leads = sources.kube.leadership().leads();
    report.mode = mode.to_string();
    for past in &mut report.past {
        past.by.clone_from(&report.told_by);
    }
    Json(report).into_response()
}

async fn verdicts(State(sources): State<Sources>) -> Response {
    json_or_stopped(query::send(&sources.queries, JudgeQuery::Verdicts).await)
}

async fn election(State(sources): State<Sources>) -> Response {
    let error = sources.kube.election_error();
    Json(v1::election::Election { error }).into_response()
}

/// Needs neither the judge nor the member, which may be too busy to answer.
async fn load(State(sources): State<Sources>) -> Json<Load> {
    /// One thread that exhausts a limit of 500m is late for 30% of the time. The alert
    /// `SwimletLeaderOverloaded` has the same threshold.
    const OVERLOADED_ABOVE: f64 = 0.25;
    let late_ratio = sources.member.delay().late_ratio();
    Json(Load {
        late_ratio,
        overloaded: late_ratio > OVERLOADED_ABOVE,
    })
}

async fn reverts(State(sources): State<Sources>) -> Response {
    json_or_stopped(query::send(&sources.queries, JudgeQuery::Reverts).await)
}

async fn network(State(sources): State<Sources>) -> Response {
    let name = sources.identity.name.to_string();
    let leads = sources.kube.leadership().leads();
    Json(sources.networks.report(name, leads, Timestamp::now())).into_response()
}

async fn connections(State(sources): State<Sources>) -> Response {
    let now = sources.member.clock().now();
    let view = sources.ledger.map(|ledger| ledger.lock().view(now));
    Json(view.unwrap_or_default()).into_response()
}

/// Checks on request, so that a missing permission neither costs readiness nor causes polling.
async fn endpoints(
    State(sources): State<Sources>,
    Extension(reviewer): Extension<kube::Client>,
) -> Response {
    let view = v1::endpoints::Endpoints {
        has_control_plane_node: sources.kube.has_control_plane_node(),
        missing_rights: missing_rights(&reviewer, endpoint_permissions()).await,
    };
    Json(view).into_response()
}

async fn workloads(Extension(reviewer): Extension<kube::Client>) -> Response {
    let missing_rights = missing_rights(&reviewer, workload_permissions()).await;
    Json(v1::workloads::Workloads { missing_rights }).into_response()
}

/// Returns `None` if an access review fails.
async fn missing_rights(client: &kube::Client, needed: Vec<Access>) -> Option<Vec<String>> {
    let missing = missing_access(client, needed).await.ok()?;
    Some(missing.iter().map(ToString::to_string).collect())
}

async fn live(
    State(sources): State<Sources>,
    Query(LiveParams { after }): Query<LiveParams>,
) -> Response {
    let live_cache = &sources.live_cache;
    let head = || head(&sources);
    let response = live_cache.changes(&sources.queries, after.as_deref(), head);
    match response.await {
        Ok(mut live) => {
            live.failed_marks = failed_marks(&sources.kube);
            live.refused_pods = crate::refusals::list(&sources.kube);
            Json(live).into_response()
        }
        Err(LiveError::Stopped) => stopped(),
        Err(LiveError::TooManyRequests) => {
            let message = "too many status pages are open on this aggregator; close some\n";
            (StatusCode::TOO_MANY_REQUESTS, message).into_response()
        }
    }
}

fn failed_marks(kube: &KubeClientHandle) -> Vec<FailedMark> {
    let failures = kube.failed_marks().into_iter().map(|(node, fault)| {
        let mut failed = FailedMark::default();
        (failed.node, failed.error) = (node.to_string(), fault.to_string());
        failed
    });
    failures.collect()
}

/// Returns this aggregator's own state, for `/v1/live` and `/v1/status`.
fn head(sources: &Sources) -> Head {
    let kube = &sources.kube;
    let regime = kube.regime();
    let regime = regime.borrow();
    Head {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        name: sources.identity.name.to_string(),
        cluster: sources.identity.cluster.to_string(),
        leads: kube.leadership().leads(),
        holder: kube.holder().map(|holder| holder.to_string()),
        mode: kube.default_mode().to_string(),
        profile: sources.profile.as_str().to_owned(),
        holds: view::holds(&sources.kube),
        paused: kube.pause().map(|reason| reason.to_string()),
        edge: kube_status(kube),
        regime: regime.regime.map(|regime| regime.as_str().to_owned()),
        unsafe_leases: regime.unsafe_leases.is_some(),
        writes: writes(kube),
        ..Head::default()
    }
}

fn kube_status(kube: &KubeClientHandle) -> v1::EdgeStatus {
    let readiness = kube.readiness();
    v1::EdgeStatus {
        api_answers: readiness.api == ApiHealth::Working,
        nodes_fresh: readiness.watch == WatchHealth::Fresh,
        missing_rights: readiness
            .missing
            .map(|missing| missing.iter().map(ToString::to_string).collect()),
    }
}

fn writes(kube: &KubeClientHandle) -> v1::Writes {
    let stats = kube.stats();
    v1::Writes {
        written: stats.writer.written.load(Ordering::Relaxed),
        would_write: stats.writer.would_write.load(Ordering::Relaxed),
        failed: stats.writer.failed.load(Ordering::Relaxed),
        pods_marked: stats.pods.marked.load(Ordering::Relaxed),
    }
}

fn json_or_stopped(response: Option<impl Serialize>) -> Response {
    response.map_or_else(stopped, |response| Json(response).into_response())
}

fn stopped() -> Response {
    (
        StatusCode::SERVICE_UNAVAILABLE,
        "the aggregator's decision loop has stopped\n",
    )
        .into_response()
}
