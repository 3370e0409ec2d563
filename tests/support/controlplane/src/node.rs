//! A node: a host that runs containerd, a kubelet and kube-proxy.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::Signal;

use crate::binary::Component;
use crate::cgroup::CpuWeight;
use crate::host::Host;
use crate::process::{Process, output_of, send};

mod services;
mod virtual_machine;

pub(crate) use services::{Access, DNS_ADDRESS, login_shell, require_tools};
pub use virtual_machine::VirtualMachine;

/// How long an orderly shutdown leaves processes between SIGTERM and the loss of power.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(3);

/// How a node's kube-proxy implements Services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyMode {
    /// kube-proxy's default.
    Iptables,
    /// It needs Kubernetes 1.31 or later.
    Nftables,
}

/// What a node is to be like. The defaults are those of a kubelet.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    /// Its name, in the rig and in the API.
    pub name: String,
    /// The value of `topology.kubernetes.io/zone`.
    pub zone: Option<String>,
    /// Further labels; NodeRestriction confines those under `kubernetes.io`.
    pub labels: BTreeMap<String, String>,
    /// `nodeLeaseDurationSeconds`; the Lease is renewed each quarter of it.
    /// Whole seconds; 40 s by default.
    pub lease_duration: Duration,
    /// `nodeStatusReportFrequency`; 5 min by default.
    pub status_report_frequency: Duration,
    /// The mode of its kube-proxy. The nodes of one cluster may differ.
    pub proxy_mode: ProxyMode,
    /// The names and values of further environment variables of its kube-proxy.
    pub proxy_environment: &'static [(&'static str, &'static str)],
}

impl NodeSpec {
    /// A node with the defaults of a kubelet, in no zone.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            zone: None,
            labels: BTreeMap::new(),
            lease_duration: Duration::from_secs(40),
            status_report_frequency: Duration::from_mins(5),
            proxy_mode: ProxyMode::Iptables,
            proxy_environment: &[],
        }
    }

    /// The same in `zone`.
    #[must_use]
    pub fn zone(mut self, zone: &str) -> Self {
        self.zone = Some(zone.to_owned());
        self
    }

    /// The same with another lease duration, in whole seconds.
    #[must_use]
    pub fn lease_duration(mut self, duration: Duration) -> Self {
        self.lease_duration = duration;
        self
    }
}

/// A host with a real kubelet, containerd and kube-proxy. The handle is cheap to clone.
///
/// [`Host::cut_power`] cuts its power; its disk survives until [`Node::power_on`].
#[derive(Clone)]
pub struct Node {
    host: Host,
}

impl Node {
    /// The port of the kubelet's API.
    pub const KUBELET_PORT: u16 = 10250;
    /// The port of the kubelet's health check, on loopback.
    pub const HEALTHZ_PORT: u16 = 10248;

    /// Makes a node of a host that has booted: imports `images`, then starts the kubelet.
    pub(crate) fn start(
        host: Host,
        spec: &NodeSpec,
        access: &Access,
        images: &[impl AsRef<Path>],
    ) -> Result<Self> {
        let node = Self::start_runtime(host, images)?;
        let kubelet = services::kubelet(&node, spec, access)?;
        node.start_service(Component::Kubelet.name(), kubelet)?;
        let proxy = services::proxy(&node, spec, access)?;
        node.start_service(Component::Proxy.name(), proxy)?;
        Ok(node)
    }

    /// Like [`Self::start`], but the kubelet waits for kubeadm's files, and kube-proxy is left to kubeadm.
    pub(crate) fn start_for_kubeadm(host: Host, images: &[impl AsRef<Path>]) -> Result<Self> {
        let node = Self::start_runtime(host, images)?;
        node.start_service(Component::Kubelet.name(), services::kubelet_unit())?;
        Ok(node)
    }

    fn start_runtime(host: Host, images: &[impl AsRef<Path>]) -> Result<Self> {
        host.start_service("containerd", services::containerd(&host)?)?;
        let node = Self { host };
        for image in images {
            node.import(image.as_ref())?;
        }
        Ok(node)
    }

    /// Runs a shell script as root, and returns its standard output.
    ///
    /// # Errors
    /// When it fails, with its standard error, or the node has no power.
    pub fn shell(&self, script: &str) -> Result<String> {
        let shell = self.inside_node(login_shell().arg(script));
        output_of(&mut shell.with_context(|| format!("{} has no power", self.name()))?)
    }

    pub(crate) fn import(&self, archive: &Path) -> Result<()> {
        self.run(&services::import(archive)).map(drop)
    }

