//! The cleaner's task: it follows the orders, and sweeps while there is one.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, anyhow};
use swimlet_api::v1::connections::SERVICES_OUTSIDE_CONNTRACK;
use swimlet_process::{
    Clock, catalogue::cleaner::ADDRESSES, catalogue::cleaner::SWEEPS, catalogue::cleaner::WORKING,
};
use swimlet_protocol::Moment;
use swimlet_transport::{OpaqueReceiver, Transport};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::cilium::PIN_DIR;
use crate::data_plane::DataPlane;
use crate::links::Links;
use crate::orders::Targets;
use crate::rules::Settings;
use crate::sweep::{Counted, Sweep};
use crate::wire::{PROBLEM_BYTES_MAX, Status};
use crate::{count_drops, data_plane, kernel, lock};

/// Sweeps follow each other quickly at first, since clients reconnect to the dead pods until
/// kube-proxy has caught up.
const QUICK_FOR: Duration = Duration::from_secs(5);
const QUICK_PAUSE: Duration = Duration::from_millis(200);
const PAUSE: Duration = Duration::from_secs(1);
/// After that, a pause is at least this many times as long as its sweep, up to [`PAUSE_MAX`].
const PAUSE_PER_SWEEP: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How often an idle cleaner repeats a failed kernel test. A module may be loaded after its start.
const RETEST_INTERVAL: Duration = Duration::from_secs(20);
/// How often the data plane is checked. That costs up to as much as a sweep.
const DATA_PLANE_INTERVAL: Duration = Duration::from_mins(5);

/// A connection cleaner.
pub struct Cleaner {
    /// What it may close.
    pub settings: Settings,
    /// Its endpoint, bound in one IP family.
    pub transport: Transport,
    /// The endpoint's events.
    pub events: OpaqueReceiver,
    /// Each new list of the aggregators' addresses.
    pub aggregators: mpsc::Receiver<Vec<SocketAddr>>,
    /// Replaces the ports in those addresses.
    pub port: u16,
    /// Set while an aggregator cannot be reached, so that the list may be out of date.
    pub lacks_link: watch::Sender<bool>,
}

struct Sweeper<'a> {
    settings: Settings,
    links: &'a Links,
    clock: Clock,
    counted: Counted,
    /// The failure of the kernel test. The cleaner does not sweep while there is one.
    test_failure: Option<String>,
    /// The first error of the latest sweep.
    sweep_failure: Option<String>,
    /// The result of the latest check. Direct connections are closed with any.
    data_plane: &'a Mutex<DataPlane>,
}

impl Cleaner {
    /// Runs the cleaner, and calls `answered` whenever an aggregator answers. Returns only if its
    /// transport fails.
    pub async fn run(self, answered: impl Fn()) {
        let clock = Clock::start();
        let links = Links::new(self.transport, clock);
        let data_plane = Mutex::new(DataPlane::Unknown);
        let netns_dir = self.settings.netns_dir.clone();
        let mut sweeper = Sweeper {
            settings: self.settings,
            links: &links,
            clock,
            counted: Counted::default(),
            test_failure: None,
            sweep_failure: None,
            data_plane: &data_plane,
        };
        sweeper.test_kernel().await;
        tokio::select! {
            () = links.follow(self.events, answered) => {}
            never = links.dial(self.port, self.aggregators, self.lacks_link) => match never {},
            never = sweeper.run() => match never {},
            never = check_data_plane(netns_dir, &data_plane) => match never {},
        }
    }
}

