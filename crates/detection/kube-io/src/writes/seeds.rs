//! The aggregators' addresses, in a ConfigMap that agents mount. Cluster DNS runs in the pod
//! network, and the mesh must form without that.
//!
//! Every aggregator derives the same list from the aggregators' pods, so any of them may write it.

use std::net::SocketAddr;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::Client;
use kube::api::{Api, PostParams};
use swimlet_protocol::Backoff;
use tokio::sync::watch;

use crate::connection::fault::{Fault, timed};
use crate::watches::installation::{Changes, Installation};

/// The name of the ConfigMap entry, which has one `IP:PORT` per line.
pub const SEEDS: &str = "seeds";
/// The name of the aggregators' container port for the mesh.
const MESH_PORT: &str = "mesh";
/// The time limit of one request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two checks if the watches report no change.
const RESYNC: Duration = Duration::from_secs(300);

/// Keeps the aggregators' addresses in the ConfigMap `name`, and in `found`. `seed` is for the
/// jitter of retries. Never returns.
pub async fn publish(
    client: Client,
    namespace: String,
    name: String,
    found: watch::Sender<Vec<SocketAddr>>,
    seed: u64,
) {
    let installation = Installation { client, namespace };
    let config_map = installation.object("configmaps", &name);
    let mut changes = Changes::of([installation.aggregators(), config_map], seed);
    let mut backoff = Backoff::new(Duration::from_secs(1), RESYNC, seed);
    loop {
        let delay = match update(&installation, &name, &found).await {
            Ok(()) => {
                backoff.reset();
                RESYNC
            }
            Err(Fault::Conflict) => Duration::ZERO,
            Err(fault) => {
                tracing::warn!(
                    error = %fault,
                    config_map = name,
                    "cannot publish the aggregators' addresses, so new agents may need cluster DNS; retrying"
                );
                backoff.next(fault.retry_after())
            }
        };
        changes.wait(delay).await;
    }
}

async fn update(
    installation: &Installation,
    name: &str,
    found: &watch::Sender<Vec<SocketAddr>>,
) -> Result<(), Fault> {
    let pods = installation.live_aggregators().await?;
    let mut addresses: Vec<_> = pods.iter().filter_map(addresses_of).flatten().collect();
    addresses.sort_unstable();
    addresses.dedup();
    if addresses.is_empty() {
        return Ok(());
    }
    let lines: Vec<_> = addresses.iter().map(ToString::to_string).collect();
    let text = lines.join("\n") + "\n";
    found.send_replace(addresses);

    let api = Api::<ConfigMap>::namespaced(installation.client.clone(), &installation.namespace);
    let mut config_map = timed(TIMEOUT, api.get(name)).await?;
    let data = config_map.data.get_or_insert_default();
    if data.get(SEEDS) != Some(&text) {
        data.insert(SEEDS.to_owned(), text);
        let params = PostParams::default();
        timed(TIMEOUT, api.replace(name, &params, &config_map)).await?;
    }
    Ok(())
}

/// Returns the pod's mesh addresses; `None` until its kubelet has reported an IP.
fn addresses_of(pod: &Pod) -> Option<impl Iterator<Item = SocketAddr>> {
    let containers = pod.spec.as_ref()?.containers.iter();
    let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
    let port = ports.find(|port| port.name.as_deref() == Some(MESH_PORT))?;
    let port = u16::try_from(port.container_port).ok()?;
    let ips = pod.status.as_ref()?.pod_ips.as_ref()?.iter();
    Some(ips.filter_map(move |pod_ip| Some(SocketAddr::new(pod_ip.ip.parse().ok()?, port))))
}
