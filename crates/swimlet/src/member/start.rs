//! Starting a member from its configuration: what agents and aggregators share.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use swimlet_mesh::Commons;
use swimlet_protocol::{Bounded, Identity, MemberRecord, Zone};
use swimlet_roles::member::Event;
use swimlet_telemetry::admin::OwnMetrics;
use swimlet_telemetry::{Clock, Tempo, catalogue};
use swimlet_transport::{Config as TransportConfig, Credentials, Enrolment, Transport};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::driver::{Driver, Setup};
use super::handle::Handle;
use super::round_trips::RoundTrips;
use super::seeds;
use super::state::StateFile;
use crate::config::{MemberConfig, Seed};

/// How often the living peers are written down.
const REMEMBER_EVERY: Duration = Duration::from_secs(60);
/// For the goodbyes to leave this host, on as many links as an aggregator has.
const GOODBYE: Duration = Duration::from_millis(250);

/// What a member is started with.
pub(crate) struct Spec {
    pub(crate) identity: Identity,
    pub(crate) zone: Zone,
    pub(crate) bind: Vec<SocketAddr>,
    pub(crate) advertise: Vec<SocketAddr>,
    pub(crate) seeds: Vec<Seed>,
    pub(crate) state_dir: Option<PathBuf>,
    pub(crate) credentials: Credentials,
    /// Where agents go that ask for a certificate.
    pub(crate) enrolments: Option<mpsc::Sender<Enrolment>>,
    /// 0 for an aggregator.
    pub(crate) kubelet_port: u16,
}

/// A started member.
pub(crate) struct Started {
    pub(crate) handle: Handle,
    pub(crate) transport: Transport,
    pub(crate) events: mpsc::Receiver<Event>,
    pub(crate) record: MemberRecord,
}

/// The tasks of a process, each with its name, and the token that ends them all.
pub(crate) struct Tasks {
    pub(crate) set: JoinSet<&'static str>,
    pub(crate) stop: CancellationToken,
    /// Where the tasks to come record their metrics, if not with the process.
    pub(crate) metrics: Option<OwnMetrics>,
    /// Where this member is one of thousands in its process.
    pub(crate) crowd: Option<Crowd>,
}

/// What thousands of members in one process share.
#[derive(Clone)]
pub(crate) struct Crowd {
    pub(crate) names: Commons,
    pub(crate) round_trips: Arc<RoundTrips>,
    /// Descriptors for checks of kubelets' ports. Where a zone dies these would take all that the process may
    /// have, and leave the aggregators none to write with.
    pub(crate) check_places: Arc<Semaphore>,
    /// How fast their clocks go.
    pub(crate) tempo: &'static Tempo,
}

impl Spec {
    /// What `config` asks for, with the credentials that it led to.
    pub(crate) fn from_config(
        config: &MemberConfig,
        credentials: Credentials,
        kubelet_port: u16,
    ) -> Self {
        Self {
            identity: config.identity.clone(),
            zone: config.zone.clone(),
            bind: config.bind.clone(),
            advertise: config.advertise.clone(),
            seeds: config.seeds.clone(),
            state_dir: config.state_dir.clone(),
            credentials,
            enrolments: None,
            kubelet_port,
        }
    }
}

impl Tasks {
    /// No task yet; `stop` will end those to come.
    pub(crate) fn new(stop: CancellationToken) -> Self {
        Self {
            set: JoinSet::new(),
            stop,
            metrics: None,
            crowd: None,
        }
    }

    /// Ends them all, and waits until they have ended.
    pub(crate) async fn end(mut self) {
        self.stop.cancel();
        while self.set.join_next().await.is_some() {}
    }

    /// Runs a task that ends by itself when `stop` is called, and is missed when it ends before.
    pub(crate) fn spawn(
        &mut self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let metrics = self.metrics.clone();
        self.set.spawn(async move {
            match metrics {
                Some(metrics) => metrics.within(future).await,
                None => future.await,
            }
            name
        });
    }

    /// Runs a task that is dropped when `stop` is called.
    pub(crate) fn spawn_until_stop(
        &mut self,
        name: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let stop = self.stop.clone();
        self.spawn(name, async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = future => {}
            }
        });
    }
}

