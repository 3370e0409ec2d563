//! Reads the nodes' Leases, the controller managers' flags, and the values that kubeadm would write.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::LeaseSpec;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, ListParams};
use serde::Deserialize;
use serde_json::Value;
use swimlet_judge::LEASE_DURATION_DEFAULT;
use swimlet_kube_io::{Controller, Fault, LivenessSource, readable_time};

use crate::backstop::are_mixed;
use crate::cluster::Cluster;
use crate::pagination;

const SYSTEM_NAMESPACE: &str = "kube-system";
const CONTROLLER_FLAGS: [&str; 2] = ["node-monitor-grace-period", "node-liveness-source"];
/// Kubespray's default `kube_cert_dir`. kubeadm's own is /etc/kubernetes/pki.
const KUBESPRAY_CERTIFICATES: &str = "/etc/kubernetes/ssl";
const RENEWAL_FIELD: &str = "/f:spec/f:renewTime";
/// Allows for a renewal that is slow, and for the precision of the clocks.
const RENEWAL_MARGIN: Duration = Duration::from_secs(10);

/// The heartbeat settings as they are now.
#[derive(Debug, Default)]
pub(super) struct LeaseFacts {
    /// The API server's time before the Leases and the Nodes were listed, so that a long list makes
    /// no heartbeat look late.
    pub(super) read_at: Timestamp,
    /// The Leases by the name of their Node.
    pub(super) by_node: BTreeMap<String, NodeLease>,
    /// Why they cannot be listed.
    pub(super) error: Option<String>,
    /// `None` if the controller managers' pods cannot be listed.
    pub(super) controller: Option<Controller>,
    /// Whether only some of them leave detection to swimlet.
    pub(super) are_managers_mixed: bool,
    /// `None` if kubeadm does not manage the cluster.
    pub(super) kubeadm: Option<Result<Kubeadm, String>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct NodeLease {
    pub(super) duration: Duration,
    /// `renewTime`, by the node's clock.
    pub(super) renew_time: Timestamp,
    /// The same by the API server's clock, where it has recorded that.
    pub(super) written_at: Timestamp,
}

/// The settings that `kubeadm upgrade` writes to the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Kubeadm {
    pub(super) grace: Duration,
    pub(super) lease: Duration,
    /// Whether the controller managers get `--node-liveness-source=external`.
    pub(super) is_external: bool,
    /// Whether the kubelets get `enableNodeLease: false`.
    pub(super) disables_lease: bool,
    pub(super) has_kubespray_paths: bool,
}

/// An entry of `metadata.managedFields`.
#[derive(Deserialize)]
pub(super) struct FieldManager {
    #[serde(default)]
    manager: String,
    #[serde(default, deserialize_with = "readable_time")]
    time: Option<Time>,
    #[serde(default, rename = "fieldsV1")]
    fields: Value,
}

#[derive(Deserialize)]
struct LeaseObject {
    metadata: Metadata,
    #[serde(default)]
    spec: LeaseSpec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    #[serde(default)]
    managed_fields: Vec<FieldManager>,
}

impl LeaseFacts {
    pub(super) async fn gather(cluster: &Cluster) -> Self {
        let read_at = cluster.now();
        let pods = Api::<Pod>::namespaced(cluster.client.clone(), SYSTEM_NAMESPACE);
        let managers = ListParams::default().labels("component=kube-controller-manager");
        let (leases, pods, kubeadm) = tokio::join!(
            leases(cluster),
            cluster.call(pods.list(&managers)),
            Kubeadm::read(cluster),
        );
        Self {
            read_at,
            error: leases.as_ref().err().map(ToString::to_string),
            by_node: leases.unwrap_or_default(),
            are_managers_mixed: pods.as_ref().is_ok_and(|pods| are_mixed(&pods.items)),
            controller: pods
                .ok()
                .map(|pods| swimlet_kube_io::controller_of(&pods.items)),
            kubeadm: kubeadm.transpose(),
        }
    }

    /// The time since `at`, or zero if that is later than the lists.
    pub(super) fn age(&self, at: Timestamp) -> Duration {
        self.read_at
            .duration_since(at)
            .try_into()
            .unwrap_or_default()
    }

    /// Whether the node's kubelet renews a Lease at the default rate. The duration alone does not
    /// show that: a kubelet that has switched to slow Leases can leave its old Lease unchanged for hours.
    pub(super) fn is_default(&self, node: &str) -> bool {
        self.by_node.get(node).is_some_and(|lease| {
            lease.duration <= LEASE_DURATION_DEFAULT
                && self.age(lease.written_at) <= lease.overdue_after()
        })
    }
}

