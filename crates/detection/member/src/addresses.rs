//! Which configured addresses the host has, at startup and afterwards.
//!
//! A pod gets its addresses from the kubelet when its container starts. After the host's addresses
//! change, the process therefore exits and is restarted with the new ones.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::bail;
use swimlet_process::Readiness;
use swimlet_transport::is_local;
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::config::MemberConfig;

/// The readiness condition: the host still has the addresses that it had at startup.
pub const READY: &str = "addresses";
/// The interval between checks of the host's addresses.
const INTERVAL: Duration = Duration::from_secs(5);
/// How many more checks must confirm a change before the process exits. Sockets survive an address
/// that returns within these 30 s, and the kubelet needs 10 s to report a new one.
const CONFIRMATIONS: u32 = 6;

/// The configured addresses, and those that the host had at startup.
pub struct Addresses {
    configured: Vec<SocketAddr>,
    at_start: BTreeSet<IpAddr>,
}

impl Addresses {
    /// Removes from `config` the addresses that cannot be bound. Fails if none is left.
    pub fn choose(config: &mut MemberConfig) -> anyhow::Result<Self> {
        let configured = [config.bind.as_slice(), &config.advertise].concat();
        let at_start = available(&configured);
        narrow(&mut config.bind, &mut config.advertise, &at_start)?;
        Ok(Self {
            configured,
            at_start,
        })
    }

    /// Maintains the readiness condition. Returns when the process must restart.
    pub async fn watch(self, readiness: Readiness) {
        until_changed(&self.at_start, || available(&self.configured), readiness).await;
    }
}

fn available(addresses: &[SocketAddr]) -> BTreeSet<IpAddr> {
    let is_available = |address: &&SocketAddr| {
        if address.ip().is_unspecified() {
            // Fails if the kernel lacks the IP family.
            UdpSocket::bind((address.ip(), 0)).is_ok()
        } else {
            is_local(**address)
        }
    };
    let available = addresses.iter().filter(is_available);
    available.map(SocketAddr::ip).collect()
}

/// Replaces a missing bind address by the next advertised one of its family, or drops that family.
fn narrow(
    bind: &mut Vec<SocketAddr>,
    advertise: &mut Vec<SocketAddr>,
    available: &BTreeSet<IpAddr>,
) -> anyhow::Result<()> {
    let is_available = |address: &SocketAddr| available.contains(&address.ip());
    let (mut usable, missing): (Vec<_>, Vec<_>) = bind.iter().copied().partition(is_available);
    for address in &missing {
        let same_family = |other: &SocketAddr| other.is_ipv4() == address.is_ipv4();
        // Behind NAT the bind address is not advertised, and no advertised one can replace it.
        let is_advertised = advertise.contains(address);
        advertise.retain(|other| !same_family(other) || (is_advertised && is_available(other)));
        usable.extend(advertise.iter().copied().find(same_family));
    }
    let missing = list(missing.iter().map(SocketAddr::ip));
    if usable.is_empty() || advertise.is_empty() {
        bail!(
            "cannot bind the mesh port: this host does not have the address {missing}; correct \
             advertise, or set mesh-bind if the host is behind NAT"
        );
    }
    if !missing.is_empty() {
        warn!(%missing, "this host does not have every configured address; using the others");
    }
    *bind = usable;
    Ok(())
}

async fn until_changed(
    at_start: &BTreeSet<IpAddr>,
    mut available: impl FnMut() -> BTreeSet<IpAddr>,
    readiness: Readiness,
) {
    let mut confirmed = 0;
    loop {
        let now = available();
        readiness.set(READY, now.is_superset(at_start));
        if now == *at_start {
            if std::mem::take(&mut confirmed) > 0 {
                info!("the host's addresses are as they were at startup");
            }
        } else {
            let lost = list(at_start.difference(&now).copied());
            let gained = list(now.difference(at_start).copied());
            if confirmed == CONFIRMATIONS {
                error!(%lost, %gained, "the host's addresses have changed; exiting to be restarted");
                return;
            }
            if confirmed == 0 {
                warn!(%lost, %gained, "the host's addresses differ from those at startup");
            }
            confirmed += 1;
        }
        sleep(INTERVAL).await;
    }
}

fn list(addresses: impl Iterator<Item = IpAddr>) -> String {
    let addresses: Vec<_> = addresses.map(|ip| ip.to_string()).collect();
    addresses.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "10.0.0.1:10270";
    const B: &str = "10.0.0.2:10270";
    const V6: &str = "[fd00::1]:10270";
    const ANY: &str = "0.0.0.0:10270";

    fn sockets(texts: &[&str]) -> Vec<SocketAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    fn ips(texts: &[&str]) -> BTreeSet<IpAddr> {
        sockets(texts).iter().map(SocketAddr::ip).collect()
    }

    #[test]
    fn a_member_binds_and_advertises_the_addresses_that_its_host_has() {
        let narrowed = |bind: &[&str], advertise: &[&str], host: &[&str]| {
            let (mut bind, mut advertise) = (sockets(bind), sockets(advertise));
            narrow(&mut bind, &mut advertise, &ips(host)).ok()?;
            Some((bind, advertise))
        };
        let uses = |bind: &[&str], advertise: &[&str]| Some((sockets(bind), sockets(advertise)));
        let both = &[A, V6];
        assert_eq!(narrowed(both, both, both), uses(both, both));
        assert_eq!(narrowed(both, both, &[V6]), uses(&[V6], &[V6]));
        assert_eq!(narrowed(&[A], &[A, B], &[B]), uses(&[B], &[B]));
        assert_eq!(narrowed(both, both, &[]), None);
        // Behind NAT.
        assert_eq!(narrowed(&[ANY], &[A], &[ANY]), uses(&[ANY], &[A]));
        assert_eq!(narrowed(&[B], &[A], &[A]), None);
    }

    /// Returns the readiness before each check, until the watch ends.
    async fn watched(at_start: &[&str], checks: &[&[&str]]) -> Vec<bool> {
        let readiness = Readiness::new(&[READY]);
        let (mut checks, mut ready) = (checks.iter(), Vec::new());
        let available = || {
            ready.push(readiness.missing().is_empty());
            ips(checks.next().expect("the watch should have ended"))
        };
        until_changed(&ips(at_start), available, readiness.clone()).await;
        assert_eq!(checks.len(), 0, "the watch ended early");
        ready
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_address_fails_readiness_at_once_and_exits_only_if_it_stays_lost() {
        let (present, absent): (&[&str], &[&str]) = (&[A], &[]);
        let checks = [
            vec![present],
            vec![absent; 6],
            vec![present],
            vec![absent; 7],
        ]
        .concat();
        let ready = watched(present, &checks).await;
        let expected = [[true].as_slice(), &[false; 6], &[true], &[false; 6]].concat();
        assert_eq!(ready[1..], expected);
    }

    /// An IPv6 address often appears some time after the host has booted.
    #[tokio::test(start_paused = true)]
    async fn an_address_that_appears_later_causes_a_restart_without_failing_readiness() {
        let ready = watched(&[A], &[[A, V6].as_slice(); 7]).await;
        assert_eq!(ready[1..], [true; 6]);
    }
}