/// Binds the mesh port and starts the member's tasks.
pub(crate) async fn start(spec: Spec, tasks: &mut Tasks) -> anyhow::Result<Started> {
    let crowd = tasks.crowd.as_ref();
    let clock = crowd.map_or_else(Clock::start, |crowd| Clock::among(crowd.tempo));
    let mut state = StateFile::open(spec.state_dir.as_deref());
    let record = MemberRecord {
        role: spec.identity.role,
        name: spec.identity.name.clone(),
        generation: state.next_generation(),
        zone: spec.zone,
        addresses: Bounded::fill(&mut spec.advertise.into_iter()),
        kubelet_port: spec.kubelet_port,
    };
    let config = TransportConfig {
        enrolments: spec.enrolments,
        ..TransportConfig::new(spec.identity.clone(), spec.bind, state.reset_seed())
    };
    let config = by_clock(config, clock);
    let (transport, links) = Transport::start(config, spec.credentials).await?;
    let (found_sender, found) = mpsc::channel(1);
    let (seeks, seeking) = watch::channel(true);
    let setup = Setup {
        cluster: spec.identity.cluster,
        record: record.clone(),
        seeds: seeds::literal(&spec.seeds),
        peers: state.peers().to_vec(),
        seed: ambient_seed(),
        clock,
        found,
        seeks,
        crowd: tasks.crowd.clone(),
    };
    let (driver, handle, events) = Driver::new(setup, transport.clone(), links);
    tasks.spawn("member driver", driver.run(tasks.stop.clone()));
    tasks.spawn_until_stop(
        "seed look-up",
        seeds::watch(spec.seeds, seeking, found_sender),
    );
    let remember = remember_peers(state, handle.clone(), transport.clone());
    tasks.spawn_until_stop("peer memory", remember);
    Ok(Started {
        handle,
        transport,
        events,
        record,
    })
}

/// The same patience by a clock that may go slower.
fn by_clock(config: TransportConfig, clock: Clock) -> TransportConfig {
    TransportConfig {
        handshake_timeout: clock.takes(config.handshake_timeout),
        dial_attempt_timeout: clock.takes(config.dial_attempt_timeout),
        sync_timeout: clock.takes(config.sync_timeout),
        // Of a link, for its life.
        idle_timeout: clock.may_take(config.idle_timeout),
        ..config
    }
}

/// Says goodbye to the neighbours and closes the links.
pub(crate) async fn leave(member: &Handle, transport: Transport) {
    member.leave().await;
    // Closing a link discards what it has not sent yet, goodbyes included.
    sleep(GOODBYE).await;
    transport.shutdown().await;
}

/// The seed of a member's random choices: each start's own.
pub(crate) fn ambient_seed() -> u64 {
    // The standard library seeds its hashers from the operating system.
    RandomState::new().build_hasher().finish()
}

async fn remember_peers(mut state: StateFile, member: Handle, transport: Transport) {
    loop {
        let peers: Vec<SocketAddr> = member.peers().await;
        state.remember(peers.into_iter());
        let validity = transport.certificate_validity();
        let expiry = validity.until.duration_since(UNIX_EPOCH);
        let expiry = expiry.unwrap_or_default().as_secs_f64();
        metrics::gauge!(catalogue::CERTIFICATE_EXPIRY).set(expiry);
        metrics::gauge!(catalogue::CERTIFICATE_LIFETIME).set(validity.lifetime().as_secs_f64());
        sleep(REMEMBER_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use swimlet_transport::ca::Authority;
    use tokio::time::timeout;

    use super::*;

    /// Guards against a member that is mute for good and says that it lives.
    #[tokio::test]
    async fn without_its_transport_a_member_ends() {
        let identity: Identity = "spiffe://test/node/a".parse().unwrap();
        let authority = Authority::new(&identity.cluster).unwrap();
        let issued = authority
            .issue(&identity, Duration::from_secs(3_600))
            .unwrap();
        let spec = Spec {
            identity,
            zone: Zone::default(),
            bind: vec![SocketAddr::from(([127, 0, 0, 1], 0))],
            advertise: Vec::new(),
            seeds: Vec::new(),
            state_dir: None,
            credentials: Credentials::from_pem(
                &issued.certificate_pem,
                &issued.key_pem,
                &authority.pem(),
            ),
            enrolments: None,
            kubelet_port: 0,
        };
        let mut tasks = Tasks::new(CancellationToken::new());
        let started = start(spec, &mut tasks).await.unwrap();
        started.transport.shutdown().await;
        let driver = async {
            while let Some(ended) = tasks.set.join_next().await {
                if ended.unwrap() == "member driver" {
                    return;
                }
            }
        };
        timeout(Duration::from_secs(60), driver).await.unwrap();
        tasks.end().await;
    }
}
