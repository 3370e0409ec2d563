//! Adding hosts, nodes and images to a cluster.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::Node as ApiNode;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use swimlet_protocol::lock;

use super::ControlPlane;
use super::addons::DNS_LABEL;
use crate::cgroup::CpuWeight;
use crate::host::Host;
use crate::node::{Access, Node, NodeSpec, VirtualMachine};
use crate::user::User;
use crate::wait::eventually;

/// A node is Ready within 15 s on an idle machine.
const NODE_DEADLINE: Duration = Duration::from_mins(3);
/// CoreDNS runs on this many of the first nodes.
const DNS_NODES: usize = 2;

impl ControlPlane {
    /// Adds a host that is not a node: a network namespace alone.
    ///
    /// # Errors
    /// When the rig does not run in namespaces.
    pub fn add_host(&self, name: &str) -> Result<Host> {
        let network = self.network.as_ref();
        let network =
            network.context("hosts need network namespaces: use Options::namespaces()")?;
        if lock(&self.hosts).iter().any(|host| host.name() == name) {
            bail!("this test cluster already has a host named {name}");
        }
        let leg = network.plug(&self.workdir, name)?;
        let host = Host::in_namespace(name, leg, &self.workdir)?;
        lock(&self.hosts).push(host.clone());
        Ok(host)
    }

    /// Adds a node and waits until it is Ready.
    ///
    /// # Errors
    /// When the rig does not run in namespaces, or the node is not Ready within three minutes.
    pub async fn add_node(&self, spec: &NodeSpec) -> Result<Node> {
        let node = self.start_worker(spec)?;
        self.wait_node_ready(&node).await?;
        Ok(node)
    }

    /// Adds several nodes at once and waits until all are Ready.
    ///
    /// # Errors
    /// As for [`ControlPlane::add_node`].
    pub async fn add_nodes(&self, specs: &[NodeSpec]) -> Result<Vec<Node>> {
        let start = |spec| self.start_worker(spec);
        let nodes: Vec<_> = specs.iter().map(start).collect::<Result<_>>()?;
        for node in &nodes {
            self.wait_node_ready(node).await?;
        }
        Ok(nodes)
    }

    /// Starts a worker in QEMU, and does not wait for its boot. It gets only the images that are loaded
    /// by now, and is not among [`ControlPlane::nodes`].
    ///
    /// # Errors
    /// When QEMU or mmdebstrap is missing, or the disk cannot be built.
    pub fn add_virtual_machine(&self, spec: &NodeSpec) -> Result<VirtualMachine> {
        let host = self.boot_host(&spec.name, VirtualMachine::CPU_WEIGHT)?;
        let images = lock(&self.images).clone();
        VirtualMachine::start(host, spec, &self.access(spec)?, &images)
    }

    /// Every node so far, control-plane nodes first.
    #[must_use]
    pub fn nodes(&self) -> Vec<Node> {
        lock(&self.nodes).clone()
    }

    /// Imports an image archive on every node, also on those that are added later.
    ///
    /// # Errors
    /// When a node has no power, or containerd rejects the archive.
    pub fn load_image(&self, archive: &Path) -> Result<()> {
        lock(&self.images).push(archive.to_owned());
        self.nodes()
            .iter()
            .try_for_each(|node| node.import(archive))
    }

    pub(super) fn boot_host(&self, name: &str, weight: CpuWeight) -> Result<Host> {
        let host = self.add_host(name)?;
        host.boot(weight)?;
        Ok(host)
    }

    /// Starts kubelets beside the API servers, and labels their Nodes as kubeadm does.
    pub(super) async fn start_control_plane_nodes(&self, specs: &[NodeSpec]) -> Result<()> {
        for (server, spec) in self.servers.iter().zip(specs) {
            self.start_node(server.clone(), spec)?;
        }
        let api: Api<ApiNode> = Api::all(self.client_for_admin().await?);
        let label =
            json!({ "metadata": { "labels": { "node-role.kubernetes.io/control-plane": "" } } });
        for node in self.nodes() {
            self.wait_node_ready(&node).await?;
            api.patch(node.name(), &PatchParams::default(), &Patch::Merge(&label))
                .await?;
        }
        Ok(())
    }

    fn start_worker(&self, spec: &NodeSpec) -> Result<Node> {
        if self.options.kubeadm {
            return self.kubeadm_join(spec);
        }
        self.start_node(self.boot_host(&spec.name, CpuWeight::WORKER)?, spec)
    }

    fn access(&self, spec: &NodeSpec) -> Result<Access> {
        Ok(Access {
            ca_file: self.ca_file(),
            kubelet: self.certificate_kubeconfig(&User::node(&spec.name), "system:nodes")?,
            proxy: self.named_kubeconfig(
                "kube-proxy",
                "system:kube-proxy",
                "rig",
                self.address(),
            )?,
        })
    }

    fn start_node(&self, host: Host, spec: &NodeSpec) -> Result<Node> {
        let access = self.access(spec)?;
        let mut spec = spec.clone();
        if self.nodes().len() < DNS_NODES {
            spec.labels.insert(DNS_LABEL.into(), "true".into());
        }
        let images = lock(&self.images).clone();
        let node = Node::start(host, &spec, &access, &images)?;
        lock(&self.nodes).push(node.clone());
        Ok(node)
    }

    pub(super) async fn wait_node_ready(&self, node: &Node) -> Result<()> {
        let nodes: Api<ApiNode> = Api::all(self.client_for_admin().await?);
        let what = format!("node {} to be Ready", node.name());
        eventually(NODE_DEADLINE, &what, async || {
            if let Err(ended) = node.kubelet().ensure_running() {
                return Ok(Some(Err(ended)));
            }
            let status = nodes.get(node.name()).await?.status;
            let conditions = status
                .and_then(|status| status.conditions)
                .unwrap_or_default();
            match conditions
                .iter()
                .find(|condition| condition.type_ == "Ready")
            {
                Some(ready) if ready.status == "True" => Ok(Some(Ok(()))),
                Some(ready) => bail!("{:?}: {:?}", ready.reason, ready.message),
                None => bail!("it has no Ready condition"),
            }
        })
        .await?
    }
}
