//! The control plane, and the cluster around it.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, ensure};
use swimlet_protocol::lock;

pub use self::services::KUBERNETES_ADDRESS;
use self::services::{Ports, machine_place};
use crate::audit::{self, AuditEvent, AuditStage};
use crate::binary::{Component, coredns_binary};
use crate::cgroup::CpuWeight;
use crate::host::Host;
use crate::netns::Network;
use crate::node::{self, Node};
use crate::options::{NetworkMode, Options};
use crate::pki::{self, Authority};
use crate::process::Process;
use crate::workdir::Workdir;

mod addons;
mod credentials;
mod kubeadm;
mod kubectl;
mod leaders;
mod nodes;
mod restore;
mod services;
mod storage;

pub use self::kubectl::{Arguments, kubectl_command};
pub use self::storage::CSI_DRIVER;

/// A running control plane. Dropping it ends every process and removes every
/// namespace and file; if the test is panicking, its logs are kept and their
/// path is printed (with `SWIMLET_RIG_KEEP` set, always).
pub struct ControlPlane {
    options: Options,
    host: Host,
    network: Option<Network>,
    ports: Ports,
    authority: Authority,
    admin_token: String,
    /// The hosts that run etcd and an API server.
    servers: Vec<Host>,
    audit_logs: Mutex<Vec<audit::Log>>,
    hosts: Mutex<Vec<Host>>,
    nodes: Mutex<Vec<Node>>,
    /// The image archives that every node imports.
    images: Mutex<Vec<PathBuf>>,
    workdir: Arc<Workdir>,
}

impl ControlPlane {
    /// Starts a control plane and waits until it is ready for requests.
    ///
    /// # Errors
    /// When a component is missing, ends, or is not ready within two minutes;
    /// the logs are kept then.
    pub async fn start(options: Options) -> Result<Self> {
        // Built before anything is made: it may take minutes.
        let network = options.network;
        tokio::task::spawn_blocking(move || {
            if network == NetworkMode::Namespaces {
                node::require_tools()?;
                coredns_binary()?;
            }
            Component::ApiServer.command()
        })
        .await??;
        let workdir = Arc::new(Workdir::create()?);
        let mut control_plane = Self::lay_out(options, Arc::clone(&workdir))?;
        if let Err(error) = control_plane.boot().await {
            workdir.keep();
            return Err(error);
        }
        Ok(control_plane)
    }

    /// The host at [`ControlPlane::address`]. It runs the control plane, or the load balancer if
    /// there are control-plane nodes. In namespaces it is also the switch.
    #[must_use]
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Where the API server listens (HTTPS).
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(IpAddr::V4(self.host.address()), self.ports.api_server)
    }

    /// The certificate authority of the API server and of client certificates (PEM).
    #[must_use]
    pub fn ca_file(&self) -> PathBuf {
        self.workdir.path().join("ca.crt")
    }

    /// The rig's folder, deleted with it.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.workdir.path()
    }

    /// Keeps the logs when the cluster is dropped, as a panic does.
    pub fn keep_logs(&self) {
        self.workdir.keep();
    }

    /// The first API server's process, as last started.
    ///
    /// # Errors
    /// Before it was started.
    pub fn api_server(&self) -> Result<Process> {
        self.first_server().service(Component::ApiServer.name())
    }

    /// The first etcd member's process.
    ///
    /// # Errors
    /// Before it was started.
    pub fn etcd(&self) -> Result<Process> {
        self.first_server().service(Component::Etcd.name())
    }

    /// Where the first etcd member serves its clients and `/metrics`, in the clear.
    #[must_use]
    pub fn etcd_address(&self) -> SocketAddr {
        (self.first_server().address(), self.ports.etcd).into()
    }

    /// The first controller manager's process, as last started.
    ///
    /// # Errors
    /// When [`Options::controllers`] is empty.
    pub fn controller_manager(&self) -> Result<Process> {
        let service = self
            .first_server()
            .service(Component::ControllerManager.name());
        service.context("this test cluster has no controllers: see Options::controllers")
    }

    /// Kills the first API server, if it runs, starts it again and waits until it is ready.
    ///
    /// # Errors
    /// When it is not ready within two minutes.
    pub async fn restart_api_server(&self) -> Result<Process> {
        let server = self.first_server();
        let process = server.restart_service(Component::ApiServer.name())?;
        self.wait_ready(server).await?;
        Ok(process)
    }

    /// Waits until every API server is ready, for instance after its node has booted.
    ///
    /// # Errors
    /// When one is not ready within two minutes.
    pub async fn wait_api_servers(&self) -> Result<()> {
        for server in &self.servers {
            self.wait_ready(server).await?;
        }
        Ok(())
    }

    /// Kills the first controller manager, if it runs, and starts it again: a failover.
    ///
    /// # Errors
    /// When [`Options::controllers`] is empty.
    pub async fn restart_controller_manager(&self) -> Result<Process> {
        self.restart_controller_manager_with(&[]).await
    }

    /// The same, with further flags.
    ///
    /// # Errors
    /// When [`Options::controllers`] is empty.
    pub async fn restart_controller_manager_with(&self, flags: &[String]) -> Result<Process> {
        self.controller_manager()?.kill()?;
        self.start_controller_manager(self.first_server(), flags)
    }

    /// The requests that the API server has answered so far, oldest first.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn audit(&self) -> Result<Vec<AuditEvent>> {
        self.audit_where(|_| true)
    }

    /// Those of [`ControlPlane::audit`] that `wanted` selects; cheap enough to poll.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn audit_where(&self, wanted: impl Fn(&AuditEvent) -> bool) -> Result<Vec<AuditEvent>> {
        let is_selected =
            |event: &&AuditEvent| event.stage != AuditStage::ResponseStarted && wanted(event);
        let mut events = Vec::new();
        let mut logs = lock(&self.audit_logs);
        for log in logs.iter_mut() {
            events.extend(log.events()?.iter().filter(is_selected).cloned());
        }
        if logs.len() > 1 {
            events.sort_by_key(|event| event.received);
        }
        Ok(events)
    }

    /// The watches that the API server on `server` has begun so far, oldest first.
    ///
    /// # Errors
    /// When it has no API server, or its log cannot be read.
    pub fn watches_begun(&self, server: &Host) -> Result<Vec<AuditEvent>> {
        let mut servers = self.servers.iter();
        let index = servers.position(|other| other.name() == server.name());
        let index = index.with_context(|| format!("{} has no API server", server.name()))?;
        let mut logs = lock(&self.audit_logs);
        let events = logs[index].events()?.iter();
        let begun = events.filter(|event| event.stage == AuditStage::ResponseStarted);
        Ok(begun.cloned().collect())
    }
}

