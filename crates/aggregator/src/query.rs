//! Queries from the HTTP handlers to the judge task.

use std::collections::BTreeMap;

use swimlet_api::v1;
use swimlet_protocol::{NodeName, Zone};
use tokio::sync::{mpsc, oneshot};

use super::sample::Sample;
use super::view::Picture;

/// A query of the judge's state, with the channel for its answer.
pub(crate) enum Question {
    /// Every Node's verdict.
    Verdicts(oneshot::Sender<v1::Verdicts>),
    /// The cluster at a glance.
    Picture(oneshot::Sender<Picture>),
    /// What the status page shows, with the episodes if they changed since this count of changes.
    Live(u64, oneshot::Sender<Sample>),
    /// Everything about one Node.
    Node(NodeName, oneshot::Sender<v1::NodeReport>),
    /// Every Node's zone.
    Zones(oneshot::Sender<BTreeMap<NodeName, Zone>>),
}

/// Asks the judge's task; `None` if it has stopped.
pub(crate) async fn ask<T>(
    questions: &mpsc::Sender<Question>,
    question: impl FnOnce(oneshot::Sender<T>) -> Question,
) -> Option<T> {
    let (reply, answer) = oneshot::channel();
    questions.send(question(reply)).await.ok()?;
    answer.await.ok()
}
