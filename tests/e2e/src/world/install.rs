//! Starting a cluster, and installing swimlet on it.

use std::process::Command;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node as ApiNode, ServiceAccount};
use kube::ResourceExt;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use swimlet_protocol::Role;
use swimlet_rig::{ControlPlane, NodeSpec, Options, User, eventually, helm_binary, output_of};
use tokio::time::Instant;

use super::{AGGREGATORS, NAMESPACE, SOON, World};
use crate::release::Release;

const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";
const ZONES: [&str; 3] = ["zone-a", "zone-b", "zone-c"];

/// The chart's `mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// swimlet only reports what it would do. The chart's default.
    Observe,
    /// swimlet marks nodes and pods.
    Enforce,
}

/// A cluster to start.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The control plane. Its nodes are taken from `nodes`.
    pub options: Options,
    /// The nodes. The first three run the aggregators, and the first two CoreDNS.
    pub nodes: Vec<NodeSpec>,
    /// How many of the first nodes run the control plane: 0 (a managed cluster), 1 or 3.
    pub control_plane_nodes: usize,
}

impl Setup {
    /// `node-1` to `node-COUNT`, in three zones by turns, with Kubernetes' defaults.
    #[must_use]
    pub fn new(count: usize, control_plane_nodes: usize) -> Self {
        let spec = |index: usize| {
            NodeSpec::new(&format!("node-{}", index + 1)).zone(ZONES[index % ZONES.len()])
        };
        Self {
            options: Options::namespaces(),
            nodes: (0..count).map(spec).collect(),
            control_plane_nodes,
        }
    }

    /// The same with Kubernetes tuned for fast detection: a Lease renewal and a check every second.
    #[must_use]
    pub fn tuned(mut self, grace_period: Duration) -> Self {
        self.options.controller_manager_flags = vec!["--node-monitor-period=1s".into()];
        self.leases(Duration::from_secs(4), grace_period)
    }

    /// The same without `PodTolerationRestriction`, so that requests use the keyed toleration.
    #[must_use]
    pub const fn with_keyed_toleration(mut self) -> Self {
        self.options.admission_plugins = "NodeRestriction";
        self
    }

    /// The same with another `nodeLeaseDurationSeconds` and `--node-monitor-grace-period`.
    #[must_use]
    pub fn leases(mut self, duration: Duration, grace_period: Duration) -> Self {
        for node in &mut self.nodes {
            node.lease_duration = duration;
        }
        self.options.node_monitor_grace_period = grace_period;
        self
    }
}

impl World {
    /// Starts a cluster, installs the working tree with the chart's default values, and waits for the mesh.
    pub async fn start(setup: Setup, mode: Mode) -> Self {
        let world = Self::without_swimlet(setup).await;
        world.install(Release::current(), mode).await;
        world.wait_healthy().await;
        world
    }

    /// The same with a replica of the Service `web` on every node, so that the first step has a pod to mark.
    pub async fn with_web_servers(setup: Setup, mode: Mode) -> Self {
        let world = Self::start(setup, mode).await;
        world.deploy_web_servers(&world.nodes).await;
        world
    }

    /// Starts a cluster and waits until its nodes are Ready.
    pub async fn without_swimlet(mut setup: Setup) -> Self {
        let workers = setup.nodes.split_off(setup.control_plane_nodes);
        setup.options.control_plane_nodes = setup.nodes;
        let control_plane = ControlPlane::start(setup.options).await.unwrap();
        control_plane.add_nodes(&workers).await.unwrap();
        let client = control_plane.client(&User::Admin).await.unwrap();
        let accounts = Api::<ServiceAccount>::namespaced(client.clone(), "default");
        let default = async || Ok(accounts.get_opt("default").await?);
        eventually(SOON, "the default ServiceAccount", default)
            .await
            .unwrap();
        Self {
            nodes: control_plane.nodes(),
            control_plane,
            client,
        }
    }

