//! Three aggregators as processes, with the settings and the ServiceAccount of their Deployment.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swimlet_demo::{AGGREGATORS, Loopback, NAMESPACE};
use swimlet_rig::{ControlPlane, Host, Process, User, http_get, metric};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::faults::CpuLimit;
use super::worker::Job;
use crate::figures::{Figure, Unit};
use crate::swarm::{Rest, node_name};

const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/swimlet-system/deployments/swimlet-aggregator";
const ADMIN_PORT: u16 = 10_273;
/// The gauges change only every 5 s, and each scrape costs the aggregator CPU time.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(1);

/// An aggregator on the node with the same index.
pub(super) struct Aggregator {
    host: Host,
    command: Command,
    pub(super) process: Process,
    pub(super) is_frozen: bool,
    pub(super) cpu_limit: Option<CpuLimit>,
    pub(super) status: watch::Sender<Status>,
    /// The CPU seconds of its earlier processes, less those that have been taken.
    cpu_offset_s: f64,
    _scraper: JoinSet<()>,
}

/// An aggregator's current process.
pub(super) struct Status {
    pub(super) pid: u32,
    /// The result of the last scrape, if it succeeded.
    pub(super) view: Option<View>,
}

/// The requests of the installed Deployment.
pub(super) struct Resources {
    pub(super) cores: f64,
    pub(super) memory_mb: f64,
}

/// What an aggregator's metrics say. Counts are 0 until it has published them.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) leads: bool,
    pub(super) alive: usize,
    pub(super) proven: usize,
    pub(super) askable: usize,
    pub(super) paths: usize,
    pub(super) links: usize,
    pub(super) enrolled: usize,
    /// The members that its mesh considers suspect or down.
    pub(super) suspects: usize,
    pub(super) failed_requests: usize,
    /// Its requests to the API server since it started.
    pub(super) api_requests: f64,
    /// The number of nodes with each verdict, for the progress line.
    pub(super) verdicts: String,
}

