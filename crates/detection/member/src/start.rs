//! Starts a member and its tasks, for agents and aggregators alike.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};
use swimlet_process::{Clock, OwnMetrics, catalogue, random_seed};

use swimlet_protocol::{Bounded, Identity, MemberRecord, Zone};
use swimlet_roles::MemberEvent;
use swimlet_transport::{Config as TransportConfig, Credentials, Enrolment, Transport};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::driver::{Driver, Setup};
use super::handle::Handle;
use super::seeds;
use super::state::StateFile;
use crate::config::{MemberConfig, Seed};
#[cfg(feature = "test-hooks")]
use crate::swarm::Shared;

/// How often the live peers are saved to the state directory.
const SAVE_PEERS_EVERY: Duration = Duration::from_secs(60);
/// The time for the leave messages to be sent, on as many links as an aggregator has.
const LEAVE_GRACE: Duration = Duration::from_millis(250);

/// The inputs of [`start`].
pub struct Spec {
    /// The identity in its certificate.
    pub identity: Identity,
    /// The zone it runs in.
    pub zone: Zone,
    /// The UDP addresses to listen on.
    pub bind: Vec<SocketAddr>,
    /// The addresses at which others reach it, best first.
    pub advertise: Vec<SocketAddr>,
    /// The members to join through.
    pub seeds: Vec<Seed>,
    /// Further addresses to join through, which need no DNS.
    pub listed_seeds: Option<seeds::Listed>,
    /// The directory for its generation and recent peers.
    pub state_dir: Option<PathBuf>,
    /// Its certificate, key and CA bundle.
    pub credentials: Credentials,
    /// Receives agents' certificate requests; `None` refuses them.
    pub enrolments: Option<mpsc::Sender<Enrolment>>,
    /// Its node's kubelet port; 0 for an aggregator.
    pub kubelet_port: u16,
}

/// A started member.
pub struct Started {
    /// Sends inputs and queries to the member.
    pub handle: Handle,
    /// Its QUIC endpoint.
    pub transport: Transport,
    /// The events that it emits.
    pub events: mpsc::Receiver<MemberEvent>,
    /// Its own entry in the member list.
    pub record: MemberRecord,
}

/// The tasks of a process, each with its name, and the token that ends them all.
pub struct Tasks {
    /// The running tasks. Each returns its name when it ends.
    pub set: JoinSet<&'static str>,
    /// Cancelled to end all tasks.
    pub stop: CancellationToken,
    /// The recorder for tasks spawned from now on; `None` for that of the process.
    pub metrics: Option<OwnMetrics>,
    /// Set if this member is one of thousands in its process.
    #[cfg(feature = "test-hooks")]
    pub shared: Option<Shared>,
}

impl Spec {
    /// Builds the specification from the settings and the credentials obtained for them.
    pub fn from_config(config: &MemberConfig, credentials: Credentials, kubelet_port: u16) -> Self {
        Self {
            identity: config.identity.clone(),
            zone: config.zone.clone(),
            bind: config.bind.clone(),
            advertise: config.advertise.clone(),
            seeds: config.seeds.clone(),
            listed_seeds: None,
            state_dir: config.state_dir.clone(),
            credentials,
            enrolments: None,
            kubelet_port,
        }
    }
}

impl Tasks {
    /// Creates an empty set whose tasks end with `stop`.
    pub fn new(stop: CancellationToken) -> Self {
        Self {
            set: JoinSet::new(),
            stop,
            metrics: None,
            #[cfg(feature = "test-hooks")]
            shared: None,
        }
    }

    /// Stops all tasks, and waits until they have ended.
    pub async fn end(mut self) {
        self.stop.cancel();
        while self.set.join_next().await.is_some() {}
    }

    /// Spawns a task that watches `stop` itself. Ending earlier is a failure.
    pub fn spawn(&mut self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        let metrics = self.metrics.clone();
        self.set.spawn(async move {
            match metrics {
                Some(metrics) => metrics.within(future).await,
                None => future.await,
            }
            name
        });
    }

    /// Spawns a task that is dropped when `stop` is cancelled.
    pub fn spawn_until_stop(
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
pub async fn start(spec: Spec, tasks: &mut Tasks) -> anyhow::Result<Started> {
    let clock = Clock::start();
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
    let (transport, links) = Transport::start(config, spec.credentials).await?;
    let (found_sender, found) = mpsc::channel(1);
    let (needs_seeds, needs_seeds_receiver) = watch::channel(true);
    let setup = Setup {
        cluster: spec.identity.cluster,
        record: record.clone(),
        seeds: seeds::literal(&spec.seeds),
        peers: state.peers().to_vec(),
        seed: random_seed(),
        clock,
        found,
        needs_seeds,
        #[cfg(feature = "test-hooks")]
        shared: tasks.shared.clone(),
    };
    let (driver, handle, events) = Driver::new(setup, transport.clone(), links);
    tasks.spawn("member driver", driver.run(tasks.stop.clone()));
    tasks.spawn_until_stop(
        "seed look-up",
        seeds::watch(
            spec.seeds,
            spec.listed_seeds,
            needs_seeds_receiver,
            found_sender,
        ),
    );
    let save = save_peers_forever(state, handle.clone(), transport.clone());
    tasks.spawn_until_stop("peer memory", save);
    Ok(Started {
        handle,
        transport,
        events,
        record,
    })
}

/// Leaves the mesh gracefully and closes the links.
pub async fn leave(member: &Handle, transport: Transport) {
    member.leave().await;
    // Closing a link discards what it has not sent yet, including the leave messages.
    sleep(LEAVE_GRACE).await;
    transport.shutdown().await;
}

async fn save_peers_forever(mut state: StateFile, member: Handle, transport: Transport) {
    loop {
        let peers: Vec<SocketAddr> = member.peers().await;
        state.save_peers(peers.into_iter());
        let validity = transport.certificate_validity();
        let expiry = validity.until.duration_since(UNIX_EPOCH);
        let expiry = expiry.unwrap_or_default().as_secs_f64();
        metrics::gauge!(catalogue::CERTIFICATE_EXPIRY).set(expiry);
        metrics::gauge!(catalogue::CERTIFICATE_LIFETIME).set(validity.lifetime().as_secs_f64());
        sleep(SAVE_PEERS_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use swimlet_transport::Authority;
    use tokio::time::timeout;

    use super::*;

    /// Otherwise the process would pass its liveness probe although it can send nothing.
    #[tokio::test]
    async fn the_driver_exits_when_its_transport_shuts_down() {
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
            listed_seeds: None,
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
