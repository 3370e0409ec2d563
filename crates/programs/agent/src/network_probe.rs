//! `swimlet network-probe`: a member of the pod-network group. It enrols like an agent, in a trust
//! domain of its own.

use std::net::{IpAddr, SocketAddr};

use swimlet_member::{Lifetimes, Seed, Tasks};
use swimlet_netprobe::{Ports, Probe, ProbeSpec, answer_echoes, identity_for};
use swimlet_process::{Clock, Layers, LogFormat, LogLevel, SettingErrors, Shutdown, supervise};
use swimlet_protocol::{Identity, Role};
use tracing::info;

use crate::config::EnrolmentFiles;
use crate::enrol::Enroller;

/// A network probe's settings, parsed.
#[derive(Clone, Debug)]
pub struct ProbeConfig {
    /// The format of log lines.
    pub log_format: LogFormat,
    /// The log filter.
    pub log_level: LogLevel,
    identity: Identity,
    address: IpAddr,
    ports: Ports,
    seeds: Vec<Seed>,
    relay: Option<SocketAddr>,
    files: EnrolmentFiles,
}

impl ProbeConfig {
    /// Parses every setting of a network probe.
    ///
    /// # Errors
    /// All invalid settings, and those in `errors`.
    pub fn parse(layers: &Layers, mut errors: SettingErrors) -> Result<Self, SettingErrors> {
        let log_format = layers.plain("log-format", &mut errors);
        let log_level = layers.plain("log-level", &mut errors);
        let cluster = layers.required("cluster-id", &mut errors);
        let name = layers.required("name", &mut errors);
        let address = layers.required::<IpAddr>("pod-ip", &mut errors);
        let hosts = layers.list::<IpAddr>("host-ips", &mut errors);
        let ports = layers.required::<Ports>("pod-network-port", &mut errors);
        let seeds = layers.list::<Seed>("seeds", &mut errors);
        if !layers.is_set("seeds") && !layers.is_set("host-ips") {
            errors.add("seeds or host-ips is required, to reach the aggregators".to_owned());
        }
        let [token, authorities, state_dir] =
            ["token-file", "ca-file", "state-dir"].map(|key| layers.required(key, &mut errors));
        let config = || {
            let (address, ports) = (address?, ports?);
            let host = hosts
                .iter()
                .find(|host| host.is_ipv4() == address.is_ipv4());
            Some(Self {
                log_format: log_format?,
                log_level: log_level?,
                identity: identity_for(&Identity {
                    cluster: cluster?,
                    role: Role::Agent,
                    name: name?,
                }),
                address,
                ports,
                seeds,
                relay: host.map(|host| SocketAddr::new(*host, ports.plain())),
                files: EnrolmentFiles {
                    token: token?,
                    authorities: authorities?,
                    state_dir: state_dir?,
                },
            })
        };
        config().filter(|_| errors.is_empty()).ok_or(errors)
    }
}

/// Runs a network probe until it is told to stop.
///
/// # Errors
/// If its ports cannot be bound, or a task fails.
pub async fn run(config: ProbeConfig, mut shutdown: Shutdown) -> anyhow::Result<()> {
    let relay = config.relay.map(|relay| Seed {
        host: relay.ip().to_string(),
        port: relay.port(),
    });
    let signers = config.seeds.iter().cloned().chain(relay).collect();
    let identity = config.identity;
    let mut enroller = Enroller::new(identity.clone(), signers, config.files, Lifetimes::SHIPPED);
    let credentials = tokio::select! {
        credentials = enroller.obtain() => credentials,
        never = answer_echoes(config.address, config.ports) => match never {},
        signal = shutdown.signalled() => {
            info!(signal, "stopping before a certificate was obtained");
            return Ok(());
        }
    };
    let spec = ProbeSpec {
        identity: identity.clone(),
        address: config.address,
        ports: config.ports,
        seeds: config.seeds,
        relay: config.relay,
        credentials,
        clock: Clock::start(),
    };
    let probe = Probe::start(spec).await?;
    let mut tasks = Tasks::new(shutdown.stop_token());
    let renewal = enroller.renew_forever(probe.transport().clone());
    tasks.spawn_until_stop("certificate renewal", renewal);
    tasks.spawn("probe", probe.run(tasks.stop.clone().cancelled_owned()));
    info!(%identity, address = %config.address, "network probe started");
    supervise(tasks.set, shutdown, || async {}).await
}
