//! Runs the relay for this node's network probe.

use std::net::SocketAddr;
use std::time::Duration;

use swimlet_member::Handle;
use swimlet_netprobe::{Ports, Relay};
use swimlet_protocol::Role;
use tracing::warn;

const BIND_RETRY: Duration = Duration::from_secs(60);
/// The most aggregators that a packet is copied to.
const AGGREGATORS_MAX: usize = 8;

/// Relays on the host of the mesh address `mesh`, for ever. A port that is in use does not end the
/// agent, because the host mesh must not depend on pod-network monitoring.
pub(crate) async fn run(mesh: SocketAddr, ports: Ports, member: Handle) {
    let address = SocketAddr::new(mesh.ip(), ports.plain());
    let aggregators = || async {
        let alive = member.alive(Role::Aggregator).await.into_iter();
        let is_usable = |host: &SocketAddr| host.is_ipv4() == address.is_ipv4();
        let hosts =
            alive.filter_map(|aggregator| aggregator.addresses.iter().copied().find(is_usable));
        let addresses = hosts.map(|host| SocketAddr::new(host.ip(), ports.quic()));
        addresses.take(AGGREGATORS_MAX).collect()
    };
    loop {
        match Relay::bind(address).await {
            Ok(relay) => relay.run(aggregators).await,
            Err(error) => {
                warn!(%address, %error, "cannot bind the port that relays the network probe's reports; retrying")
            }
        }
        tokio::time::sleep(BIND_RETRY).await;
    }
}