impl NodeLease {
    /// The time for two renewals, plus a margin.
    pub(super) fn overdue_after(&self) -> Duration {
        self.duration / 2 + RENEWAL_MARGIN
    }
}

/// When the kubelet last wrote the object, by the API server's clock. The node's own may be wrong. A
/// kubelet that is part of another program, as in k3s, is recognized as the owner of `field`.
pub(super) fn written_at(managers: &[FieldManager], field: &str) -> Option<Timestamp> {
    let is_kubelet =
        |entry: &&FieldManager| entry.manager == "kubelet" || entry.fields.pointer(field).is_some();
    let times = managers.iter().filter(is_kubelet);
    times.filter_map(|entry| Some(entry.time.as_ref()?.0)).max()
}

async fn leases(cluster: &Cluster) -> Result<BTreeMap<String, NodeLease>, Fault> {
    let path = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    let mut leases = BTreeMap::new();
    let add = |LeaseObject { metadata, spec }| {
        let Some(renew_time) = spec.renew_time.map(|time| time.0) else {
            return;
        };
        let seconds = spec.lease_duration_seconds;
        let seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let lease = NodeLease {
            duration: seconds.map_or(LEASE_DURATION_DEFAULT, Duration::from_secs),
            renew_time,
            written_at: written_at(&metadata.managed_fields, RENEWAL_FIELD).unwrap_or(renew_time),
        };
        leases.insert(metadata.name, lease);
    };
    pagination::for_each(cluster, path, None, add).await?;
    Ok(leases)
}

impl Kubeadm {
    async fn read(cluster: &Cluster) -> Result<Option<Self>, String> {
        let (control_plane, kubelet) = tokio::try_join!(
            document(cluster, "kubeadm-config", "ClusterConfiguration"),
            document(cluster, "kubelet-config", "kubelet"),
        )?;
        let Some((control_plane, kubelet)) = control_plane.zip(kubelet) else {
            return Ok(None);
        };
        let lease = match &kubelet["nodeLeaseDurationSeconds"] {
            Value::Null => Some(0),
            seconds => seconds.as_u64(),
        };
        let lease = match lease.ok_or("kubelet-config has an invalid nodeLeaseDurationSeconds")? {
            0 => LEASE_DURATION_DEFAULT,
            seconds => Duration::from_secs(seconds),
        };
        let flags =
            controller(&control_plane["controllerManager"]["extraArgs"]).unwrap_or_default();
        let invalid =
            "kubeadm-config has an invalid node-monitor-grace-period or node-liveness-source";
        Ok(Some(Self {
            grace: flags.grace.ok_or(invalid)?,
            lease,
            is_external: flags.source == Some(LivenessSource::External),
            disables_lease: kubelet["enableNodeLease"] == false,
            has_kubespray_paths: control_plane["certificatesDir"] == KUBESPRAY_CERTIFICATES,
        }))
    }
}

/// `extraArgs` is a list since kubeadm's API v1beta4, and a map before. The last entry wins.
fn controller(extra_args: &Value) -> Option<Controller> {
    let mut flags = Vec::new();
    for name in CONTROLLER_FLAGS {
        let value = match extra_args {
            Value::Array(arguments) => {
                let argument = arguments.iter().rfind(|entry| entry["name"] == name);
                argument.map(|entry| &entry["value"])
            }
            arguments => arguments.get(name),
        };
        if let Some(value) = value {
            flags.push(format!("--{name}={}", value.as_str()?));
        }
    }
    swimlet_kube_io::controller_of_arguments(&Vec::from_iter(flags.iter().map(String::as_str)))
}

/// Reads the YAML document under `key`; `None` if the ConfigMap does not exist.
async fn document(cluster: &Cluster, name: &str, key: &str) -> Result<Option<Value>, String> {
    let maps = Api::<ConfigMap>::namespaced(cluster.client.clone(), SYSTEM_NAMESPACE);
    let unread = |why: String| format!("cannot read the ConfigMap {name}: {why}");
    let data = match cluster.call(maps.get(name)).await {
        Ok(map) => map.data.unwrap_or_default(),
        Err(Fault::NotFound) => return Ok(None),
        Err(fault) => return Err(unread(fault.to_string())),
    };
    let text = data
        .get(key)
        .ok_or_else(|| unread(format!("it has no key {key}")))?;
    let document = serde_saphyr::from_str(text);
    document
        .map(Some)
        .map_err(|_| unread(format!("{key} is not valid YAML")))
}
