//! `/v1/delays`, through which the fencer ends a node mark delay.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use swimlet_api::v1::delays::{Delays, ProvenOff};
use swimlet_judge::NodeRef;

use super::{NodeParam, Sources, stopped};
use crate::query::{self, JudgeQuery};

pub(super) async fn list(State(sources): State<Sources>) -> Response {
    let Some(nodes) = query::send(&sources.queries, JudgeQuery::Delayed).await else {
        return stopped();
    };
    let mut delays = Delays::default();
    (delays.leads, delays.nodes) = (sources.kube.leadership().leads(), nodes);
    Json(delays).into_response()
}

pub(super) async fn end(
    State(sources): State<Sources>,
    NodeParam(name): NodeParam,
    Json(proof): Json<ProvenOff>,
) -> Response {
    let uid = proof.uid.as_str().into();
    let now = sources.member.clock().now();
    let read_at = now.before(Duration::from_millis(proof.age_ms));
    let query = |reply| JudgeQuery::ProvenOff(NodeRef { name, uid }, read_at, reply);
    match query::send(&sources.queries, query).await {
        Some(true) => StatusCode::NO_CONTENT.into_response(),
        Some(false) => {
            let message =
                "this aggregator has not found that Node unreachable since before the reading\n";
            (StatusCode::CONFLICT, message).into_response()
        }
        None => stopped(),
    }
}
