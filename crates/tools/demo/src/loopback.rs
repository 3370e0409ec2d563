//! Production members of a whole cluster in one process, each host on its own loopback address. The
//! demo and the swarm benchmarks use them.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Context;
use kube::Config;
use swimlet_fake_api::claim_subnet;
use swimlet_kube_io::{Clients, ElectionConfig, KubeClientConfig, Mode, Timing};
use swimlet_process::{Readiness, random_seed};
use swimlet_protocol::{ClusterId, Identity, NodeName, Role, Zone};
use swimlet_transport::{Authority, Credentials, Issued};

use swimlet_agent as agent;
use swimlet_aggregator as aggregator;
use swimlet_member::{MemberSpec, Seed, Subscriber, mesh_port};

/// The number of aggregators, as in the manifests. They run on the first hosts.
pub const AGGREGATORS: u16 = 3;
/// The namespace of the aggregators' Lease.
pub const NAMESPACE: &str = "swimlet-system";
/// Longer than any demo or benchmark runs.
const CERTIFICATE_VALIDITY: Duration = Duration::from_secs(24 * 3_600);

/// Builds the specs of a loopback cluster's members. Hosts are numbered from 1.
pub struct Loopback {
    /// The cluster ID.
    pub cluster: ClusterId,
    authority: Authority,
    subscriber: Subscriber,
    /// Second byte of the addresses, so that two clusters can share a machine.
    octet: u8,
}

/// A member's name and location.
pub struct Place {
    /// The name in its certificate.
    pub name: NodeName,
    /// Its zone.
    pub zone: Zone,
    /// Its host's number, from 1.
    pub host: u16,
}

/// The second byte of this process's addresses.
fn own_octet() -> anyhow::Result<u8> {
    static OCTET: LazyLock<io::Result<u8>> = LazyLock::new(|| claim_subnet(64..=191));
    if cfg!(target_os = "macos") {
        // The user adds each address by hand there, so they must be the same in every run.
        return Ok(64);
    }
    Ok(*OCTET.as_ref().context("cannot claim loopback addresses")?)
}

impl Loopback {
    /// Creates a CA for `cluster`. All members report to `subscriber`.
    pub fn new(cluster: ClusterId, subscriber: Subscriber) -> anyhow::Result<Self> {
        Ok(Self {
            authority: Authority::new(&cluster)?,
            cluster,
            subscriber,
            octet: own_octet()?,
        })
    }

    /// Checks that this machine has the addresses of the first `hosts` hosts. Linux has all of
    /// 127.0.0.0/8, macOS only 127.0.0.1.
    pub fn check_addresses(&self, hosts: u16) -> anyhow::Result<()> {
        let is_missing = |address: &IpAddr| {
            UdpSocket::bind((*address, 0))
                .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
        };
        let mut addresses = (1..=hosts).map(|host| self.address(host));
        let Some(missing) = addresses.find(is_missing) else {
            return Ok(());
        };
        anyhow::bail!(
            "this machine does not have the loopback address {missing}; on macOS, add one for each \
             node:\n  for n in $(seq {hosts}); do sudo ifconfig lo0 alias \
             127.{}.$((n / 256)).$((n % 256)); done",
            self.octet
        )
    }

    /// The loopback address of a host.
    pub fn address(&self, host: u16) -> IpAddr {
        let [high, low] = host.to_be_bytes();
        Ipv4Addr::new(127, self.octet, high, low).into()
    }

    /// Returns the aggregators' addresses as seeds.
    pub fn seeds(&self) -> impl Iterator<Item = Seed> {
        (1..=AGGREGATORS).map(|host| Seed {
            host: self.address(host).to_string(),
            port: mesh_port(Role::Aggregator),
        })
    }

    /// The identity of a member of this cluster.
    pub fn identity(&self, role: Role, name: NodeName) -> Identity {
        Identity {
            cluster: self.cluster.clone(),
            role,
            name,
        }
    }

    /// Issues a member's certificate and key. Also returns the CA certificate, in PEM.
    pub fn issue(&self, identity: &Identity) -> anyhow::Result<(Issued, String)> {
        let issued = self.authority.issue(identity, CERTIFICATE_VALIDITY)?;
        Ok((issued, self.authority.pem()))
    }

    /// Returns the spec of an agent whose hollow kubelet serves on `kubelet_port`. `healthz` is the
    /// kubelet's health endpoint, if it has one.
    pub fn agent(
        &self,
        place: Place,
        kubelet_port: u16,
        healthz: Option<SocketAddr>,
        api: Seed,
    ) -> anyhow::Result<agent::Spec> {
        let kubelet = |port| SocketAddr::new(self.address(place.host), port);
        // Hollow kubelets do not serve :10248. A check that never passed is no evidence.
        let (healthz, port) = (healthz.unwrap_or(kubelet(10_248)), kubelet(kubelet_port));
        Ok(agent::Spec {
            checks: agent::SelfChecks::of(place.name.clone(), healthz, port, Some(api)),
            member: self.member(Role::Agent, place, kubelet_port)?,
            readiness: Readiness::default(),
            subscriber: self.subscriber.clone(),
        })
    }

    /// Returns the spec of an aggregator on `node`, in enforce mode and with the default timing.
    pub fn aggregator(
        &self,
        place: Place,
        node: NodeName,
        api: Config,
    ) -> anyhow::Result<aggregator::Spec> {
        let election = ElectionConfig {
            namespace: NAMESPACE.to_owned(),
            lease: "swimlet-aggregator".to_owned(),
            identity: place.name.to_string(),
            timing: Timing::default(),
        };
        Ok(aggregator::Spec {
            host: Some(node),
            restores_pods: true,
            marks_hung_hosts: true,
            monitors_pod_network: false,
            kube: KubeClientConfig::new(
                self.cluster.clone(),
                Mode::Enforce,
                election,
                random_seed(),
            ),
            member: self.member(Role::Aggregator, place, 0)?,
            clients: Clients::from_config(api)?,
            subscriber: self.subscriber.clone(),
        })
    }

    fn member(&self, role: Role, place: Place, kubelet_port: u16) -> anyhow::Result<MemberSpec> {
        let address = SocketAddr::new(self.address(place.host), mesh_port(role));
        let identity = self.identity(role, place.name);
        let (issued, ca) = self.issue(&identity)?;
        Ok(MemberSpec {
            identity,
            zone: place.zone,
            bind: vec![address],
            advertise: vec![address],
            seeds: self.seeds().collect(),
            listed_seeds: None,
            state_dir: None,
            enrolments: None,
            credentials: Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &ca),
            kubelet_port,
        })
    }
}
