//! Nodes, Leases, workloads and pods of a realistic size.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use serde_json::{Value, json};
use swimlet_protocol::Zone;

/// The default of `nodeStatusMaxImages`. They are most of a Node.
const IMAGES: usize = 50;

pub(super) fn node(name: &str, zone: &Zone, kubelet: SocketAddr) -> Value {
    let image = |index: usize| {
        let name = format!("registry.example/platform/service-{index}");
        let names = [
            format!("{name}@sha256:{index:064x}"),
            format!("{name}:v1.2.3"),
        ];
        json!({"names": names, "sizeBytes": 100_000_000})
    };
    let resources =
        json!({"cpu": "16", "memory": "64Gi", "ephemeral-storage": "200Gi", "pods": "110"});
    let id = format!("{name:0>32}");
    json!({
        "metadata": {"name": name, "labels": {
            "kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64",
            "beta.kubernetes.io/os": "linux", "beta.kubernetes.io/arch": "amd64",
            "topology.kubernetes.io/region": "region-1", "topology.kubernetes.io/zone": zone.as_str(),
            "node.kubernetes.io/instance-type": "standard-16",
        }},
        "status": {
            "addresses": [{"type": "InternalIP", "address": kubelet.ip()}, {"type": "Hostname", "address": name}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": kubelet.port()}},
            "capacity": resources,
            "allocatable": resources,
            "conditions": conditions(Some(Time(Timestamp::now()))),
            "images": Value::from_iter((0..IMAGES).map(image)),
            "nodeInfo": {
                "machineID": id, "systemUUID": id, "bootID": id,
                "kubeletVersion": "v1.37.2", "operatingSystem": "linux", "architecture": "amd64",
            },
        },
    })
}

/// A status report, which also answers a heartbeat request on the Node.
pub(super) fn report(transition: Option<Time>) -> Value {
    json!({"conditions": conditions(transition), "nodeInfo": {"kubeProxyVersion": ""}})
}

/// A healthy Node's conditions. Without `transition`, a patch keeps the stored transition times.
fn conditions(transition: Option<Time>) -> Value {
    let conditions = [
        ("MemoryPressure", "False", "KubeletHasSufficientMemory"),
        ("DiskPressure", "False", "KubeletHasNoDiskPressure"),
        ("PIDPressure", "False", "KubeletHasSufficientPID"),
        ("Ready", "True", "KubeletReady"),
    ];
    Value::from_iter(conditions.map(|(kind, status, reason)| {
        let mut condition = json!({
            "type": kind, "status": status, "reason": reason, "message": "kubelet is posting ready status",
            "lastHeartbeatTime": Time(Timestamp::now()),
        });
        if let Some(time) = &transition {
            condition["lastTransitionTime"] = json!(time);
        }
        condition
    }))
}

pub(super) fn lease(node: &Value, duration: Duration) -> Value {
    let (name, now) = (&node["metadata"]["name"], MicroTime(Timestamp::now()));
    json!({
        "metadata": {"name": name, "ownerReferences": [reference(node)]},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": duration.as_secs(), "renewTime": now},
    })
}

/// A ReplicaSet or a DaemonSet. Its container has the name that [`pod_status`] reports.
pub(super) fn workload(name: &str) -> Value {
    let labels = json!({"app.kubernetes.io/name": name, "pod-template-hash": "7d9f8c6b54"});
    let variable = |index| json!({"name": format!("SETTING_{index}"), "value": "https://service.example:8443"});
    let probe = json!({"httpGet": {"path": "/healthz", "port": 8080}});
    let container = json!({
        "name": "swimlet", "image": "registry.example/platform/service-0:v1.2.3",
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": Value::from_iter((0..10).map(variable)),
        "resources": {"requests": {"cpu": "250m", "memory": "256Mi"}, "limits": {"memory": "256Mi"}},
        "livenessProbe": probe, "readinessProbe": probe,
    });
    json!({
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    })
}

/// A pod of a DaemonSet or a ReplicaSet on `node`.
pub(super) fn pod(workload: &Value, name: &str, node: &str) -> Value {
    let mut pod = workload["spec"]["template"].clone();
    pod["metadata"]["name"] = name.into();
    pod["metadata"]["ownerReferences"] = json!([reference(workload)]);
    pod["metadata"]["ownerReferences"][0]["controller"] = true.into();
    pod["spec"]["nodeName"] = node.into();
    pod
}

pub(super) fn pod_status(host: IpAddr, pod: IpAddr) -> Value {
    let (now, digest) = (Time(Timestamp::now()), "0".repeat(64));
    let kinds = [
        "PodScheduled",
        "PodReadyToStartContainers",
        "Initialized",
        "ContainersReady",
        "Ready",
    ];
    let condition = |kind| json!({"type": kind, "status": "True", "reason": null, "message": null, "lastTransitionTime": now});
    json!({
        "phase": "Running", "hostIP": host, "podIP": pod,
        "conditions": kinds.map(condition),
        "containerStatuses": [{
            "name": "swimlet", "ready": true, "started": true, "state": {"running": {"startedAt": now}},
            "image": "swimlet", "imageID": format!("sha256:{digest}"), "containerID": format!("containerd://{digest}"),
        }],
    })
}

/// The patch with which a kubelet reverts a pod's mark.
pub(super) fn pod_ready() -> Value {
    let since = Time(Timestamp::now());
    json!({"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": since}]})
}

pub(super) fn reference(object: &Value) -> Value {
    json!({
        "apiVersion": object["apiVersion"], "kind": object["kind"],
        "name": object["metadata"]["name"], "uid": object["metadata"]["uid"],
    })
}
