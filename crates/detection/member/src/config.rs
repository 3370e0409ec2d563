//! The settings that agents and aggregators share.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::str::FromStr;

use swimlet_process::{Layers, LogFormat, LogLevel, SettingErrors, SettingsFor};
use swimlet_protocol::{ADDRESSES_MAX, ClusterId, Identity, NodeName, Role, Zone};

/// Outside the NodePort and ephemeral ranges, and next to Kubernetes' own ports.
const AGENT_PORT: u16 = 10_270;
/// Differs from the agents' port, so that an aggregator can share a host with an agent.
const AGGREGATOR_PORT: u16 = 10_271;
const AGENT_ADMIN_PORT: u16 = 10_272;
const AGGREGATOR_ADMIN_PORT: u16 = 10_273;
/// A few seeds suffice, because one name can resolve to many addresses.
const SEEDS_MAX: usize = 16;

/// The settings that agents and aggregators share, parsed.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// The identity that its certificate must have.
    pub identity: Identity,
    /// The zone it runs in; empty if unknown.
    pub zone: Zone,
    /// Where the mesh port is bound, at most one address per family.
    pub bind: Vec<SocketAddr>,
    /// The addresses at which others reach it, best first.
    pub advertise: Vec<SocketAddr>,
    /// The members to join through.
    pub seeds: Vec<Seed>,
    /// The directory for state that survives a restart.
    pub state_dir: Option<PathBuf>,
    /// The address of `/livez`, `/readyz` and `/metrics`.
    pub admin_bind: SocketAddr,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// The log filter.
    pub log_level: LogLevel,
}

/// `HOST:PORT`, where the host is an address or a DNS name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    /// An IP address or a DNS name.
    pub host: String,
    /// The port, never 0.
    pub port: u16,
}

/// The error for a seed that is not `HOST:PORT`.
#[derive(Debug, thiserror::Error)]
#[error("expected HOST:PORT (put an IPv6 address in brackets)")]
pub struct SeedError;

impl MemberConfig {
    /// Parses the shared settings, and adds each problem to `errors`.
    pub fn parse(layers: &Layers, errors: &mut SettingErrors) -> Option<Self> {
        let role = match layers.role() {
            SettingsFor::Aggregator => Role::Aggregator,
            SettingsFor::Agent | SettingsFor::Both | SettingsFor::Fencer | SettingsFor::Client => {
                Role::Agent
            }
        };
        let cluster = layers.required::<ClusterId>("cluster-id", errors);
        let name = layers.required::<NodeName>("name", errors);
        let zone = layers.plain("zone", errors);
        let hosts = layers.list::<IpAddr>("advertise", errors);
        let port = port_or(mesh_port(role), layers.optional("mesh-port", errors));
        let bind = bind_addresses(layers, port, &hosts, errors);
        let seeds = layers.list::<Seed>("seeds", errors);
        if seeds.len() > SEEDS_MAX {
            errors.add(format!(
                "seeds has {} entries; the limit is {SEEDS_MAX}",
                seeds.len()
            ));
        }
        let state_dir = layers.optional("state-dir", errors);
        let admin_bind = admin_address(layers, role, &hosts, errors);
        let log_format = layers.plain("log-format", errors);
        let log_level = layers.plain("log-level", errors);
        Some(Self {
            identity: Identity {
                cluster: cluster?,
                role,
                name: name?,
            },
            zone: zone?,
            advertise: advertised(&hosts, &bind, port),
            bind,
            seeds,
            state_dir,
            admin_bind: admin_bind?,
            log_format: log_format?,
            log_level: log_level?,
        })
    }
}

impl FromStr for Seed {
    type Err = SeedError;

    fn from_str(text: &str) -> Result<Self, SeedError> {
        let (host, port) = text.rsplit_once(':').ok_or(SeedError)?;
        let bracketed = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
        let host = bracketed.unwrap_or(host);
        let is_name = |h: &str| !h.is_empty() && !h.contains([':', '/', '[', ']', ' ']);
        let is_valid = match bracketed {
            Some(h) => h.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()),
            None => is_name(host),
        };
        match port.parse() {
            Ok(port) if is_valid && port != 0 => Ok(Self {
                host: host.to_owned(),
                port,
            }),
            _ => Err(SeedError),
        }
    }
}

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Returns a role's default mesh port.
pub const fn mesh_port(role: Role) -> u16 {
    match role {
        Role::Agent => AGENT_PORT,
        Role::Aggregator => AGGREGATOR_PORT,
    }
}

fn port_or(default: u16, set: Option<NonZeroU16>) -> u16 {
    set.map_or(default, NonZeroU16::get)
}

fn bind_addresses(
    layers: &Layers,
    port: u16,
    hosts: &[IpAddr],
    errors: &mut SettingErrors,
) -> Vec<SocketAddr> {
    if hosts.is_empty() {
        errors.add(
            "advertise is required: the IP addresses at which other members reach this host".into(),
        );
    }
    if hosts.len() > ADDRESSES_MAX {
        errors.add(format!(
            "advertise has {} addresses; the limit is {ADDRESSES_MAX}",
            hosts.len()
        ));
    }
    if let Some(ip) = hosts
        .iter()
        .find(|ip| ip.is_unspecified() || ip.is_multicast())
    {
        errors.add(format!(
            "advertise contains {ip}, which other members cannot connect to"
        ));
    }
    let mut bind = layers.list::<SocketAddr>("mesh-bind", errors);
    if bind.is_empty() {
        bind = [true, false]
            .into_iter()
            .filter_map(|v4| hosts.iter().find(|ip| ip.is_ipv4() == v4))
            .map(|ip| SocketAddr::new(*ip, port))
            .collect();
    }
    let of_family = |v4| bind.iter().filter(|a| a.is_ipv4() == v4).count();
    if of_family(true) > 1 || of_family(false) > 1 {
        errors.add("mesh-bind has two addresses of the same IP family; only one is allowed".into());
    }
    bind
}

/// Pairs each host address with the port that is bound for its IP family.
fn advertised(hosts: &[IpAddr], bind: &[SocketAddr], port: u16) -> Vec<SocketAddr> {
    let port_of = |ip: &IpAddr| {
        bind.iter()
            .find(|b| b.is_ipv4() == ip.is_ipv4())
            .map_or(port, SocketAddr::port)
    };
    hosts
        .iter()
        .map(|ip| SocketAddr::new(*ip, port_of(ip)))
        .collect()
}

fn admin_address(
    layers: &Layers,
    role: Role,
    hosts: &[IpAddr],
    errors: &mut SettingErrors,
) -> Option<SocketAddr> {
    let port = match role {
        Role::Agent => AGENT_ADMIN_PORT,
        Role::Aggregator => AGGREGATOR_ADMIN_PORT,
    };
    let port = port_or(port, layers.optional("admin-port", errors));
    let before = errors.count();
    let set = layers.optional("admin-bind", errors);
    if set.is_none() && errors.count() > before {
        return None;
    }
    // Prometheus and the API server's proxy connect to the host's first address.
    let any: IpAddr = match hosts.first() {
        Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    };
    Some(set.unwrap_or_else(|| SocketAddr::new(any, port)))
}
