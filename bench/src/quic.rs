//! QUIC endpoints that only probe each other, as a lower bound on the cost of any mesh over QUIC.
//!
//! CPU times differ between machines, so a member's cost is also given as a multiple of this baseline.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use quinn::{ClientConfig, Connection, Endpoint, ServerConfig, TransportConfig};
use rustls::RootCertStore;
use rustls::pki_types::PrivateKeyDer;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use crate::figures::{Figure, Unit};

const NAME: &str = "endpoint";
/// The probe interval of the [`Alone`] endpoint.
const TURN: Duration = Duration::from_secs(1);
/// A payload of the average size of a swimlet probe.
const PROBE: &[u8] = &[0; 30];
/// The target for a member's CPU time, as a multiple of a bare endpoint's: 5,000 endpoints used 0.38 cores, and the
/// target for 5,000 members is at most one core.
const MEMBER_TIMES: f64 = 2.6;

/// A bare endpoint on its own thread, like an agent in its process. It probes one of ten peers each second. It uses
/// quinn's timers and sockets for tokio, which wake it more often than an agent's own do.
pub(crate) struct Alone {
    thread: JoinHandle<anyhow::Result<()>>,
    stop: oneshot::Sender<()>,
    _others: JoinSet<()>,
}

/// Returns the figures that compare a member with a bare endpoint. Both arguments are CPU milliseconds per second.
pub(crate) fn beside(member_ms: f64, endpoint_ms: f64) -> [Figure; 2] {
    [
        Figure::new(
            "CPU time of a bare QUIC endpoint",
            Unit::CpuMillis,
            endpoint_ms,
        ),
        Figure::new(
            "CPU time relative to that endpoint",
            Unit::Ratio,
            member_ms / endpoint_ms,
        )
        .aim(MEMBER_TIMES),
    ]
}

fn settings() -> anyhow::Result<(ServerConfig, ClientConfig)> {
    let own = rcgen::generate_simple_self_signed([NAME.to_owned()])?;
    let certificate = own.cert.der().clone();
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let mut trusted = RootCertStore::empty();
    trusted.add(certificate.clone())?;
    let mut transport = TransportConfig::default();
    transport.mtu_discovery_config(None);
    let transport = Arc::new(transport);
    let mut server = ServerConfig::with_single_cert(vec![certificate], key)?;
    server.transport_config(transport.clone());
    let mut client = ClientConfig::with_root_certificates(Arc::new(trusted))?;
    client.transport_config(transport);
    Ok((server, client))
}

impl Alone {
    /// The name of its thread.
    pub(crate) const THREAD: &str = "alone";
    const LINKS: usize = 10;

    /// Starts the endpoint. Its peers run on the runtime `beside`.
    #[expect(clippy::disallowed_methods, reason = "a thread of a benchmark")]
    pub(crate) fn start(beside: &Handle) -> anyhow::Result<Self> {
        let _context = beside.enter();
        let (server, client) = settings()?;
        let mut others = JoinSet::new();
        let mut addresses = Vec::new();
        for _ in 0..Self::LINKS {
            addresses.push(listen(&server, &mut others)?.local_addr()?);
        }
        let (stop, stopped) = oneshot::channel();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name(Self::THREAD.to_owned());
        let thread = thread.spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    ended = probe_each_second(&addresses, client) => ended,
                    _ = stopped => Ok(()),
                }
            })
        })?;
        Ok(Self {
            thread,
            stop,
            _others: others,
        })
    }

    /// Stops the endpoint.
    ///
    /// # Errors
    /// If it stopped probing before this call.
    pub(crate) fn end(self) -> anyhow::Result<()> {
        drop(self.stop);
        let ended = self.thread.join();
        ended.map_err(|_| anyhow!("the QUIC endpoint on its own thread panicked"))?
    }
}

async fn probe_each_second(others: &[SocketAddr], client: ClientConfig) -> anyhow::Result<()> {
    let mut endpoint = Endpoint::client((Ipv4Addr::LOCALHOST, 0).into())?;
    endpoint.set_default_client_config(client);
    let mut links = Vec::new();
    for other in others {
        links.push(endpoint.connect(*other, NAME)?.await?);
    }
    let mut turns = interval(TURN);
    for link in links.iter().cycle() {
        turns.tick().await;
        link.send_datagram(Bytes::from_static(PROBE))?;
        // Ignore a lost reply. A closed link is detected at the next probe.
        let _ = timeout(TURN, link.read_datagram()).await;
    }
    Ok(())
}

/// Creates an endpoint that answers probes, in a task added to `tasks`.
fn listen(server: &ServerConfig, tasks: &mut JoinSet<()>) -> anyhow::Result<Endpoint> {
    let endpoint = Endpoint::server(server.clone(), (Ipv4Addr::LOCALHOST, 0).into())?;
    tasks.spawn(accept(endpoint.clone()));
    Ok(endpoint)
}

async fn accept(endpoint: Endpoint) {
    let mut links = JoinSet::new();
    while let Some(incoming) = endpoint.accept().await {
        if let Ok(link) = incoming.await {
            links.spawn(answer(link));
        }
    }
}

async fn answer(link: Connection) {
    while let Ok(probe) = link.read_datagram().await {
        if link.send_datagram(probe).is_err() {
            return;
        }
    }
}