impl Aggregator {
    pub(super) async fn start_all(
        cluster: &ControlPlane,
        hosts: &Loopback,
        job: &Job,
        millicores: Option<u16>,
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
            let mut command = job.clock.command(&job.binary);
            command.args(flags.split(' ')).arg("--state-dir").arg(state);
            command.arg("--kubeconfig").arg(&kubeconfig);
            // `bench/scale` sets it for the agents' shared process alone.
            command.env_remove("MIMALLOC_ALLOW_THP");
            if let Some(millicores) = millicores {
                // The limit begins later. A container that starts under it gets this many threads.
                let threads = (millicores / 1_000).max(1);
                command.env("TOKIO_WORKER_THREADS", threads.to_string());
            }
            let process = cluster.host().spawn(&name, &command)?;
            let status = watch::Sender::new(Status::of(&process));
            let mut scraper = JoinSet::new();
            scraper.spawn(scrape((address, ADMIN_PORT).into(), status.clone()));
            Ok(Self {
                process,
                status,
                _scraper: scraper,
                cpu_limit: None,
                cpu_offset_s: 0.0,
                host: cluster.host().clone(),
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

    /// Ends a freeze, if the process still exists.
    pub(super) fn thaw(&mut self) -> Result<()> {
        self.is_frozen = false;
        if self.process.is_running() {
            self.process.thaw()?;
        }
        Ok(())
    }

    pub(super) fn kill(&mut self) -> Result<()> {
        self.cpu_offset_s += self.process_cpu_s();
        self.process.kill()
    }

    /// Returns the CPU seconds of all its processes since the last call.
    pub(super) fn take_cpu_s(&mut self) -> f64 {
        let current = self.process_cpu_s();
        current + std::mem::replace(&mut self.cpu_offset_s, -current)
    }

    fn process_cpu_s(&self) -> f64 {
        let path = format!("/proc/{}/stat", self.process.pid());
        let stat = std::fs::read_to_string(path).ok();
        let stat = stat.filter(|_| self.process.is_running());
        stat.map_or(0.0, |stat| swimlet_report::cpu_of_s(&stat, 2))
    }

    pub(super) fn restart(&mut self) -> Result<()> {
        self.kill()?;
        self.process = self.host.spawn(self.process.name(), &self.command)?;
        self.is_frozen = false;
        self.status.send_replace(Status::of(&self.process));
        self.cpu_limit
            .as_ref()
            .map_or(Ok(()), |limit| limit.add(self.process.pid()))
    }

    /// Limits this process, and those that replace it.
    pub(super) fn limit_cpu(&mut self, millicores: u16, slowdown: u8) -> Result<()> {
        let limit = CpuLimit::create(self.process.name(), millicores, slowdown)?;
        self.cpu_limit.insert(limit).add(self.process.pid())
    }

    /// Needs no open file. After a stall, the agents' reconnections can use up all of them for a moment.
    pub(super) fn ensure_running(&self) -> Result<()> {
        ensure!(self.process.is_running(), "{:?} has exited", self.process);
        Ok(())
    }

    /// Returns the peak resident memory since the process started. Fails if it has exited.
    pub(super) fn peak_mb(&self) -> Result<f64> {
        self.ensure_running()?;
        let status = procfs::process::Process::new(self.process.pid().cast_signed())?.status()?;
        Ok(status.vmhwm.context("/proc reports no peak memory")? as f64 * 1_024.0 / 1e6)
    }

    /// Returns `None` if the aggregator does not answer.
    pub(super) fn view(&self) -> Option<View> {
        self.status
            .borrow()
            .view
            .clone()
            .filter(|_| !self.is_frozen)
    }
}

impl Drop for Aggregator {
    fn drop(&mut self) {
        // Only an empty cgroup can be removed. The process may have exited already.
        let _ = self.process.kill();
    }
}

/// Returns what the CPU limits have done since the last call.
pub(super) fn take_throttling(aggregators: &mut [Aggregator]) -> [Figure; 2] {
    let shares = Vec::from_iter(
        aggregators
            .iter_mut()
            .filter_map(|aggregator| aggregator.cpu_limit.as_mut()?.take_throttled_share()),
    );
    let running = aggregators
        .iter()
        .filter(|aggregator| !aggregator.is_frozen)
        .count();
    [
        Figure::count(
            "aggregators that ran outside their CPU limit",
            running.saturating_sub(shares.len()),
        )
        .must(0.0),
        Figure::new(
            "share of throttled periods, maximum",
            Unit::Ratio,
            shares.into_iter().reduce(f64::max),
        ),
    ]
}

async fn scrape(admin: SocketAddr, status: watch::Sender<Status>) {
    loop {
        let page = http_get(admin, "/metrics").await.ok();
        status.send_modify(|status| status.view = page.as_deref().map(View::parse));
        sleep(SCRAPE_INTERVAL).await;
    }
}

impl Status {
    fn of(process: &Process) -> Self {
        Self {
            pid: process.pid(),
            view: None,
        }
    }
}

impl View {
    fn parse(page: &str) -> Self {
        let count = |series| metric(page, series).unwrap_or_default() as usize;
        let mut verdicts = Vec::from_iter(page.lines().filter_map(|line| {
            let (verdict, nodes) = line
                .strip_prefix("swimlet_nodes{verdict=\"")?
                .split_once("\"} ")?;
            (nodes != "0").then(|| format!("{verdict}={nodes}"))
        }));
        verdicts.sort_unstable();
        let api_requests = page.lines().filter_map(|line| {
            let series = line.strip_prefix("swimlet_api_requests_total{")?;
            series.split_once("} ")?.1.parse::<f64>().ok()
        });
        Self {
            leads: count("swimlet_aggregator_leader") == 1,
            alive: count(r#"swimlet_nodes{verdict="Alive"}"#),
            proven: count(r#"swimlet_proof_nodes{state="passing"}"#),
            askable: count(r#"swimlet_heartbeat_request_nodes{state="askable"}"#),
            paths: count("swimlet_baseline_paths"),
            links: count("swimlet_mesh_links"),
            enrolled: count(r#"swimlet_transport_total{what="enrolments_signed"}"#),
            suspects: count(r#"swimlet_mesh_members{state="suspect"}"#)
                + count(r#"swimlet_mesh_members{state="down"}"#),
            failed_requests: count("swimlet_heartbeat_requests_failed_total"),
            api_requests: api_requests.sum(),
            verdicts: verdicts.join(" "),
        }
    }
}

impl Resources {
    pub(super) async fn read(admin: &Rest) -> Result<Self> {
        let deployment: Value = admin.get(DEPLOYMENT).await?.parse()?;
        let resources = &deployment["spec"]["template"]["spec"]["containers"][0]["resources"];
        let quantity = |resource: &str| {
            let text = resources["requests"][resource].as_str().unwrap_or_default();
            let units = [
                ("m", 1e-3),
                ("Mi", 1_048_576.0),
                ("Gi", 1_073_741_824.0),
                ("", 1.0),
            ];
            let parse =
                |(unit, factor)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor);
            let value: Option<f64> = units.into_iter().find_map(parse);
            value.with_context(|| format!("cannot read the aggregators' {resource} request"))
        };
        Ok(Self {
            cores: quantity("cpu")?,
            memory_mb: quantity("memory")? / 1e6,
        })
    }
}
