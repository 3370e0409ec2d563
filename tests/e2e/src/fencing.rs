//! Fencing on a test cluster: the fencer, its policy, emulated BMCs, and workloads to release.

mod bmc;
mod workload;

use std::path::Path;

use anyhow::ensure;
use kube::{Api, Client};
use serde_json::{Value, json};
use swimlet_policy::{FencingStatus, NodeFence, NodeFenceStatus, NodeLivenessPolicy, Phase};
use swimlet_rig::{Node, eventually};

pub use self::bmc::{Bmcs, PASSWORD};
pub use self::workload::{Kind, Turn, Workload, bound_claim};
use crate::{NAMESPACE, SOON, World};

/// The key of the fencer's taint.
pub const TAINT: &str = "node.kubernetes.io/out-of-service";
/// The fence agent that most tests use.
pub const AGENT: &str = "/usr/sbin/fence_ipmilan";
/// All fence agents that the tests use.
pub const AGENTS: [&str; 4] = [
    AGENT,
    "/usr/sbin/fence_apc_snmp",
    "/usr/sbin/fence_redfish",
    "/usr/sbin/fence_vmware_rest",
];

/// The volumes and mounts with which a container runs the machine's programs.
#[must_use]
pub fn host_programs() -> (Vec<Value>, Vec<Value>) {
    let paths = [
        ("usr", "/usr"),
        ("lib", "/usr/lib"),
        ("lib64", "/usr/lib64"),
    ];
    let paths = paths.iter().filter(|(_, path)| Path::new(path).exists());
    paths
        .map(|(name, path)| {
            (
                json!({"name": name, "hostPath": {"path": path}}),
                json!({"name": name, "mountPath": format!("/{name}"), "readOnly": true}),
            )
        })
        .unzip()
}

/// A selector of nodes by their host names.
#[must_use]
pub fn hostnames(operator: &str, nodes: &[&str]) -> Value {
    let hosts = json!({"key": "kubernetes.io/hostname", "operator": operator, "values": nodes});
    json!({"matchExpressions": [hosts]})
}

/// The same as a pod's affinity.
#[must_use]
pub fn on_hosts(operator: &str, nodes: &[&str]) -> Value {
    let terms = json!({"nodeSelectorTerms": [hostnames(operator, nodes)]});
    json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}})
}

/// The policy `workers`, which fences `nodes` with short delays.
#[must_use]
pub fn policy(nodes: &[&str], method: Value, mode: &str, power_on: &str) -> Value {
    json!({
        "apiVersion": "swimlet.dev/v1alpha1",
        "kind": "NodeLivenessPolicy",
        "metadata": {"name": "workers"},
        "spec": {"nodeSelector": hostnames("In", nodes), "mode": "Enforce", "fencing": {
            "mode": mode,
            "maxFenced": "10%",
            "cooldownSeconds": 0,
            "powerOffDelaySeconds": 5,
            "repeatLimit": 32,
            "powerOn": power_on,
            "methods": [method],
        }},
    })
}

/// A method that runs a fence agent, with the parameters for each node and the Secret `ipmi`.
#[must_use]
pub fn agent_method(name: &str, program: &str, targets: &[(&str, Value)]) -> Value {
    let target =
        |(node, parameters): &(&str, Value)| json!({"node": node, "parameters": parameters});
    let targets = Vec::from_iter(targets.iter().map(target));
    let agent = json!({"program": program, "secretName": "ipmi", "targets": targets});
    json!({"name": name, "type": "FenceAgent", "fenceAgent": agent})
}

/// Waits for a node's fence to be in `phase`, with `words` in its reason or message.
pub async fn wait_fence(client: &Client, node: &str, phase: Phase, words: &str) -> NodeFenceStatus {
    let fences = Api::<NodeFence>::all(client.clone());
    let what = format!("the fence of {node} to be {phase:?} with {words:?}");
    eventually(2 * SOON, &what, async || {
        let status = fences.get(node).await?.status.unwrap_or_default();
        let text = format!("{}: {}", status.reason, status.message);
        let matches = status.phase == phase && text.contains(words);
        ensure!(matches, "the fence is {:?} {text}", status.phase);
        Ok(Some(status))
    })
    .await
    .unwrap()
}

/// Whether the Node has an `out-of-service` taint.
#[must_use]
pub fn is_tainted(node: &k8s_openapi::api::core::v1::Node) -> bool {
    let mut taints = node
        .spec
        .iter()
        .flat_map(|spec| spec.taints.iter().flatten());
    taints.any(|taint| taint.key == TAINT)
}

impl World {
    /// The nodes without an aggregator.
    #[must_use]
    pub fn workers(&self) -> &[Node] {
        &self.nodes[self.aggregator_nodes().len()..]
    }

    /// Enables the fencer on the aggregators' nodes.
    pub async fn install_fencer(&self) {
        // The test has no base image, so the fencer borrows the machine's fence agents.
        let (volumes, mounts) = host_programs();
        self.install_fencer_with(json!({"extraVolumes": volumes, "extraVolumeMounts": mounts}))
            .await;
    }

    /// Enables the fencer on the aggregators' nodes, with these further Helm values.
    pub async fn install_fencer_with(&self, mut fencer: Value) {
        let hosts = Vec::from_iter(self.aggregator_nodes().iter().map(|node| node.name()));
        fencer["enabled"] = json!(true);
        fencer["secrets"] = json!(["swimlet-fencing", "ipmi"]);
        fencer["agents"] = json!(AGENTS);
        fencer["affinity"] = on_hosts("In", &hosts);
        let values = format!("--set-json=fencer={fencer}");
        self.helm_upgrade(&[&values]).await;
        let rollout = format!("-n {NAMESPACE} rollout status deployment/swimlet-fencer");
        self.kubectl(&rollout).await;
    }

    /// Starts both kinds of BMC for the workers on a new host, and stores their credentials.
    pub async fn start_bmcs(&self, host: &str) -> Bmcs {
        let host = self.control_plane.add_host(host).unwrap();
        let names = self.workers().iter().map(|node| node.name().to_owned());
        let bmcs = Bmcs::start(&host, 8443, names.collect()).await;
        for node in self.workers() {
            bmcs.start_ipmi(node.name());
        }
        bmcs.store_secrets(&self.client, "", PASSWORD).await;
        bmcs
    }

    /// Applies a [`policy`], and returns the check of its devices.
    pub async fn set_policy(&self, policy: &Value) -> FencingStatus {
        self.apply(policy).await.unwrap();
        let policies = Api::<NodeLivenessPolicy>::all(self.client.clone());
        eventually(2 * SOON, "the devices to be checked", async || {
            let policy = policies.get("workers").await?;
            let check = policy.status.and_then(|status| status.fencing);
            Ok(check.filter(|check| Some(check.observed_generation) == policy.metadata.generation))
        })
        .await
        .unwrap()
    }

    /// Waits until a fenced node is back and has lost the taint.
    pub async fn wait_fence_completed(&self, node: &Node) -> NodeFenceStatus {
        let status = wait_fence(&self.client, node.name(), Phase::Completed, "Returned").await;
        self.wait_untainted(node).await;
        status
    }

    /// Waits until a node has no `out-of-service` taint.
    pub async fn wait_untainted(&self, node: &Node) {
        let untainted = async || Ok((!is_tainted(&self.node(node.name()).await?)).then_some(()));
        eventually(SOON, "the taint to go", untainted)
            .await
            .unwrap();
    }
}