impl Sweeper<'_> {
    async fn run(mut self) -> ! {
        loop {
            let targets = lock(&self.links.orders).targets(self.clock.now());
            metrics::gauge!(ADDRESSES).set(targets.len() as f64);
            match targets.newest() {
                _ if self.test_failure.is_some() => {
                    sleep(RETEST_INTERVAL).await;
                    self.test_kernel().await;
                }
                Some(newest) => {
                    let pause = self.sweep(targets, newest).await;
                    sleep(QUICK_PAUSE).await;
                    let _ = timeout(pause - QUICK_PAUSE, self.links.changed.notified()).await;
                }
                None if self.sweep_failure.take().is_some() => self.test_kernel().await,
                None => {
                    self.publish_status();
                    let _ = timeout(RETEST_INTERVAL, self.links.confirmed.notified()).await;
                }
            }
        }
    }

    /// Returns the pause before the next sweep, at least [`QUICK_PAUSE`].
    async fn sweep(&mut self, targets: Targets, newest: Moment) -> Duration {
        let (began, counted) = (self.clock.now(), std::mem::take(&mut self.counted));
        let cilium = lock(self.data_plane).cilium_maps(PIN_DIR.as_ref());
        let sweep = Sweep::new(self.settings.clone(), targets, cilium, counted, self.clock);
        let error = match on_new_thread(|| sweep.run()).await {
            Ok(outcome) => {
                for (id, tally) in outcome.tallies {
                    lock(&self.links.orders).record(id, tally);
                }
                self.counted = outcome.counted;
                outcome.error
            }
            Err(error) => Some(error),
        };
        metrics::counter!(SWEEPS).increment(1);
        self.sweep_failure = error.map(|error| format!("{error:#}"));
        self.publish_status();
        let now = self.clock.now();
        if now.since(newest) < QUICK_FOR {
            QUICK_PAUSE
        } else {
            (now.since(began) * PAUSE_PER_SWEEP).clamp(PAUSE, PAUSE_MAX)
        }
    }

    async fn test_kernel(&mut self) {
        let netns_dir = self.settings.netns_dir.clone();
        let result = on_new_thread(move || kernel::test(&netns_dir)).await;
        self.test_failure = result.flatten().err().map(|error| format!("{error:#}"));
        if self.test_failure.is_none() {
            info!("the kernel test has passed");
        }
        self.publish_status();
    }

    fn publish_status(&self) {
        let failure = self
            .test_failure
            .as_deref()
            .or(self.sweep_failure.as_deref());
        let misses_services = lock(self.data_plane).misses_services();
        let problem = failure.or(misses_services.then_some(SERVICES_OUTSIDE_CONNTRACK));
        let namespaces = kernel::namespaces(&self.settings.netns_dir);
        let status = Status {
            enforces: self.settings.enforces,
            sees_pods: namespaces.is_ok_and(|paths| !paths.is_empty()),
            problem: problem
                .map(|text| text[..text.floor_char_boundary(PROBLEM_BYTES_MAX)].to_owned()),
        };
        metrics::gauge!(WORKING).set(f64::from(u8::from(failure.is_none())));
        let mut orders = lock(&self.links.orders);
        if let Some(error) = failure.filter(|_| orders.status.problem != status.problem) {
            warn!(error, "cannot close connections on this node");
        }
        orders.status = status;
    }
}

async fn check_data_plane(netns_dir: PathBuf, latest: &Mutex<DataPlane>) -> ! {
    let Some(service) = data_plane::known_service() else {
        std::future::pending::<!>().await
    };
    loop {
        let netns_dir = netns_dir.clone();
        let check = move || data_plane::check(service, &netns_dir, PIN_DIR.as_ref());
        match on_new_thread(check).await.flatten() {
            Ok(found) => {
                if found.misses_services() && !lock(latest).misses_services() {
                    warn!(
                        ?found,
                        "{SERVICES_OUTSIDE_CONNTRACK}, and no Cilium map shows the backends, so \
                         only direct connections can be closed; restart this pod if the host's \
                         /sys/fs/bpf was mounted after it started"
                    );
                }
                lock(latest).update(found);
            }
            // The kernel test reports what is missing.
            Err(_) => count_drops("netlink", 1),
        }
        sleep(DATA_PLANE_INTERVAL).await;
    }
}

/// Runs work that enters pods' network namespaces. A thread that stayed in one would keep it alive.
#[expect(clippy::disallowed_methods, reason = "a failure is returned")]
async fn on_new_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> anyhow::Result<T> {
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("sweep".to_owned());
    let started = thread.spawn(move || drop(sender.send(work())));
    started.context("cannot start a thread")?;
    result.await.map_err(|_| anyhow!("a sweep panicked"))
}
