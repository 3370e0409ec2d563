//! Makes the API calls of regime detection, and publishes the result.

mod controller;
mod gauge;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, GetParams, ListParams};
use swimlet_judge::{ApiHealth, Input, NodeRef, RegimeSeen};
use swimlet_protocol::{Moment, lock};
use tokio::sync::watch;

use self::controller::detection_of;
pub use self::controller::{controller_of, controller_of_arguments};
use crate::connection::fault::{self, Fault};
use crate::objects::lease::{NODE_LEASE_NAMESPACE, lease_duration};
use crate::tasks::clock::Clock;
use crate::tasks::context::{Closed, Context};
use crate::watches::store::Change;
pub use swimlet_kube_logic::{
    Controller, ECHO_OVERDUE_AFTER, FLAGS_ARE_CURRENT, LivenessSource as Source,
    REPORT_OVERDUE_AFTER, RegimeReport, SourceReport, tolerates,
};
use swimlet_kube_logic::{Look, Observer, RegimeAction};

/// The timeout for one read.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How often the controller managers' flags are read. Proof checks start and stop with them.
const FLAGS_EVERY: Duration = Duration::from_secs(15);
/// How often their metrics, which take megabytes, are read while the flags stay the same. Also how
/// often a managed control plane is checked for flags.
const METRICS_EVERY: Duration = Duration::from_secs(600);
/// How soon a read of the metrics is repeated that failed, or lost the gauge.
const METRICS_RETRY: Duration = Duration::from_secs(60);
/// The namespace of the controller manager pods, and their label with kubeadm and with kOps.
const CONTROLLER_NAMESPACE: &str = "kube-system";
const CONTROLLER_LABELS: [&str; 2] = [
    "component=kube-controller-manager",
    "k8s-app=kube-controller-manager",
];

/// The state of regime detection that the client's handle shares.
#[derive(Clone, Debug)]
pub(crate) struct Shared {
    pub(crate) report: watch::Receiver<Arc<RegimeReport>>,
    pub(crate) observer: Arc<Mutex<Observer>>,
}

struct RegimeTask {
    context: Arc<Context>,
    /// Shared with the subscription to the Node store.
    observer: Arc<Mutex<Observer>>,
    clock: Clock,
    api: watch::Receiver<Option<ApiHealth>>,
    report: watch::Sender<Arc<RegimeReport>>,
}

/// The controller managers' flags, and when they and the metrics are next read.
#[derive(Default)]
struct Flags {
    current: Controller,
    /// Whether the last list showed no flags.
    were_missing: bool,
    /// The index of the label to list by. The other one has its turn after two empty lists.
    label: usize,
    due: Moment,
    metrics_due: Moment,
}

/// What the judge was last sent; at first, what it assumes.
struct Sent {
    regime: RegimeSeen,
    leases_suffice: bool,
    grace: Option<Duration>,
}

/// Subscribes an observer to the Node store. Returns it with its report, and the task that samples
/// Leases for it.
pub(crate) fn task(
    context: &Arc<Context>,
    api: watch::Receiver<Option<ApiHealth>>,
) -> (Shared, impl Future<Output = ()> + use<>) {
    let task = RegimeTask {
        context: Arc::clone(context),
        observer: Arc::default(),
        clock: Clock::new(),
        api,
        report: watch::Sender::default(),
    };
    let (observer, clock) = (Arc::clone(&task.observer), task.clock);
    context.store.subscribe(move |change| match change {
        Change::Applied { seen, view } => {
            lock(&observer).see(clock.now(), seen, view.is_control_plane());
        }
        Change::Removed(node, _) => lock(&observer).forget(node),
    });
    let shared = Shared {
        report: task.report.subscribe(),
        observer: Arc::clone(&task.observer),
    };
    (shared, task.run())
}

impl RegimeTask {
    async fn run(self) {
        let leases: Api<Lease> =
            Api::namespaced(self.context.clients.main.clone(), NODE_LEASE_NAMESPACE);
        let mut flags = Flags::default();
        let mut sent = Sent {
            regime: RegimeSeen::default(),
            leases_suffice: true,
            grace: None,
        };
        loop {
            if self.clock.now() >= flags.due {
                self.read_controller(&mut flags).await;
            }
            let next = lock(&self.observer).poll(self.clock.now());
            match next {
                RegimeAction::Look(node) => {
                    // A slightly stale Lease is good enough, and the watch cache spares etcd.
                    let cached = GetParams::any();
                    let read = leases.get_with(node.name.as_str(), &cached);
                    let read = fault::timed(TIMEOUT, read).await;
                    // The cache also answers while etcd is down, and no kubelet can renew.
                    let look = match *self.api.borrow() {
                        Some(ApiHealth::Failing) => Look::Failed,
                        _ => to_sample(&node, read),
                    };
                    lock(&self.observer).looked(self.clock.now(), &node, look);
                }
                RegimeAction::Sleep(until) => {
                    if self.publish(&mut sent).await.is_err() {
                        return;
                    }
                    tokio::time::sleep_until(self.clock.instant(until.min(flags.due))).await;
                }
            }
        }
    }

