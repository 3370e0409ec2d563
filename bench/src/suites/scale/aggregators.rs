//! Three aggregators as processes, with the settings and the ServiceAccount of their Deployment.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swimlet_demo::loopback::{AGGREGATORS, Loopback, NAMESPACE};
use swimlet_rig::{ControlPlane, Host, Process, User, http_get, metric};

use crate::swarm::{Rest, node_name};

const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/swimlet-system/deployments/swimlet-aggregator";
const ADMIN_PORT: u16 = 10_273;

/// An aggregator on the node with the same index.
pub(super) struct Aggregator {
    host: Host,
    address: IpAddr,
    command: Command,
    pub(super) process: Process,
    pub(super) is_frozen: bool,
}

/// The requests and the limit of the installed Deployment.
pub(super) struct Resources {
    pub(super) cores: f64,
    pub(super) memory_mb: f64,
    pub(super) limit_mb: f64,
}

/// What an aggregator's metrics say. Counts are 0 until it has published them.
#[derive(Debug)]
pub(super) struct View {
    pub(super) leads: bool,
    pub(super) alive: usize,
    pub(super) proven: usize,
    pub(super) askable: usize,
    pub(super) paths: usize,
    pub(super) links: usize,
    pub(super) enrolled: usize,
}

impl Aggregator {
    pub(super) async fn start_all(
        cluster: &ControlPlane,
        hosts: &Loopback,
        binary: &Path,
    ) -> Result<Vec<Self>> {
        let account = User::service_account(NAMESPACE, "swimlet-aggregator");
        let kubeconfig = cluster.kubeconfig(&account).await?;
        let seeds = Vec::from_iter(hosts.seeds().map(|seed| seed.to_string())).join(",");
        let start = |index: u16| {
            let (node, address) = (node_name(index.into()), hosts.address(index + 1));
            let name = format!("aggregator-{index}");
            let state = cluster.folder().join(&name);
            std::fs::create_dir(&state)?;
            let flags = format!(
                "aggregator --cluster-id={} --name={node} --node-name={node} --advertise={address} --seeds={seeds} \
                 --admin-bind={address}:{ADMIN_PORT} --mode=enforce --mode-configmap=swimlet \
                 --seeds-configmap=swimlet-ca --log-format=json",
                hosts.cluster
            );
            let mut command = Command::new(binary);
            command.args(flags.split(' ')).arg("--state-dir").arg(state);
            command.arg("--kubeconfig").arg(&kubeconfig);
            Ok(Self {
                process: cluster.host().spawn(&name, &command)?,
                host: cluster.host().clone(),
                address,
                command,
                is_frozen: false,
            })
        };
        (0..AGGREGATORS).map(start).collect()
    }

    /// Simulates a power loss. The ports of a killed process would answer.
    pub(super) fn freeze(&mut self) -> Result<()> {
        self.is_frozen = true;
        self.process.freeze()
    }

    pub(super) fn restart(&mut self) -> Result<()> {
        self.process.kill()?;
        self.process = self.host.spawn(self.process.name(), &self.command)?;
        self.is_frozen = false;
        Ok(())
    }

    /// Returns the peak resident memory since the process started. Fails if it has exited.
    pub(super) fn peak_mb(&self) -> Result<f64> {
        ensure!(self.process.is_running(), "{:?} has exited", self.process);
        let status = procfs::process::Process::new(self.process.pid().cast_signed())?.status()?;
        Ok(status.vmhwm.context("/proc reports no peak memory")? as f64 * 1_024.0 / 1e6)
    }

    pub(super) async fn view(&self) -> Result<View> {
        let page = http_get(SocketAddr::new(self.address, ADMIN_PORT), "/metrics").await?;
        let count = |series| metric(&page, series).unwrap_or_default() as usize;
        Ok(View {
            leads: count("swimlet_aggregator_leader") == 1,
            alive: count(r#"swimlet_nodes{verdict="Alive"}"#),
            proven: count(r#"swimlet_proof_nodes{state="passing"}"#),
            askable: count(r#"swimlet_heartbeat_request_nodes{state="askable"}"#),
            paths: count("swimlet_baseline_paths"),
            links: count("swimlet_mesh_links"),
            enrolled: count(r#"swimlet_transport_total{what="enrolments_signed"}"#),
        })
    }
}

impl Resources {
    pub(super) async fn read(admin: &Rest) -> Result<Self> {
        let deployment: Value = admin.get(DEPLOYMENT).await?.parse()?;
        let resources = &deployment["spec"]["template"]["spec"]["containers"][0]["resources"];
        let quantity = |kind: &str, resource: &str| {
            let text = resources[kind][resource].as_str().unwrap_or_default();
            let units = [
                ("m", 1e-3),
                ("Mi", 1_048_576.0),
                ("Gi", 1_073_741_824.0),
                ("", 1.0),
            ];
            let parse =
                |(unit, factor)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor);
            let value: Option<f64> = units.into_iter().find_map(parse);
            value.with_context(|| format!("cannot read the aggregators' {resource} {kind}"))
        };
        Ok(Self {
            cores: quantity("requests", "cpu")?,
            memory_mb: quantity("requests", "memory")? / 1e6,
            limit_mb: quantity("limits", "memory")? / 1e6,
        })
    }
}