impl ControlPlane {
    fn lay_out(options: Options, workdir: Arc<Workdir>) -> Result<Self> {
        let (network, host, ports) = match options.network {
            NetworkMode::Machine => {
                let (address, ports) = machine_place();
                let host = Host::on_machine("control-plane", address, &workdir)?;
                (None, host, ports)
            }
            NetworkMode::Namespaces => {
                let (network, leg) = Network::create(&workdir, options.dual_stack)?;
                let host = Host::in_namespace("control-plane", leg, &workdir)?;
                (Some(network), host, Ports::USUAL)
            }
        };
        Ok(Self {
            options,
            servers: vec![host.clone()],
            audit_logs: Mutex::default(),
            hosts: Mutex::new(vec![host.clone()]),
            nodes: Mutex::default(),
            images: Mutex::default(),
            host,
            network,
            ports,
            authority: Authority::new()?,
            admin_token: pki::random_token()?,
            workdir,
        })
    }

    async fn boot(&mut self) -> Result<()> {
        let specs = self.options.control_plane_nodes.clone();
        ensure!(
            [0, 1, 3].contains(&specs.len()),
            "a cluster has 0, 1 or 3 control-plane nodes, not {}",
            specs.len()
        );
        self.write_files()?;
        if self.options.kubeadm {
            return self.kubeadm_init().await;
        }
        if !specs.is_empty() {
            let names = specs.iter().map(|spec| &spec.name);
            let hosts = names.map(|name| self.boot_host(name, CpuWeight::CONTROL_PLANE));
            self.servers = hosts.collect::<Result<_>>()?;
            self.start_load_balancer()?;
        }
        for server in &self.servers {
            self.start_etcd(server)?;
            self.start_api_server(server)?;
        }
        self.wait_api_servers().await?;
        if !self.options.controllers.is_empty() {
            for server in &self.servers {
                self.start_controller_manager(server, &[])?;
            }
        }
        if self.is_cluster() {
            self.start_addons().await?;
        }
        if !specs.is_empty() {
            self.start_control_plane_nodes(&specs).await?;
        }
        Ok(())
    }

    /// Whether it has nodes and pods, rather than an API server alone.
    fn is_cluster(&self) -> bool {
        self.network.is_some()
    }

    fn first_server(&self) -> &Host {
        &self.servers[0]
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        for host in lock(&self.hosts).iter().rev() {
            let _ = host.kill_all();
        }
        self.workdir.clean();
    }
}