    /// Publishes the report, and sends the judge what has changed.
    async fn publish(&self, sent: &mut Sent) -> Result<(), Closed> {
        let now = self.clock.now();
        let report = lock(&self.observer).report(now);
        let seen = report.seen();
        if seen != sent.regime {
            tracing::info!(
                regime = seen.regime.map_or("unknown", swimlet_judge::Regime::as_str),
                unsafe_leases = seen.unsafe_leases,
                "{}",
                report.because,
            );
            sent.regime = seen;
            self.context.send(Input::Regime(seen)).await?;
        }
        let suffice = lock(&self.observer).leases_suffice(now, &report);
        if suffice != sent.leases_suffice {
            if suffice {
                tracing::info!("node Leases suffice as proof of life; proof checks stop");
            } else {
                tracing::info!("node Leases are too slow as proof of life; proof checks start");
            }
            sent.leases_suffice = suffice;
            self.context.send(Input::LeasesSuffice(suffice)).await?;
        }
        let grace = report
            .rule
            .grace_s
            .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        if std::mem::replace(&mut sent.grace, grace) != grace {
            self.context.send(Input::InTreeGrace(grace)).await?;
        }
        self.report.send_if_modified(|shown| {
            let new = **shown != report;
            if new {
                *shown = Arc::new(report);
            }
            new
        });
        Ok(())
    }

    /// Reads the controller managers' settings. They may stay unknown: many control planes have no
    /// such pods, and observe mode may lack the permission.
    async fn read_controller(&self, flags: &mut Flags) {
        let now = self.clock.now();
        flags.due = now + FLAGS_EVERY;
        let pods: Api<Pod> =
            Api::namespaced(self.context.clients.main.clone(), CONTROLLER_NAMESPACE);
        // The watch cache serves this. etcd would have to return every pod of the namespace.
        let label = CONTROLLER_LABELS[flags.label];
        let params = ListParams::default().labels(label).match_any();
        let before = flags.current;
        match fault::timed(TIMEOUT, pods.list(&params)).await {
            Ok(pods) => {
                let read = controller_of(&pods.items);
                if let Some(detection) = detection_of(&pods.items) {
                    lock(&self.observer).set_flags(now, detection);
                }
                if pods.items.is_empty() && flags.were_missing {
                    flags.label = (flags.label + 1) % CONTROLLER_LABELS.len();
                }
                // A static pod is briefly missing while it is replaced.
                if read.grace.is_some() || flags.were_missing {
                    flags.current = read;
                    lock(&self.observer).controller_read_at = Some(now);
                }
                let has_none = flags.were_missing && read.grace.is_none();
                if has_none && lock(&self.observer).is_managed() {
                    flags.due = now + METRICS_EVERY;
                }
                flags.were_missing = read.grace.is_none();
            }
            // The last flags stay, so that an API outage does not stop the proof checks.
            Err(fault) => tracing::debug!("cannot read the kube-controller-manager pods: {fault}"),
        }
        lock(&self.observer).controller(flags.current);
        if flags.current != before || now >= flags.metrics_due {
            let read = gauge::read(&self.context.clients.controllers).await;
            let is_incomplete = lock(&self.observer).record_gauges(read);
            flags.metrics_due = now
                + if is_incomplete {
                    METRICS_RETRY
                } else {
                    METRICS_EVERY
                };
            flags.due = flags.due.min(flags.metrics_due);
        }
    }
}

fn to_sample(node: &NodeRef, read: Result<Lease, Fault>) -> Look {
    match read {
        Ok(lease) => {
            let renewed = lease
                .spec
                .as_ref()
                .and_then(|spec| spec.renew_time.as_ref());
            renewed.map_or(Look::None, |renewed| Look::Lease {
                renewed: renewed.0.as_microsecond(),
                duration: lease_duration(&lease),
            })
        }
        Err(Fault::NotFound) => Look::None,
        Err(fault) => {
            tracing::debug!(%node, "cannot sample the node's Lease: {fault}");
            Look::Failed
        }
    }
}
