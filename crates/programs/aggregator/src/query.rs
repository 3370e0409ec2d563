//! Queries from the HTTP handlers and other tasks to the judge task.

use std::collections::BTreeMap;

use swimlet_api::v1;
use swimlet_judge::NodeRef;
use swimlet_protocol::{Moment, NodeName, Zone};
use tokio::sync::{mpsc, oneshot};

use super::incident_report::Report;
use super::sample::Sample;
use super::suspect::Suspect;
use super::view::Summary;

/// A query of the judge's state, with the channel for its answer.
pub(crate) enum JudgeQuery {
    /// Every Node's verdict.
    Verdicts(oneshot::Sender<v1::Verdicts>),
    /// The cluster-wide counts for `/v1/status`.
    Summary(oneshot::Sender<Summary>),
    /// The status page's data.
    Live(oneshot::Sender<Sample>),
    /// One Node's verdict, evidence and history.
    Node(NodeName, oneshot::Sender<v1::NodeReport>),
    /// The response of `/v1/reverts`.
    Reverts(oneshot::Sender<v1::reverts::Reverts>),
    /// Every Node's zone.
    Zones(oneshot::Sender<BTreeMap<NodeName, Zone>>),
    /// The suspected nodes.
    Suspects(oneshot::Sender<Vec<Suspect>>),
    /// The marks since the last such query, and the state of these nodes.
    Incidents(Vec<NodeRef>, oneshot::Sender<Report>),
    /// The names of the nodes for `/v1/delays`.
    Delayed(oneshot::Sender<Vec<String>>),
    /// Whether the judge accepts that this node's machine was off at that time. Unlike the other
    /// queries, it changes the judge's state.
    ProvenOff(NodeRef, Moment, oneshot::Sender<bool>),
}

/// Sends a query to the judge task and waits for the reply; `None` if the task has stopped.
pub(crate) async fn send<T>(
    queries: &mpsc::Sender<JudgeQuery>,
    query: impl FnOnce(oneshot::Sender<T>) -> JudgeQuery,
) -> Option<T> {
    let (reply, response) = oneshot::channel();
    queries.send(query(reply)).await.ok()?;
    response.await.ok()
}
