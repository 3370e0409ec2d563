//! Live reads of the kubelets' Leases.
//!
//! A Lease is read when the judge requests it. It belongs to the kubelet, and is never watched in
//! bulk or written. Every request is answered within 3 s: with the Lease, with a failure, or with
//! an immediate refusal because [`LEASE_READS_MAX`] others are pending.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::Api;
use swimlet_verdict::{Input, LeaseRead, NodeRef};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::context::Context;
use crate::fault::{self, Fault};
pub use crate::lease::NODE_LEASE_NAMESPACE;
use crate::lease::{is_in_use, renewed};
pub use crate::limits::READS_AT_ONCE;
use crate::regime::RegimeReport;

/// The maximum number of pending Lease reads. Another one fails at once with [`LeaseRead::Failed`],
/// at no cost to the API server, and the judge retries a second later. The judge's own limit is no
/// larger, so this should not happen.
///
/// With many cases the judge evaluates every 50 ms and fills the limit each time, so 64 allow 1,280
/// reads per second. If a third of 5,000 Nodes fail at once, their Leases are read in 1.3 s.
pub const LEASE_READS_MAX: usize = 64;
const _: () = assert!(swimlet_verdict::constants::LEASE_READS_MAX <= LEASE_READS_MAX);
/// Longest time from a question to its answer, the time in the queue included. A slower read
/// counts as failed, and says nothing of the node.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Counters of the reads.
#[derive(Debug, Default)]
pub struct LeaseStats {
    /// Leases read, those that do not exist included.
    pub read: AtomicU64,
    /// Leases that exist and are not in use.
    pub leftover: AtomicU64,
    /// Reads that failed.
    pub failed: AtomicU64,
    /// Reads refused because [`LEASE_READS_MAX`] were already pending.
    pub overflow: AtomicU64,
}

/// Where Leases are asked for. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct LeaseQuestions {
    places: Arc<Semaphore>,
    queue: mpsc::Sender<Question>,
    stats: Arc<LeaseStats>,
}

/// The task that reads.
struct LeaseReader {
    context: Arc<Context>,
    asked: mpsc::Receiver<Question>,
    regime: watch::Receiver<Arc<RegimeReport>>,
    stats: Arc<LeaseStats>,
}

/// One question, with its place among those that await an answer.
#[derive(Debug)]
struct Question {
    node: NodeRef,
    answer_by: Instant,
    place: OwnedSemaphorePermit,
}

impl LeaseQuestions {
    /// Asks for a Lease.
    ///
    /// # Errors
    /// If too many questions await their answers; the Node comes back.
    pub(crate) fn ask(&self, node: NodeRef) -> Result<(), NodeRef> {
        let Ok(place) = Arc::clone(&self.places).try_acquire_owned() else {
            self.stats.overflow.fetch_add(1, Ordering::Relaxed);
            return Err(node);
        };
        let question = Question {
            node,
            answer_by: Instant::now() + TIMEOUT,
            place,
        };
        // There is room for every question that has a place; the reader is gone only when the
        // process is on its way out.
        self.queue
            .try_send(question)
            .map_err(|error| error.into_inner().node)
    }
}

/// Returns the queue of reads, and the task that serves it.
pub(crate) fn task(
    context: &Arc<Context>,
    regime: watch::Receiver<Arc<RegimeReport>>,
    stats: &Arc<LeaseStats>,
) -> (LeaseQuestions, impl Future<Output = ()> + use<>) {
    let (queue, asked) = mpsc::channel(LEASE_READS_MAX);
    let questions = LeaseQuestions {
        places: Arc::new(Semaphore::new(LEASE_READS_MAX)),
        queue,
        stats: Arc::clone(stats),
    };
    let reader = LeaseReader {
        context: Arc::clone(context),
        asked,
        regime,
        stats: Arc::clone(stats),
    };
    (questions, reader.run())
}

impl LeaseReader {
    async fn run(mut self) {
        let client = self.context.clients.main.clone();
        let api: Api<Lease> = Api::namespaced(client, NODE_LEASE_NAMESPACE);
        let mut reads = JoinSet::new();
        loop {
            tokio::select! {
                asked = self.asked.recv(), if reads.len() < READS_AT_ONCE => {
                    let Some(question) = asked else { return };
                    let api = api.clone();
                    reads.spawn(async move {
                        let left = question.answer_by.saturating_duration_since(Instant::now());
                        let name = question.node.name.as_str();
                        let read = fault::timed(left, api.get(name)).await;
                        (question, read)
                    });
                }
                Some(Ok((question, read))) = reads.join_next() => {
                    let Question { node, answer_by, place } = question;
                    let mut read = self.sort(&node, read);
                    if Instant::now() > answer_by {
                        // This process did not run meanwhile: the kubelet may have renewed since.
                        read = LeaseRead::Failed;
                    }
                    drop(place);
                    if self.context.send(Input::Lease { node, read }).await.is_err() {
                        return;
                    }
                }
            }
        }
    }

    fn sort(&self, node: &NodeRef, read: Result<Lease, Fault>) -> LeaseRead {
        match read {
            Ok(lease) => {
                self.stats.read.fetch_add(1, Ordering::Relaxed);
                let heartbeat = self.context.store.heartbeat(node);
                if is_in_use(&lease, heartbeat) {
                    let may_end = self.regime.borrow().renewals_may_end();
                    renewed(&lease, heartbeat.filter(|_| may_end))
                } else {
                    self.stats.leftover.fetch_add(1, Ordering::Relaxed);
                    LeaseRead::None
                }
            }
            Err(Fault::NotFound) => {
                self.stats.read.fetch_add(1, Ordering::Relaxed);
                LeaseRead::None
            }
            Err(fault) => {
                self.stats.failed.fetch_add(1, Ordering::Relaxed);
                if let Fault::Forbidden { message } = &fault {
                    tracing::error!(
                        %node,
                        "reading the node's Lease is forbidden; grant get on \
                         leases.coordination.k8s.io in {NODE_LEASE_NAMESPACE}: {message}",
                    );
                } else {
                    tracing::debug!(%node, "cannot read the node's Lease: {fault}");
                }
                LeaseRead::Failed
            }
        }
    }
}
