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
use swimlet_judge::{Input, LeaseRead, NodeRef};
use swimlet_kube_logic::LEASE_READS_MAX;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::connection::fault::{self, Fault};
pub(crate) use crate::objects::lease::NODE_LEASE_NAMESPACE;
use crate::objects::lease::{is_in_use, renewed};
use crate::tasks::context::Context;
use crate::watches::regime::RegimeReport;
pub(crate) use swimlet_kube_logic::READS_AT_ONCE;

const _: () = assert!(swimlet_judge::LEASE_READS_MAX <= LEASE_READS_MAX);
/// The timeout for a read, including its time in the queue. A failed read is no evidence about the
/// node.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The counters of Lease reads.
#[derive(Debug, Default)]
pub struct LeaseStats {
    /// Successful reads, including those that found no Lease.
    pub read: AtomicU64,
    /// Reads of a Lease that its kubelet no longer renews.
    pub leftover: AtomicU64,
    /// Reads that failed.
    pub failed: AtomicU64,
    /// Reads refused because [`LEASE_READS_MAX`] were already pending.
    pub overflow: AtomicU64,
}

/// The sending side of the queue of reads. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct LeaseReadQueue {
    permits: Arc<Semaphore>,
    queue: mpsc::Sender<ReadRequest>,
    stats: Arc<LeaseStats>,
}

/// The task that serves the queue.
struct LeaseReader {
    context: Arc<Context>,
    requests: mpsc::Receiver<ReadRequest>,
    regime: watch::Receiver<Arc<RegimeReport>>,
    stats: Arc<LeaseStats>,
}

/// A pending read. Its permit counts toward [`LEASE_READS_MAX`].
#[derive(Debug)]
struct ReadRequest {
    node: NodeRef,
    deadline: Instant,
    permit: OwnedSemaphorePermit,
}

impl LeaseReadQueue {
    /// Queues a read.
    ///
    /// # Errors
    /// Returns the Node if too many reads are pending.
    pub(crate) fn push(&self, node: NodeRef) -> Result<(), NodeRef> {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            self.stats.overflow.fetch_add(1, Ordering::Relaxed);
            return Err(node);
        };
        let request = ReadRequest {
            node,
            deadline: Instant::now() + TIMEOUT,
            permit,
        };
        // The channel has a slot for every permit, so this fails only at shutdown.
        self.queue
            .try_send(request)
            .map_err(|error| error.into_inner().node)
    }
}

/// Returns the queue of reads, and the task that serves it.
pub(crate) fn task(
    context: &Arc<Context>,
    regime: watch::Receiver<Arc<RegimeReport>>,
    stats: &Arc<LeaseStats>,
) -> (LeaseReadQueue, impl Future<Output = ()> + use<>) {
    let (queue, requests) = mpsc::channel(LEASE_READS_MAX);
    let sender = LeaseReadQueue {
        permits: Arc::new(Semaphore::new(LEASE_READS_MAX)),
        queue,
        stats: Arc::clone(stats),
    };
    let reader = LeaseReader {
        context: Arc::clone(context),
        requests,
        regime,
        stats: Arc::clone(stats),
    };
    (sender, reader.run())
}

impl LeaseReader {
    async fn run(mut self) {
        let client = self.context.clients.main.clone();
        let api: Api<Lease> = Api::namespaced(client, NODE_LEASE_NAMESPACE);
        let mut reads = JoinSet::new();
        loop {
            tokio::select! {
                received = self.requests.recv(), if reads.len() < READS_AT_ONCE => {
                    let Some(request) = received else { return };
                    let api = api.clone();
                    reads.spawn(async move {
                        let left = request.deadline.saturating_duration_since(Instant::now());
                        let name = request.node.name.as_str();
                        let read = fault::timed(left, api.get(name)).await;
                        (request, read)
                    });
                }
                Some(joined) = reads.join_next() => {
                    // Reads are never aborted, so an error is a panic. Returning ends the process.
                    let Ok((request, read)) = joined else {
                        return tracing::error!("a task that reads a node's Lease panicked");
                    };
                    let ReadRequest { node, deadline, permit } = request;
                    let mut read = self.classify(&node, read);
                    if Instant::now() > deadline {
                        // This process was frozen, and the kubelet may have renewed since the read.
                        read = LeaseRead::Failed;
                    }
                    drop(permit);
                    if self.context.send(Input::Lease { node, read }).await.is_err() {
                        return;
                    }
                }
            }
        }
    }

    fn classify(&self, node: &NodeRef, read: Result<Lease, Fault>) -> LeaseRead {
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
