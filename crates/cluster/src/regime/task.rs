//! The reads that the observer asks for, and who is told what it concludes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, GetParams, ListParams};
use swimlet_protocol::Moment;
use swimlet_verdict::{Input, NodeRef, NodeSeen, RegimeSeen};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::controller::Controller;
use super::gauge;
use super::observer::{Action, Look, Observer};
use super::report::RegimeReport;
use crate::clock::Clock;
use crate::fault::{self, Fault};
use crate::leases::{NODE_LEASE_NAMESPACE, lease_duration};

/// Longest time for a read.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How often the controller managers' pods are looked at: their flags change with a restart.
const CONTROLLER_EVERY: Duration = Duration::from_secs(600);
/// More controller managers than any control plane has.
const CONTROLLERS_MAX: u32 = 16;
/// Where static pods of the control plane are shown, and under which label (kubeadm).
const CONTROLLER_NAMESPACE: &str = "kube-system";
const CONTROLLER_LABEL: &str = "component=kube-controller-manager";

/// The observer, shared between the watch that feeds it and the task that reads for it.
#[derive(Debug)]
pub(crate) struct RegimeBoard {
    observer: Mutex<Observer>,
    clock: Clock,
}

/// The task.
pub(crate) struct RegimeTask {
    pub(crate) client: kube::Client,
    /// The controller managers' `/metrics`.
    pub(crate) controllers: Vec<kube::Client>,
    pub(crate) board: Arc<RegimeBoard>,
    pub(crate) report: watch::Sender<Arc<RegimeReport>>,
    pub(crate) out: mpsc::Sender<Input>,
}

impl RegimeBoard {
    pub(crate) fn new() -> Self {
        Self {
            observer: Mutex::default(),
            clock: Clock::new(),
        }
    }

    /// Takes in what the watch saw.
    pub(crate) fn see(&self, seen: &NodeSeen, control_plane: bool) {
        let now = self.clock.now();
        self.lock().see(now, seen, control_plane);
    }

    /// The Node is gone.
    pub(crate) fn forget(&self, node: &NodeRef) {
        self.lock().forget(node);
    }

    fn lock(&self) -> MutexGuard<'_, Observer> {
        // What is held is evidence for people and for a fallback that has its own caution: a
        // half-taken word does less harm than a watch that dies of another task's panic.
        self.observer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RegimeTask {
    /// Observes until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let _ = stop.run_until_cancelled(self.observe()).await;
    }

    async fn observe(self) {
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), NODE_LEASE_NAMESPACE);
        let mut controller_due = Moment::ORIGIN;
        let mut told = RegimeSeen::default();
        loop {
            let now = self.board.clock.now();
            if now >= controller_due {
                controller_due = now + CONTROLLER_EVERY;
                let controller = self.read_controller().await;
                self.board.lock().controller(controller);
            }
            let next = self.board.lock().poll(self.board.clock.now());
            match next {
                Action::Look(node) => {
                    // From the server's cache: what is a little old will do, and costs etcd nothing.
                    let cached = GetParams::any();
                    let read = leases.get_with(node.name.as_str(), &cached);
                    let read = fault::timed(TIMEOUT, read).await;
                    let now = self.board.clock.now();
                    self.board.lock().looked(now, &node, sort(&node, read));
                }
                Action::Sleep(until) => {
                    if self.tell(&mut told).await.is_err() {
                        return;
                    }
                    tokio::time::sleep_until(self.board.clock.instant(until)).await;
                }
            }
        }
    }

    /// Shows the report, and tells the judge what changed for it.
    async fn tell(&self, told: &mut RegimeSeen) -> Result<(), mpsc::error::SendError<Input>> {
        let report = self.board.lock().report(self.board.clock.now());
        let seen = report.seen();
        if seen != *told {
            tracing::info!(
                regime = seen
                    .regime
                    .map_or("unknown", swimlet_verdict::Regime::as_str),
                unsafe_leases = seen.unsafe_leases,
                "{}",
                report.because,
            );
            *told = seen;
            self.out.send(Input::Regime(seen)).await?;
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

    /// What cannot be read is not known, which is no fault: the pods are there on some control
    /// planes only, and `observe` runs without the right to read them.
    async fn read_controller(&self) -> Controller {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), CONTROLLER_NAMESPACE);
        let params = ListParams::default()
            .labels(CONTROLLER_LABEL)
            .limit(CONTROLLERS_MAX);
        let by_flags = match fault::timed(TIMEOUT, pods.list(&params)).await {
            Ok(pods) => Controller::of(&pods.items),
            Err(fault) => {
                tracing::debug!("cannot read the kube-controller-manager pods: {fault}");
                Controller::default()
            }
        };
        Controller {
            // Their own word comes before that of their command lines.
            source: gauge::read(&self.controllers).await.or(by_flags.source),
            ..by_flags
        }
    }
}

fn sort(node: &NodeRef, read: Result<Lease, Fault>) -> Look {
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
