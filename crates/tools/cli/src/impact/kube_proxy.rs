//! How long kube-proxy keeps its watches on an API server that has lost power.
//!
//! It misses every change of endpoints until client-go's HTTP/2 ping fails.

use std::net::IpAddr;

use axum::http::Uri;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::Api;
use kube::config::Kubeconfig;

use super::snapshot::Snapshot;
use super::workload::NodeId;
use crate::cluster::Cluster;
use crate::fencing::Unreadable;

/// How long Linux can retransmit to a dead peer.
pub(super) const RETRANSMIT_S: u64 = 17 * 60;
/// The name of kubeadm's DaemonSet and ConfigMap.
const NAME: &str = "kube-proxy";
const IDLE: &str = "HTTP2_READ_IDLE_TIMEOUT_SECONDS";
const TIMEOUT: &str = "HTTP2_PING_TIMEOUT_SECONDS";
/// A late answer to a ping makes kube-proxy reconnect and may cost a relist, which larger clusters
/// can afford less.
const SMALL_CLUSTER_MAX: usize = 100;

pub(super) struct KubeProxy {
    /// The host in its kubeconfig.
    pub(super) host: String,
    pub(super) route: Route,
    pings: Pings,
    advised: Pings,
}

/// How kube-proxy reaches an API server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// A load balancer or a floating address, which hides the server from the connection cleaner.
    Shared,
    /// A proxy on its own host, whose connection to a dead server the cleaner can close.
    LocalProxy,
    /// The address of one control-plane node.
    Node(NodeId),
}

#[derive(Clone, Copy)]
struct Pings {
    /// The silence after which a ping is sent; 0 turns pings off.
    idle_s: u64,
    timeout_s: u64,
}

impl KubeProxy {
    /// Returns `None` unless kube-proxy is set up as by kubeadm, with several control-plane nodes.
    pub(super) async fn gather(
        cluster: &Cluster,
        snapshot: &Snapshot,
    ) -> Result<Option<Self>, Unreadable> {
        if snapshot.control_plane.len() < 2 {
            return Ok(None);
        }
        let sets = Api::<DaemonSet>::namespaced(cluster.client.clone(), "kube-system");
        let maps = Api::<ConfigMap>::namespaced(cluster.client.clone(), "kube-system");
        let unreadable = |kind, fault| Unreadable::new(format!("get {kind} {NAME}"), fault);
        let set = cluster.call(sets.get_opt(NAME)).await;
        let Some(set) = set.map_err(|fault| unreadable("DaemonSet", fault))? else {
            return Ok(None);
        };
        let map = cluster.call(maps.get_opt(NAME)).await;
        let map = map.map_err(|fault| unreadable("ConfigMap", fault))?;
        // Cilium's users often disable the DaemonSet with a node selector.
        let status = set.status.as_ref();
        let is_disabled = status.is_some_and(|status| {
            status.observed_generation.is_some() && status.desired_number_scheduled == 0
        });
        let host = map.and_then(server_host).filter(|_| !is_disabled);
        Ok(host.map(|host| Self {
            route: Route::to(&host, snapshot),
            host,
            pings: Pings::of(&set),
            advised: Pings::advised(snapshot.nodes.len()),
        }))
    }

    /// The longest time until it leaves a dead server.
    pub(super) const fn stuck_s(&self) -> u64 {
        self.pings.stuck_s()
    }

    /// Returns the command that shortens its pings; `None` if they are short enough.
    pub(super) fn shorten_pings(&self) -> Option<String> {
        let Pings { idle_s, timeout_s } = self.advised;
        (self.stuck_s() > self.advised.stuck_s()).then(|| {
            format!(
                "kubectl -n kube-system set env daemonset/{NAME} {IDLE}={idle_s} {TIMEOUT}={timeout_s}"
            )
        })
    }
}

impl Route {
    fn to(host: &str, snapshot: &Snapshot) -> Self {
        if host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
            return Self::LocalProxy;
        }
        let mut servers = snapshot.control_plane.iter().copied();
        let owner = servers.find(|id| snapshot.nodes[*id].has_address(host));
        owner.map_or(Self::Shared, Self::Node)
    }
}

impl Pings {
    /// Those of `k8s.io/apimachinery/pkg/util/net`.
    const DEFAULT: Self = Self {
        idle_s: 30,
        timeout_s: 15,
    };

    fn of(set: &DaemonSet) -> Self {
        let seconds = |name| Some(u64::from(variable(set, name)?.parse::<u32>().ok()?));
        let timeout_s = seconds(TIMEOUT).filter(|seconds| *seconds > 0);
        Self {
            idle_s: seconds(IDLE).unwrap_or(Self::DEFAULT.idle_s),
            timeout_s: timeout_s.unwrap_or(Self::DEFAULT.timeout_s),
        }
    }

    const fn advised(nodes: usize) -> Self {
        let (idle_s, timeout_s) = if nodes <= SMALL_CLUSTER_MAX {
            (2, 3)
        } else {
            (5, 10)
        };
        Self { idle_s, timeout_s }
    }

    const fn stuck_s(self) -> u64 {
        match self.idle_s {
            0 => RETRANSMIT_S,
            idle_s => idle_s + self.timeout_s,
        }
    }
}

fn server_host(map: ConfigMap) -> Option<String> {
    let kubeconfig = Kubeconfig::from_yaml(map.data?.get("kubeconfig.conf")?).ok()?;
    let server = kubeconfig.clusters.into_iter().next()?.cluster?.server?;
    let server: Uri = server.parse().ok()?;
    Some(server.host()?.trim_matches(['[', ']']).to_owned())
}

/// Returns the value of an environment variable in a DaemonSet's pods.
fn variable<'a>(set: &'a DaemonSet, name: &str) -> Option<&'a str> {
    let containers = &set.spec.as_ref()?.template.spec.as_ref()?.containers;
    let mut variables = containers
        .iter()
        .flat_map(|container| container.env.iter().flatten());
    let variable = variables.rfind(|variable| variable.name == name)?;
    variable.value.as_deref()
}
