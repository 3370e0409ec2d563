//! Runs [`Election`] over the fencers' Lease.
//!
//! The election only avoids duplicate work. Safety comes from the preconditions of each write.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::PostParams;
use kube::{Api, Client};
use swimlet_cluster::Fault;
use swimlet_cluster::election::{Action, Election, Record, Seen, Timing};
use swimlet_cluster::fault::timed;
use swimlet_protocol::Moment;
use swimlet_telemetry::catalogue::fencer::LEADER;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const LEASE: &str = "swimlet-fencer";
const TIMING: Timing = Timing::DEFAULT;

/// Whether this process leads.
pub(crate) struct Leadership(watch::Receiver<Option<Instant>>);

impl Leadership {
    pub(crate) fn leads(&self) -> bool {
        self.0.borrow().is_some_and(|until| Instant::now() < until)
    }
}

pub(crate) struct Candidate {
    api: Api<Lease>,
    identity: String,
    /// The Lease as it was last read or written, on which the next write is based.
    lease: Lease,
    leads_until: watch::Sender<Option<Instant>>,
}

impl Candidate {
    pub(crate) fn new(client: Client, namespace: &str, identity: String) -> (Self, Leadership) {
        let (leads_until, receiver) = watch::channel(None);
        let candidate = Self {
            api: Api::namespaced(client, namespace),
            identity,
            lease: Lease::default(),
            leads_until,
        };
        (candidate, Leadership(receiver))
    }

    /// Runs for leader until `stop`, and then releases the Lease.
    pub(crate) async fn run(
        mut self,
        failed_nodes: impl Fn() -> Vec<String>,
        stop: CancellationToken,
    ) {
        let origin = Instant::now();
        let now = || Moment::ORIGIN + origin.elapsed();
        let instant = |moment: Moment| origin + Duration::from_micros(moment.as_micros());
        let seed = swimlet_process::random_seed();
        let mut election = Election::new(now(), self.identity.clone(), TIMING, seed);
        let mut stopping = false;
        loop {
            if stop.is_cancelled() && !std::mem::replace(&mut stopping, true) {
                election.stop(now());
            }
            election.suspect(now(), failed_nodes());
            let action = election.poll(now());
            self.publish(election.leads_until(now()).map(instant));
            match action {
                Action::Stopped => return,
                Action::Sleep(until) => tokio::select! {
                    () = tokio::time::sleep_until(instant(until)) => {}
                    () = stop.cancelled(), if !stopping => {}
                },
                call => {
                    let sent = now();
                    let seen = self.call(call).await;
                    election.handle(sent, now(), call, seen);
                }
            }
        }
    }

    fn publish(&self, until: Option<Instant>) {
        match (self.leads_until.send_replace(until), until) {
            (None, Some(_)) => tracing::info!("became the leader"),
            (Some(_), None) => tracing::info!("stopped leading"),
            _ => {}
        }
        metrics::gauge!(LEADER).set(f64::from(until.is_some()));
    }

    async fn call(&mut self, action: Action) -> Seen {
        let (params, next) = (PostParams::default(), self.next(action));
        let answer = match action {
            Action::Read => timed(TIMING.call, self.api.get(LEASE)).await,
            Action::Create => timed(TIMING.call, self.api.create(&params, &next)).await,
            _ => timed(TIMING.call, self.api.replace(LEASE, &params, &next)).await,
        };
        match answer {
            Ok(lease) => {
                self.lease = lease;
                Seen::Record(self.record())
            }
            Err(Fault::NotFound) => {
                self.lease = Lease::default();
                Seen::Absent
            }
            Err(Fault::Conflict | Fault::AlreadyExists) => Seen::Conflict,
            Err(fault) => {
                tracing::warn!(lease = LEASE, "leader election request failed: {fault}");
                Seen::Failed {
                    after: fault.retry_after(),
                }
            }
        }
    }

    fn next(&self, action: Action) -> Lease {
        let mut lease = self.lease.clone();
        lease.metadata.name = Some(LEASE.to_owned());
        let spec = lease.spec.get_or_insert_default();
        let (holder, seconds) = match action {
            Action::Release => (String::new(), 1),
            _ => (self.identity.clone(), TIMING.lease.as_secs()),
        };
        spec.holder_identity = Some(holder);
        spec.lease_duration_seconds = seconds.try_into().ok();
        spec.renew_time = Some(MicroTime(Timestamp::now()));
        if action != Action::Renew {
            spec.acquire_time.clone_from(&spec.renew_time);
        }
        let transitions = spec.lease_transitions.get_or_insert(0);
        *transitions = transitions.saturating_add((action == Action::Acquire).into());
        lease
    }

    fn record(&self) -> Record {
        let spec = self.lease.spec.clone().unwrap_or_default();
        let seconds = spec.lease_duration_seconds.unwrap_or_default();
        Record {
            holder: spec.holder_identity.unwrap_or_default(),
            duration: Duration::from_secs(seconds.try_into().unwrap_or_default()),
            renewed: spec.renew_time.map(|time| time.0.as_microsecond()),
            acquired: spec.acquire_time.map(|time| time.0.as_microsecond()),
            transitions: spec.lease_transitions.unwrap_or_default(),
        }
    }
}
