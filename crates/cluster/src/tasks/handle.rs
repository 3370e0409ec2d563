//! The interface between the Kubernetes client tasks and the rest of the process. Each part of the crate
//! adds its methods in its own `handle.rs`.

use std::fmt;
use std::sync::Arc;

use swimlet_verdict::{ApiHealth, WatchHealth};
use tokio::sync::watch;

use crate::connection::access::Access;
use crate::connection::client::{ClientStats, Generation};
use crate::election::{Candidacy, ElectionStats, ElectionStatus};
use crate::heartbeats::{RequestQueue, Router};
use crate::objects::pools::Summaries;
use crate::watches::leases::{LeaseReadQueue, LeaseStats};
use crate::watches::nodes::WatchStats;
use crate::watches::regime::RegimeReport;
use crate::watches::store::NodeStore;
use crate::writes::events::{EventStats, NoticeRecorder};
use crate::writes::pods::PodStats;
use crate::writes::pods::shared::SharedMarks;
use crate::writes::writer::{Queue, WriterStats};

/// A handle through which the rest of the process uses the Kubernetes client tasks. Cheap to clone.
#[derive(Clone)]
pub struct KubeClientHandle {
    pub(crate) decisions: Arc<Queue>,
    pub(crate) store: Arc<NodeStore>,
    pub(crate) pod_marks: Arc<SharedMarks>,
    pub(crate) connections: Generation,
    pub(crate) lease_reads: LeaseReadQueue,
    pub(crate) requests: RequestQueue,
    pub(crate) router: Router,
    pub(crate) recorder: NoticeRecorder,
    pub(crate) candidacy: watch::Sender<Candidacy>,
    pub(crate) election: ElectionStatus,
    pub(crate) api: watch::Receiver<Option<ApiHealth>>,
    pub(crate) watch: watch::Receiver<WatchHealth>,
    pub(crate) access: watch::Receiver<Option<Arc<[Access]>>>,
    pub(crate) regime: watch::Receiver<Arc<RegimeReport>>,
    pub(crate) pools: watch::Receiver<Summaries>,
    pub(crate) stats: KubeClientStats,
}

/// The counters of all Kubernetes client tasks.
#[derive(Clone, Debug, Default)]
pub struct KubeClientStats {
    /// The counters of API requests.
    pub client: Arc<ClientStats>,
    /// The counters of the leader election.
    pub election: Arc<ElectionStats>,
    /// The counters of the Node watch.
    pub watch: Arc<WatchStats>,
    /// The counters of the condition writer.
    pub writer: Arc<WriterStats>,
    /// The counters of the pod marker.
    pub pods: Arc<PodStats>,
    /// The counters of the Event sender.
    pub events: Arc<EventStats>,
    /// The counters of Lease reads.
    pub leases: Arc<LeaseStats>,
}

/// The readiness of the Kubernetes client, by component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// Whether the last call to the API server was answered.
    pub api: ApiHealth,
    /// Whether the Node cache is complete and current.
    pub watch: WatchHealth,
    /// The missing RBAC permissions; `None` until the check has finished.
    pub missing: Option<Arc<[Access]>>,
}

impl KubeClientHandle {
    /// Returns the readiness of the Kubernetes client.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        Readiness {
            api: self.api.borrow().unwrap_or(ApiHealth::Failing),
            watch: *self.watch.borrow(),
            missing: self.access.borrow().clone(),
        }
    }

    /// Returns when the readiness may have changed.
    pub async fn readiness_changed(&mut self) {
        // Once all channels are closed, nothing can change.
        tokio::select! {
            Ok(()) = self.api.changed() => {}
            Ok(()) = self.watch.changed() => {}
            Ok(()) = self.access.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Returns the counters of all Kubernetes client tasks.
    #[must_use]
    pub fn stats(&self) -> &KubeClientStats {
        &self.stats
    }
}

impl Readiness {
    /// Returns whether the API server responds, the Node cache is fresh and no permission is
    /// missing.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.api == ApiHealth::Working
            && self.watch == WatchHealth::Fresh
            && self
                .missing
                .as_ref()
                .is_some_and(|missing| missing.is_empty())
    }
}

impl fmt::Display for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // First, since it explains the others.
        if let Some((first, others)) = self.missing.as_deref().and_then(<[_]>::split_first) {
            write!(f, "missing RBAC permissions: {first}")?;
            return others.iter().try_for_each(|access| write!(f, "; {access}"));
        }
        f.write_str(if self.api == ApiHealth::Failing {
            "the API server is not responding"
        } else if self.watch == WatchHealth::Stale {
            "the Node cache is incomplete or stale"
        } else if self.missing.is_none() {
            "the permission check has not finished"
        } else {
            "ready"
        })
    }
}
