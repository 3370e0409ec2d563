//! `/v1` of an aggregator, for whoever may `get aggregators.swimlet.dev`.
//!
//! No address is trusted, loopback included: an aggregator is on its host's network, and so is
//! every other pod that asks for it (docs/adr/0019).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

use axum::extract::{FromRequestParts, Path, Query, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use swimlet_cluster::pools::PoolSummary;
use swimlet_cluster::{EdgeHandle, Mode, RegimeReport};
use swimlet_protocol::{Identity, NodeName};
use swimlet_telemetry::catalogue;
use swimlet_transport::Transport;
use swimlet_verdict::{ApiHealth, Profile, WatchHealth};
use tokio::sync::{mpsc, watch};

use super::live::{Board, NoAnswer};
use super::network::Networks;
use super::query::{self, Question};
use super::request_view;
use super::reviews::{Refusal, Reviews};
use super::units::NAMED_MAX;
use super::{Aggregator, view};
use swimlet_api::v1;
use swimlet_api::v1::live::Head;
use swimlet_member::handle::Handle;

/// What the routes need.
#[derive(Clone)]
pub(crate) struct Sources {
    pub(crate) identity: Identity,
    pub(crate) mode: Mode,
    pub(crate) profile: Profile,
    pub(crate) member: Handle,
    pub(crate) transport: Transport,
    pub(crate) edge: EdgeHandle,
    pub(crate) questions: mpsc::Sender<Question>,
    /// How far the replacement of the mesh's CA is.
    pub(crate) ca_rotation: watch::Receiver<Option<String>>,
    /// Every setting with its value and where it came from.
    pub(crate) settings: Value,
    /// What the status pages look at.
    pub(crate) board: Arc<Board>,
    pub(crate) networks: Networks,
}

impl Sources {
    /// The sources of `aggregator`, with no settings to show and no CA rotation.
    pub(crate) fn new(
        aggregator: &Aggregator,
        identity: Identity,
        mode: Mode,
        profile: Profile,
        networks: Networks,
    ) -> Self {
        Self {
            identity,
            mode,
            profile,
            member: aggregator.member.clone(),
            transport: aggregator.transport.clone(),
            edge: aggregator.edge.clone(),
            questions: aggregator.questions.clone(),
            ca_rotation: watch::Sender::new(None).subscribe(),
            settings: Value::Object(serde_json::Map::new()),
            board: Arc::new(Board::new(aggregator.member.clock())),
            networks,
        }
    }
}

/// What the query of `/v1/live` may say.
#[derive(Deserialize)]
struct After {
    /// The revision that the page has.
    after: Option<String>,
}

/// `/v1/status`, `/v1/verdicts`, `/v1/live`, `/v1/network` and `/v1/nodes/NAME`.
pub(super) fn router(sources: Sources, reviews: Reviews) -> Router {
    let routes = Router::new()
        .route("/v1/status", get(status))
        .route("/v1/nodes/{name}", get(node))
        .route("/v1/verdicts", get(verdicts))
        .route("/v1/live", get(live))
        .route("/v1/network", get(network))
        .with_state(sources);
    guarded(routes, reviews)
}

/// A fuzzing hook: `/v1/nodes/NAME` with its authentication, answering only with the name.
#[cfg(feature = "test-hooks")]
pub fn authentication_only(client: kube::Client) -> Router {
    let named = async |Named(name): Named| name.to_string();
    let routes = Router::new().route("/v1/nodes/{name}", get(named));
    guarded(routes, Reviews::new(client, "swimlet-system".to_owned()))
}

fn guarded(routes: Router, reviews: Reviews) -> Router {
    routes.layer(middleware::from_fn_with_state(Arc::new(reviews), admit))
}

/// Lets those through who may read, and signs every answer.
async fn admit(State(reviews): State<Arc<Reviews>>, request: Request, next: Next) -> Response {
    let token = request.headers().get(v1::TOKEN_HEADER);
    let token = token.and_then(|value| value.to_str().ok());
    let admitted = reviews.check(token).await;
    let outcome = admitted.as_ref().err().map_or("granted", Refusal::as_str);
    metrics::counter!(catalogue::V1_REQUESTS, "outcome" => outcome).increment(1);
    let mut response = match admitted {
        Ok(()) => next.run(request).await,
        Err(refusal) => {
            let code = match refusal {
                Refusal::NoToken | Refusal::Unknown(_) => StatusCode::UNAUTHORIZED,
                Refusal::Forbidden { .. } => StatusCode::FORBIDDEN,
                Refusal::Busy => StatusCode::TOO_MANY_REQUESTS,
                Refusal::Unreviewed(_) => StatusCode::SERVICE_UNAVAILABLE,
            };
            (code, format!("{refusal}\n")).into_response()
        }
    };
    let version = HeaderValue::from_static(env!("CARGO_PKG_VERSION"));
    response.headers_mut().insert(v1::VERSION_HEADER, version);
    response
}

async fn status(State(sources): State<Sources>) -> Response {
    let (picture, members) = tokio::join!(
        query::ask(&sources.questions, Question::Picture),
        sources.member.view()
    );
    let Some(picture) = picture else {
        return stopped();
    };
    let paths = sources.member.paths().await;
    let certificate = sources.transport.certificate_validity();
    let expires = certificate.until.duration_since(UNIX_EPOCH);
    let head = head(&sources);
    let pools = sources.edge.pools();
    let enforced = pools
        .iter()
        .find(|it| it.mode == Mode::Enforce && it.selected > 0);
    let mode = enforced.map_or(sources.mode, |pool| pool.mode);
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
        edge: head.edge,
        mesh: mesh(&members, &picture, &paths, &sources.transport),
        writes: head.writes,
        nodes: picture.nodes,
        zones: picture.zones,
        brakes: picture.brakes,
        shared_cause: picture.shared_cause,
        proof: Some(picture.proof),
        silences: picture.silences,
        regime: regime(&sources.edge.regime().borrow()),
        heartbeat_requests: Some(v1::HeartbeatRequests {
            enabled: request_view::are_enabled(mode, &sources.settings),
            ..picture.requests
        }),
        certificate_expires: expires.unwrap_or_default().as_secs(),
        certificate_lifetime_s: certificate.lifetime().as_secs(),
        ca_rotation: sources.ca_rotation.borrow().clone(),
        settings: sources.settings,
    })
    .into_response()
}