    /// The kubelet's process, as last started.
    #[must_use]
    pub fn kubelet(&self) -> Process {
        let kubelet = self.service(Component::Kubelet.name());
        kubelet.expect("a node has a kubelet")
    }

    /// Kills the kubelet, if it runs, and starts it again, as the service manager would.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn restart_kubelet(&self) -> Result<Process> {
        self.restart_service(Component::Kubelet.name())
    }

    /// Restarts the kubelet under another host name, until its next restart. It keeps its certificate.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn restart_kubelet_as(&self, host_name: &str) -> Result<Process> {
        let flag = format!("--hostname-override={host_name}");
        self.restart_service_with(Component::Kubelet.name(), &flag)
    }

    /// Restarts the kubelet with KEP-6371's `enableNodeLease` and, for `false`, its feature gate.
    /// It needs a kubelet from `install-kubernetes kep`.
    ///
    /// # Errors
    /// When its configuration cannot be rewritten, or it cannot be started.
    pub fn restart_kubelet_with_lease(&self, enabled: bool) -> Result<Process> {
        services::enable_node_lease(self, enabled)?;
        self.restart_kubelet()
    }

    /// Its container runtime.
    ///
    /// # Errors
    /// If the node has never had one.
    pub fn containerd(&self) -> Result<Process> {
        self.service("containerd")
    }

    /// Kills containerd and starts it again. Containers keep running.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn restart_containerd(&self) -> Result<Process> {
        self.restart_service("containerd")
    }

    /// Kills its API server, if that runs, and starts it again without waiting for it.
    ///
    /// # Errors
    /// If it is no control-plane node, or the server cannot be started.
    pub fn restart_api_server(&self) -> Result<Process> {
        self.restart_service(Component::ApiServer.name())
    }

    /// Boots a node that lost power. It has a new boot ID, and its cable is in.
    ///
    /// # Errors
    /// When it has power, or does not boot.
    pub fn power_on(&self) -> Result<()> {
        self.boot(self.usual_cpu_weight())
    }

    /// Keeps other tests from starving the node of CPU time, until [`Self::release_cpu`] or its next boot.
    ///
    /// # Errors
    /// If it has no power, or its cgroup cannot be written.
    pub fn reserve_cpu(&self) -> Result<()> {
        self.set_cpu_weight(CpuWeight::DEDICATED)
    }

    /// Undoes [`Self::reserve_cpu`].
    ///
    /// # Errors
    /// If it has no power, or its cgroup cannot be written.
    pub fn release_cpu(&self) -> Result<()> {
        self.set_cpu_weight(self.usual_cpu_weight())
    }

    fn usual_cpu_weight(&self) -> CpuWeight {
        match self.service(Component::ApiServer.name()) {
            Ok(_) => CpuWeight::CONTROL_PLANE,
            Err(_) => CpuWeight::WORKER,
        }
    }

    /// Shuts down as `poweroff` does without the kubelet's graceful node shutdown: every process
    /// gets SIGTERM while the network is up, and the power goes 3 s later.
    ///
    /// # Errors
    /// As for [`Host::cut_power`].
    pub async fn shut_down(&self) -> Result<()> {
        // First, so that it restarts no container.
        self.kubelet().kill()?;
        self.signal_all(Signal::TERM);
        tokio::time::sleep(SHUTDOWN_GRACE).await;
        self.cut_power()
    }

    /// Shuts down in order and boots again.
    ///
    /// # Errors
    /// As for [`Node::shut_down`] and [`Node::power_on`].
    pub async fn reboot(&self) -> Result<()> {
        self.shut_down().await?;
        self.power_on()
    }

    /// The pid, as the test sees it, of the process whose command line begins with `words`. It may
    /// run in a container.
    ///
    /// # Errors
    /// When there is none.
    pub fn pid_of(&self, words: &[&str]) -> Result<u32> {
        let wanted = words.join("\0") + "\0";
        let matches = |pid: &u32| {
            let line = std::fs::read(format!("/proc/{pid}/cmdline"));
            line.is_ok_and(|line| line.starts_with(wanted.as_bytes()))
        };
        let found = self.pids().into_iter().find(matches);
        found.with_context(|| format!("{words:?} does not run on {}", self.name()))
    }

    /// Sends `signal` to the process of [`Node::pid_of`].
    ///
    /// # Errors
    /// When there is none.
    pub fn signal(&self, words: &[&str], signal: Signal) -> Result<()> {
        send(self.pid_of(words)?, signal)
    }
}

/// A node is a host: what can be done to a host can be done to it.
impl Deref for Node {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.host
    }
}
