//! Pod-network monitoring on real sockets. [`swimlet_podnet`] has the rules.
//!
//! A [`probe`] runs in the pod network of every node. It reports to the [`leader`] directly, or
//! through the [`relay`] in its node's agent. Nothing here depends on Kubernetes.

mod echo;
mod leader;
mod probe;
mod relay;
mod route;
mod udp;

use std::net::SocketAddr;
use std::num::ParseIntError;
use std::str::FromStr;
use std::time::Duration;

pub use leader::{Change, Leader, Spec as LeaderSpec};
pub use probe::{Probe, Spec as ProbeSpec, answer_echoes};
pub use relay::Relay;
use swimlet_process::{Layers, SettingErrors};
pub use swimlet_protocol::identity_in;
use swimlet_protocol::{ClusterId, Identity, trust_domain_of};
use swimlet_transport::Config;

/// The prefix of the probes' trust domain.
pub const GROUP: &str = "pod-network";

/// The two consecutive UDP ports of pod-network monitoring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports(u16);

impl Ports {
    /// Returns the ports if the setting `pod-network` is on.
    pub fn if_enabled(layers: &Layers, errors: &mut SettingErrors) -> Option<Self> {
        let enabled = layers.required::<bool>("pod-network", errors);
        let ports = layers.required("pod-network-port", errors);
        ports.filter(|_| enabled == Some(true))
    }

    /// The QUIC port of the probes and the leader.
    #[must_use]
    pub const fn quic(self) -> u16 {
        self.0
    }

    /// The port of the probes' echo service and the agents' relay.
    #[must_use]
    pub const fn plain(self) -> u16 {
        self.0 + 1
    }
}

impl FromStr for Ports {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text
            .parse()
            .map_err(|error: ParseIntError| error.to_string())?
        {
            0 | u16::MAX => Err("expected a port from 1 to 65534".to_owned()),
            port => Ok(Self(port)),
        }
    }
}

/// Returns the trust domain of a cluster's probes. It differs from the cluster's own, so the host
/// mesh of any release refuses a probe's certificate.
#[must_use]
pub fn trust_domain(cluster: &ClusterId) -> ClusterId {
    trust_domain_of(GROUP, cluster)
}

/// Returns the identity in the probes' trust domain that corresponds to one in the host mesh.
#[must_use]
pub fn identity_for(host: &Identity) -> Identity {
    identity_in(GROUP, host)
}

fn transport_config(identity: Identity, listen: Vec<SocketAddr>) -> Config {
    Config {
        // Links are short-lived here, so most attempts to fetch revocations find none.
        revocation_interval: Duration::from_secs(300),
        ..Config::new(identity, listen, swimlet_transport::random_reset_seed())
    }
}

#[cfg(test)]
mod tests {
    use swimlet_protocol::CLUSTER_ID_BYTES_MAX;

    use super::*;

    /// Consecutive releases must agree on it.
    #[test]
    fn every_cluster_has_a_trust_domain_of_its_own() {
        let domain = |id: &str| trust_domain(&id.parse().unwrap()).to_string();
        assert_eq!(domain("prod"), "pod-network.prod");
        let long = "x".repeat(CLUSTER_ID_BYTES_MAX - 1);
        assert_ne!(domain(&format!("{long}a")), domain(&format!("{long}b")));
    }

    #[test]
    fn both_ports_must_exist() {
        let ports: Ports = "10275".parse().unwrap();
        assert_eq!((ports.quic(), ports.plain()), (10_275, 10_276));
        for text in ["0", "65535", "65536", "x"] {
            assert!(text.parse::<Ports>().is_err(), "{text}");
        }
    }
}
