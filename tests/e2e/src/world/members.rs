//! The pods of agents and aggregators, and their faults.

use std::process::Command;

use anyhow::{Context, Result};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use kube::ResourceExt;
use kube::api::{Api, ListParams, LogParams, Patch, PatchParams};
use serde_json::{Value, json};
use swimlet_protocol::Role;
use swimlet_rig::{Node, Signal, eventually};

use super::{NAMESPACE, SOON, World};
use crate::Release;

/// A kubelet restarts a container at once. To keep a member away, its pod is given this image,
/// which cannot be pulled.
const MISSING_IMAGE: &str = "localhost:1/missing:1";
const KILLED: i32 = 128 + 9;
/// What containerd reports for a container that ran when its node lost power.
const POWER_LOST: i32 = 255;

impl World {
    /// Fails if a member panicked or exited by itself. Its kubelet would hide that by restarting it.
    pub async fn assert_no_member_crashed(&self) {
        for pod in self.own_pods().list(&ListParams::default()).await.unwrap() {
            let name = pod.name_any();
            for exit in exits(pod) {
                let is_staged = [0, KILLED, POWER_LOST].contains(&exit.exit_code);
                assert!(
                    is_staged && exit.reason.as_deref() != Some("OOMKilled"),
                    "{name}: {exit:?}"
                );
            }
        }
        // The status has only the last exit; logs go back further.
        let nodes = self.control_plane.nodes();
        let mut grep = Command::new("grep");
        grep.args([
            "--recursive",
            "--no-messages",
            "--after-context=1",
            "panicked at",
        ]);
        let found = grep
            .args(nodes.iter().map(|node| node.folder().join("disk/log/pods")))
            .output();
        assert_eq!(String::from_utf8_lossy(&found.unwrap().stdout), "");
    }

    /// The pods of a role that are not being deleted.
    pub async fn pods(&self, role: Role) -> Result<Vec<Pod>> {
        let of_role = format!("app.kubernetes.io/component={}", component(role));
        let mut pods = self
            .own_pods()
            .list(&ListParams::default().labels(&of_role))
            .await?
            .items;
        pods.retain(|pod| pod.metadata.deletion_timestamp.is_none());
        Ok(pods)
    }

    /// The pod of a role on that node.
    pub async fn pod(&self, role: Role, node: &Node) -> Result<Pod> {
        let is_there = |pod: &Pod| {
            pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) == Some(node.name())
        };
        let found = self.pods(role).await?.into_iter().find(is_there);
        found.with_context(|| format!("{} has no {} pod", node.name(), component(role)))
    }

    /// What `kubectl logs` prints for it.
    pub async fn log(&self, role: Role, node: &Node) -> String {
        let name = self.pod(role, node).await.unwrap().name_any();
        self.own_pods()
            .logs(&name, &LogParams::default())
            .await
            .unwrap()
    }

    /// The pid of a member's process, if it runs.
    pub fn pid(&self, role: Role, node: &Node) -> Result<u32> {
        node.pid_of(&command_line(role))
    }

    /// Sends a signal to a member's process. If that ends it, its kubelet starts it again.
    pub fn signal(&self, role: Role, node: &Node, signal: Signal) {
        node.signal(&command_line(role), signal).unwrap();
    }

    /// Restarts all aggregators. swimlet waits longer from a node's third failure in 30 minutes, and only their
    /// memory has that count.
    pub async fn reset_flap_damping(&self) {
        let restart = async |host| {
            let container = self.running_container(Role::Aggregator, host).await;
            self.signal(Role::Aggregator, host, Signal::TERM);
            self.exit_code(Role::Aggregator, host, container).await;
        };
        join_all(self.aggregator_nodes().iter().map(restart)).await;
        self.wait_healthy().await;
    }

    /// Has the kubelet stop a member with SIGTERM, and returns its exit code. It stays away until
    /// [`World::start_member`].
    pub async fn stop_member(&self, role: Role, node: &Node) -> i32 {
        let container = self.running_container(role, node).await;
        self.set_image(role, node, MISSING_IMAGE).await;
        self.exit_code(role, node, container).await
    }

    /// Kills a member with SIGKILL. It stays away until [`World::start_member`].
    pub async fn crash_member(&self, role: Role, node: &Node) {
        let container = self.running_container(role, node).await;
        // Frozen, it cannot act on the kubelet's SIGTERM and leave gracefully.
        self.signal(role, node, Signal::STOP);
        self.set_image(role, node, MISSING_IMAGE).await;
        self.signal(role, node, Signal::KILL);
        assert_eq!(self.exit_code(role, node, container).await, KILLED);
    }

    /// Lets the kubelet start a member again that was stopped or crashed.
    pub async fn start_member(&self, role: Role, node: &Node) {
        self.set_image(role, node, &Release::current().image).await;
    }

    async fn patch_pod(&self, pod: &Pod, patch: Value) -> Result<Pod> {
        let (name, patch) = (pod.name_any(), Patch::Strategic(patch));
        Ok(self
            .own_pods()
            .patch(&name, &PatchParams::default(), &patch)
            .await?)
    }

    async fn set_image(&self, role: Role, node: &Node, image: &str) {
        let pod = self.pod(role, node).await.unwrap();
        let patch = json!({ "spec": { "containers": [{ "name": "swimlet", "image": image }] } });
        self.patch_pod(&pod, patch).await.unwrap();
    }

    /// The ID of a member's container, once its kubelet reports it as running.
    async fn running_container(&self, role: Role, node: &Node) -> String {
        eventually(SOON, "the container to run", async || {
            let mut containers = containers(self.pod(role, node).await?);
            let running = containers.find(|container| {
                container
                    .state
                    .as_ref()
                    .is_some_and(|state| state.running.is_some())
            });
            Ok(running.and_then(|container| container.container_id))
        })
        .await
        .unwrap()
    }

    async fn exit_code(&self, role: Role, node: &Node, container: String) -> i32 {
        eventually(SOON, "the container to end", async || {
            let ended = exits(self.pod(role, node).await?)
                .find(|exit| exit.container_id.as_ref() == Some(&container));
            Ok(ended.map(|exit| exit.exit_code))
        })
        .await
        .unwrap()
    }

    fn own_pods(&self) -> Api<Pod> {
        Api::namespaced(self.client.clone(), NAMESPACE)
    }
}

fn containers(pod: Pod) -> impl Iterator<Item = ContainerStatus> {
    pod.status
        .and_then(|status| status.container_statuses)
        .into_iter()
        .flatten()
}

fn exits(pod: Pod) -> impl Iterator<Item = ContainerStateTerminated> {
    let states = containers(pod).flat_map(|container| [container.state, container.last_state]);
    states.filter_map(|state| state?.terminated)
}

/// The image's entry point and the manifests' argument.
fn command_line(role: Role) -> [&'static str; 2] {
    ["/swimlet", component(role)]
}

/// The manifests' name for a role.
fn component(role: Role) -> &'static str {
    match role {
        Role::Agent => "agent",
        Role::Aggregator => "aggregator",
    }
}
