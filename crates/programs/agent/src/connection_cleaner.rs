//! `swimlet connection-cleaner`: closes this node's connections to a dead node. It enrols
//! like an agent, in a trust domain of its own.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use anyhow::Context;
use swimlet_cleaner::{Cleaner, GROUP, Settings};
use swimlet_member::{Lifetimes, Seed, Tasks, literal_seeds, watch_seeds};
use swimlet_process::{
    Layers, LogFormat, LogLevel, Metrics, Readiness, SettingErrors, Shutdown, admin_router,
    serve_admin, supervise,
};
use swimlet_protocol::{Identity, Role, identity_in};
use swimlet_transport::{Config, Transport, is_local, random_reset_seed};
use tokio::sync::{mpsc, watch};
use tracing::info;

use crate::config::EnrolmentFiles;
use crate::enrol::Enroller;

/// The readiness condition: an aggregator has answered. The kernel test is no part of it, or one
/// unsuitable node would stop every roll-out.
const READY: &str = "aggregator";

/// A connection cleaner's settings, parsed.
#[derive(Clone, Debug)]
pub struct CleanerConfig {
    /// The format of log lines.
    pub log_format: LogFormat,
    /// The log filter.
    pub log_level: LogLevel,
    identity: Identity,
    admin_bind: SocketAddr,
    seeds: Vec<Seed>,
    seeds_file: Option<PathBuf>,
    port: u16,
    files: EnrolmentFiles,
    settings: Settings,
}

struct Enforces(bool);

impl FromStr for Enforces {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "observe" => Ok(Self(false)),
            "enforce" => Ok(Self(true)),
            _ => Err("expected observe or enforce"),
        }
    }
}

impl CleanerConfig {
    /// Parses every setting of a connection cleaner.
    ///
    /// # Errors
    /// All invalid settings, and those in `errors`.
    pub fn parse(layers: &Layers, mut errors: SettingErrors) -> Result<Self, SettingErrors> {
        let log_format = layers.plain("log-format", &mut errors);
        let log_level = layers.plain("log-level", &mut errors);
        let cluster = layers.required("cluster-id", &mut errors);
        let name = layers.required("name", &mut errors);
        let hosts: Vec<IpAddr> = layers.list("host-ips", &mut errors);
        let host_ip = hosts
            .first()
            .copied()
            .unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let [port, admin_port] = ["cleaner-port", "admin-port"]
            .map(|key| layers.required(key, &mut errors).map(NonZeroU16::get));
        let seeds = layers.list("seeds", &mut errors);
        let seeds_file = layers.optional("seeds-file", &mut errors);
        if !layers.is_set("seeds") && !layers.is_set("seeds-file") {
            errors.add("seeds or seeds-file is required, to reach the aggregators".to_owned());
        }
        let mode = layers.required::<Enforces>("cleaner-mode", &mut errors);
        let spared_ports = layers.list("spared-ports", &mut errors);
        let [token, authorities, state_dir, netns_dir] =
            ["token-file", "ca-file", "state-dir", "netns-dir"]
                .map(|key| layers.required(key, &mut errors));
        let config = || {
            let host = Identity {
                cluster: cluster?,
                role: Role::Agent,
                name: name?,
            };
            Some(Self {
                log_format: log_format?,
                log_level: log_level?,
                identity: identity_in(GROUP, &host),
                admin_bind: SocketAddr::new(host_ip, admin_port?),
                seeds,
                seeds_file,
                port: port?,
                files: EnrolmentFiles {
                    token: token?,
                    authorities: authorities?,
                    state_dir: state_dir?,
                },
                settings: Settings {
                    enforces: mode?.0,
                    spared_ports,
                    netns_dir: netns_dir?,
                },
            })
        };
        config().filter(|_| errors.is_empty()).ok_or(errors)
    }
}

/// Returns the same port on all addresses of the same IP family.
fn unspecified(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, address.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, address.port()).into(),
    }
}

/// Runs a connection cleaner until it receives a signal.
///
/// # Errors
/// If its ports cannot be bound, or a task fails.
pub async fn run(config: CleanerConfig, mut shutdown: Shutdown) -> anyhow::Result<()> {
    let metrics = Metrics::install_cleaner().context("cannot set up metrics")?;
    let (readiness, mut tasks) = (Readiness::new(&[READY]), Tasks::new(shutdown.stop_token()));
    // A kubelet behind NAT can report an address that the host does not have.
    let address = Some(config.admin_bind).filter(|address| is_local(*address));
    let address = address.unwrap_or(unspecified(config.admin_bind));
    let listener = tokio::net::TcpListener::bind(address).await;
    let listener = listener.with_context(|| format!("cannot bind {address}; change admin-port"))?;
    let router = admin_router(metrics, readiness.clone());
    let serve = serve_admin(listener, router, tasks.stop.clone());
    tasks.spawn("admin endpoint", serve);

    let (identity, signers) = (config.identity, config.seeds.clone());
    let mut enroller = Enroller::new(identity.clone(), signers, config.files, Lifetimes::SHIPPED)
        .with_seeds_file(config.seeds_file.clone());
    enroller.port = Some(config.port);
    let credentials = tokio::select! {
        credentials = enroller.obtain() => credentials,
        signal = shutdown.signalled() => {
            info!(signal, "stopping before a certificate was obtained");
            return Ok(());
        }
    };
    let listen = vec![SocketAddr::new(unspecified(address).ip(), 0)];
    let endpoint = Config {
        // The cleaner dials its links itself, so no stranger gets as far as a handshake.
        handshakes_max: 0,
        // Revocations concern nodes, and a cleaner accepts only aggregators.
        revocation_interval: Duration::from_hours(1),
        ..Config::new(identity.clone(), listen, random_reset_seed())
    };
    let (transport, events) = Transport::start_opaque(endpoint, credentials).await?;
    let renewal = enroller.renew_forever(transport.clone());
    tasks.spawn_until_stop("certificate renewal", renewal);

    let listed = config
        .seeds_file
        .map(|file| crate::follow_seeds_file(file, &mut tasks));
    let (lacks_link, needs_seeds) = watch::channel(true);
    let (found, aggregators) = mpsc::channel(1);
    found.try_send(literal_seeds(&config.seeds))?;
    tasks.spawn_until_stop(
        "seeds",
        watch_seeds(config.seeds, listed, needs_seeds, found),
    );

    info!(%identity, enforces = config.settings.enforces, "connection cleaner started");
    let cleaner = Cleaner {
        settings: config.settings,
        transport: transport.clone(),
        events,
        aggregators,
        port: config.port,
        lacks_link,
    };
    tasks.spawn_until_stop("cleaner", cleaner.run(move || readiness.set(READY, true)));
    supervise(tasks.set, shutdown, || transport.shutdown()).await
}