    /// Installs the working tree in enforce mode with further Helm flags, and waits for the mesh.
    pub async fn install_with(&self, flags: Vec<String>) {
        let mut release = Release::current().clone();
        release.install.extend(flags);
        self.install(&release, Mode::Enforce).await;
        self.wait_healthy().await;
    }

    /// Runs the README's commands, and returns the time from `helm install` until the agents are ready.
    pub async fn install(&self, release: &Release, mode: Mode) -> Duration {
        self.control_plane.load_image(&release.archive).unwrap();
        let mut arguments: Vec<_> = release.install.iter().map(String::as_str).collect();
        if mode == Mode::Enforce {
            arguments.extend(["--set", "mode=enforce"]);
        }
        if let Some(file) = &release.prerequisite {
            let apply = ["apply", "-f", file.to_str().unwrap()];
            self.kubectl(&apply).await;
        }
        // With enough control-plane nodes, the chart must put the aggregators there unaided.
        let last_host = self.node(self.nodes[AGGREGATORS - 1].name()).await.unwrap();
        let needs_cordon = !last_host.labels().contains_key(CONTROL_PLANE_LABEL);
        self.cordon_workers(needs_cordon).await;
        let began = Instant::now();
        self.helm(release, &arguments).await;
        eventually(SOON, "the aggregators to be scheduled", async || {
            for host in self.aggregator_nodes() {
                self.pod(Role::Aggregator, host).await?;
            }
            Ok(Some(()))
        })
        .await
        .unwrap();
        self.cordon_workers(false).await;
        let with_agent = ["get", "nodes", "-o=name", "-l=swimlet.dev/agent!=false"];
        let with_agent = self.kubectl(&with_agent).await;
        eventually(3 * SOON, "the agents to be ready", async || {
            let pods = self.pods(Role::Agent).await?;
            let are_created = !pods.is_empty() || with_agent.is_empty();
            Ok((are_created && pods.iter().all(super::workloads::is_ready)).then_some(()))
        })
        .await
        .unwrap();
        began.elapsed()
    }

    /// Runs Helm as the admin, in the release's source tree; returns what it prints.
    pub async fn helm(&self, release: &Release, arguments: &[&str]) -> String {
        let kubeconfig = self.control_plane.kubeconfig(&User::Admin).await.unwrap();
        let mut helm = Command::new(helm_binary().unwrap());
        helm.args(arguments).current_dir(&release.tree).env_clear();
        helm.env("KUBECONFIG", kubeconfig)
            .env("HOME", self.control_plane.folder());
        output_of(&mut helm).unwrap().trim().to_owned()
    }

    /// Runs `helm upgrade` to the working tree's chart, with the installed values and these flags.
    pub async fn helm_upgrade(&self, flags: &[&str]) {
        let upgrade = ["upgrade", "swimlet", "daemonset", "-n", NAMESPACE];
        let arguments = [&upgrade[..], &["--reuse-values"], flags].concat();
        self.helm(Release::current(), &arguments).await;
    }

    /// Waits for the rollout of one of swimlet's workloads, such as `daemonset/swimlet-agent`.
    pub async fn wait_rollout(&self, workload: &str, deadline: Duration) {
        let status = format!("-n {NAMESPACE} rollout status --timeout=20s {workload}");
        let is_done = async || self.try_kubectl(&status).await.map(Some);
        eventually(deadline, workload, is_done).await.unwrap();
    }

    /// Keeps new aggregators off all but the first three nodes, so that a test knows which nodes
    /// can fail without one.
    async fn cordon_workers(&self, cordon: bool) {
        let api = Api::<ApiNode>::all(self.client.clone());
        let patch = Patch::Merge(json!({ "spec": { "unschedulable": cordon } }));
        for node in &self.nodes[AGGREGATORS..] {
            api.patch(node.name(), &PatchParams::default(), &patch)
                .await
                .unwrap();
        }
    }
}