fn policy(pool: &PoolSummary) -> v1::Policy {
    v1::Policy {
        name: pool.name.clone(),
        mode: pool.mode.to_string(),
        nodes: pool.selected,
        overlapping: pool.overlapping,
    }
}

fn regime(report: &RegimeReport) -> v1::RegimeStatus {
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
    }
}

fn mesh(
    members: &[v1::Member],
    picture: &view::Picture,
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
    let is_here = |member: &&v1::Member| matches!(member.state.as_str(), "alive" | "suspect");
    let without_node = members
        .iter()
        .filter(is_here)
        .filter(|member| member.role == "agent" && !picture.names.contains(&member.name));
    v1::Mesh {
        agents: count("agent"),
        aggregators: count("aggregator"),
        without_node: without_node
            .take(NAMED_MAX)
            .map(|member| member.name.clone())
            .collect(),
        paths: paths.len() as u64,
        ports: picture.kubelets.iter().map(|it| it.1.len() as u64).sum(),
        kubelets: Some(view::kubelets(picture, paths)),
        receive_buffer_bytes: Some(transport.receive_buffer() as u64),
    }
}

/// The node that a path names.
struct Named(NodeName);

impl<S: Send + Sync> FromRequestParts<S> for Named {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Response> {
        let Path(name) = Path::<String>::from_request_parts(parts, state)
            .await
            .map_err(IntoResponse::into_response)?;
        let refused = |error| (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response();
        name.parse::<NodeName>().map(Self).map_err(refused)
    }
}

async fn node(State(sources): State<Sources>, Named(name): Named) -> Response {
    let members = sources.member.view().await;
    let is_agent = |member: &v1::Member| member.role == "agent" && member.name == name.as_str();
    let member = members.into_iter().find(is_agent);
    let mode = sources.edge.mode(&name);
    let question = |reply| Question::Node(name, reply);
    let Some(mut report) = query::ask(&sources.questions, question).await else {
        return stopped();
    };
    report.member = member;
    report.told_by = sources.identity.name.to_string();
    report.leads = sources.edge.leadership().leads();
    report.mode = mode.to_string();
    for past in &mut report.past {
        past.by.clone_from(&report.told_by);
    }
    Json(report).into_response()
}

async fn verdicts(State(sources): State<Sources>) -> Response {
    answer(query::ask(&sources.questions, Question::Verdicts).await)
}

async fn network(State(sources): State<Sources>) -> Response {
    let name = sources.identity.name.to_string();
    let leads = sources.edge.leadership().leads();
    Json(sources.networks.report(name, leads, Timestamp::now())).into_response()
}

async fn live(State(sources): State<Sources>, Query(After { after }): Query<After>) -> Response {
    let board = &sources.board;
    let head = || head(&sources);
    let answer = board.changes(&sources.questions, after.as_deref(), head);
    match answer.await {
        Ok(live) => Json(live).into_response(),
        Err(NoAnswer::Stopped) => stopped(),
        Err(NoAnswer::Crowded) => {
            let told = "too many status pages are open on this aggregator; close some\n";
            (StatusCode::TOO_MANY_REQUESTS, told).into_response()
        }
    }
}

/// What this aggregator says of itself, to the page and in its status.
fn head(sources: &Sources) -> Head {
    let edge = &sources.edge;
    let regime = edge.regime();
    let regime = regime.borrow();
    Head {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        name: sources.identity.name.to_string(),
        cluster: sources.identity.cluster.to_string(),
        leads: edge.leadership().leads(),
        holder: edge.holder().map(|holder| holder.to_string()),
        mode: sources.mode.to_string(),
        profile: sources.profile.as_str().to_owned(),
        paused: edge.pause().map(|reason| reason.to_string()),
        edge: edge_status(edge),
        regime: regime.regime.map(|regime| regime.as_str().to_owned()),
        unsafe_leases: regime.unsafe_leases.is_some(),
        writes: writes(edge),
        ..Head::default()
    }
}

fn edge_status(edge: &EdgeHandle) -> v1::EdgeStatus {
    let readiness = edge.readiness();
    v1::EdgeStatus {
        api_answers: readiness.api == ApiHealth::Working,
        nodes_fresh: readiness.watch == WatchHealth::Fresh,
        missing_rights: readiness
            .missing
            .map(|missing| missing.iter().map(ToString::to_string).collect()),
    }
}

fn writes(edge: &EdgeHandle) -> v1::Writes {
    let stats = edge.stats();
    v1::Writes {
        written: stats.writer.written.load(Ordering::Relaxed),
        would_write: stats.writer.would_write.load(Ordering::Relaxed),
        failed: stats.writer.failed.load(Ordering::Relaxed),
        pods_marked: stats.pods.marked.load(Ordering::Relaxed),
    }
}

fn answer(answer: Option<impl Serialize>) -> Response {
    answer.map_or_else(stopped, |answer| Json(answer).into_response())
}

fn stopped() -> Response {
    (
        StatusCode::SERVICE_UNAVAILABLE,
        "the aggregator's decision loop has stopped\n",
    )
        .into_response()
}
