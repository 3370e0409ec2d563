//! The addresses and ports of a silent node that an order can name.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use swimlet_process::catalogue;

/// Two for each of 1,000 pods.
const ADDRESSES_PER_NODE_MAX: usize = 2_000;
/// The default ports of etcd, the kubelet and swimlet. A verifier would take an aborted check for a
/// sign of life, and etcd has a failure detector of its own.
const RESERVED_PORTS: [RangeInclusive<u16>; 4] = [
    2379..=2381,
    10_250..=10_250,
    10_255..=10_255,
    10_270..=10_277,
];
/// The labels of the pods that may have moved such a port.
const RESERVED_PODS: [(&str, &str); 2] =
    [("component", "etcd"), ("app.kubernetes.io/name", "swimlet")];

/// What the API server says about a silent node.
pub(super) struct Listing {
    pub(super) pods: Vec<Pod>,
    /// The API servers' port, if it is a control-plane node.
    pub(super) api_port: Option<u16>,
}

/// A node's pods, and the ports on its own addresses.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    pub(super) pod_addresses: Arc<[IpAddr]>,
    /// The API port comes first, because an order has room for only so many.
    pub(super) host_ports: Arc<[u16]>,
}

impl Peers {
    /// `of_nodes` is the result of [`swimlet_kube_io::KubeClientHandle::node_addresses`].
    pub(super) fn new<'a>(
        pods: impl Iterator<Item = &'a Pod> + Clone,
        api_port: Option<u16>,
        kubelets: &[SocketAddr],
        of_nodes: &HashMap<IpAddr, usize>,
    ) -> Self {
        let addresses = pods.clone().filter(|pod| !is_on_host_network(pod));
        let addresses = addresses.filter_map(|pod| pod.status.as_ref()?.pod_ips.as_ref());
        let addresses = addresses.flatten().flat_map(|address| address.ip.parse());
        let mut addresses = addresses.filter(|address| !of_nodes.contains_key(address));
        let pod_addresses = addresses.by_ref().take(ADDRESSES_PER_NODE_MAX).collect();
        metrics::counter!(catalogue::cleaner::DROPS, "reason" => "overflow")
            .increment(addresses.count() as u64);

        let on_host = pods.filter(|pod| is_on_host_network(pod) && !is_reserved(pod));
        let mut declared: BTreeSet<_> = on_host.flat_map(declared_ports).collect();
        declared.retain(|port| Some(*port) != api_port);
        let is_allowed = |port: &u16| {
            !RESERVED_PORTS.iter().any(|range| range.contains(port))
                && !kubelets.iter().any(|kubelet| kubelet.port() == *port)
        };
        Self {
            pod_addresses,
            host_ports: api_port
                .into_iter()
                .chain(declared)
                .filter(is_allowed)
                .collect(),
        }
    }
}

/// Returns the checked addresses that no other Node lists. An answer from a shared address does not
/// count for the node, so such an address may be alive.
pub(super) fn host_addresses(
    kubelets: &[SocketAddr],
    of_nodes: &HashMap<IpAddr, usize>,
) -> Arc<[IpAddr]> {
    let addresses = kubelets.iter().map(SocketAddr::ip);
    addresses
        .filter(|address| of_nodes.get(address) == Some(&1))
        .collect()
}

fn is_on_host_network(pod: &Pod) -> bool {
    pod.spec
        .as_ref()
        .is_none_or(|spec| spec.host_network == Some(true))
}

fn is_reserved(pod: &Pod) -> bool {
    let has = |(key, value): &(&str, &str)| pod.labels().get(*key).is_some_and(|set| set == value);
    RESERVED_PODS.iter().any(has)
}

/// The TCP ports of a pod's containers and sidecars.
fn declared_ports(pod: &Pod) -> impl Iterator<Item = u16> {
    let containers = pod.spec.iter().flat_map(|spec| {
        let sidecars = spec.init_containers.iter().flatten();
        spec.containers.iter().chain(sidecars)
    });
    containers
        .flat_map(|container| container.ports.iter().flatten())
        .filter(|port| {
            port.protocol
                .as_deref()
                .is_none_or(|protocol| protocol == "TCP")
        })
        .flat_map(|port| u16::try_from(port.container_port))
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    pub(crate) fn pod(host_network: bool, ips: &[&str], ports: &[u16], labels: Value) -> Pod {
        let ports = ports.iter().map(|port| json!({"containerPort": port}));
        let udp = json!({"containerPort": 53, "protocol": "UDP"});
        let container = json!({"name": "c", "ports": Vec::from_iter(ports.chain([udp]))});
        from_value(json!({
            "metadata": {"labels": labels},
            "spec": {"containers": [container], "hostNetwork": host_network},
            "status": {"podIPs": Vec::from_iter(ips.iter().map(|ip| json!({"ip": ip})))},
        }))
        .unwrap()
    }

    #[test]
    fn no_node_has_its_address_taken_for_a_pods() {
        let pods = [
            pod(false, &["10.244.1.2", "fd00::2"], &[], json!({})),
            pod(true, &["10.0.0.1", "fd01::1"], &[], json!({})),
            pod(false, &["10.0.0.2", "10.244.1.0/24"], &[], json!({})),
        ];
        let of_nodes = [("10.0.0.2".parse().unwrap(), 1)].into();
        let addresses = Peers::new(pods.iter(), None, &[], &of_nodes).pod_addresses;
        assert_eq!(format!("{addresses:?}"), "[10.244.1.2, fd00::2]");
    }

    #[test]
    fn a_hosts_ports_are_never_those_of_the_kubelet_swimlet_or_etcd() {
        let pods = [
            pod(true, &[], &[443, 80, 6443], json!({})),
            pod(true, &[], &[2379, 2380, 10_250, 10_273, 20_250], json!({})),
            pod(true, &[], &[4001], json!({"component": "etcd"})),
            pod(
                true,
                &[],
                &[7001],
                json!({"app.kubernetes.io/name": "swimlet"}),
            ),
            pod(false, &[], &[8080], json!({})),
        ];
        let kubelets = ["10.0.0.1:20250".parse().unwrap()];
        let peers = Peers::new(pods.iter(), Some(6443), &kubelets, &HashMap::new());
        assert_eq!(*peers.host_ports, [6443, 80, 443]);
    }

    #[test]
    fn an_address_that_another_node_lists_is_not_the_hosts() {
        let kubelets = ["10.0.0.1:10250", "10.0.0.9:10250"].map(|text| text.parse().unwrap());
        let [own, shared] = kubelets.map(|kubelet: SocketAddr| kubelet.ip());
        assert_eq!(
            *host_addresses(&kubelets, &[(own, 1), (shared, 2)].into()),
            [own]
        );
    }
}
