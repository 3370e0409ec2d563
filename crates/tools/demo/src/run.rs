//! The entry point: starts the cluster, runs the chosen scenario and stops the cluster.

use anyhow::{anyhow, bail};
use swimlet_member::Subscriber;
use swimlet_process::{Shutdown, descriptor_limit, raise_descriptor_limit};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::cluster::DemoCluster;
use super::printer::Printer;
use super::runner::Runner;
use super::{Options, crash};

/// The capacity of the queue of member notifications. Forming a mesh of 100 nodes produces a few
/// thousand. An overflow only omits lines from the output.
const NOTIFICATIONS_MAX: usize = 65_536;
/// A node's open files: its mesh socket, its kubelet's port, and both ends of its API connections.
const OPEN_FILES_PER_NODE: u64 = 5;
/// The open files of the aggregators and the runtime.
const OPEN_FILES_SHARED: u64 = 50;

/// Runs the demo. Fails unless exactly the crashed nodes were marked, or if a scenario's checks
/// fail.
pub async fn run(options: Options) -> anyhow::Result<()> {
    reserve_open_files(options.nodes)?;
    let mut shutdown = Shutdown::listen()?;
    let (sender, notifications) = mpsc::channel(NOTIFICATIONS_MAX);
    let printer = Printer::new(options.json);
    let started = Instant::now();
    let starting = DemoCluster::start(options.nodes, options.scenario, Subscriber::new(sender));
    let cluster = tokio::select! {
        cluster = starting => cluster?,
        signal = shutdown.signalled() => bail!("interrupted by {signal}"),
    };
    let mut runner = Runner::new(options, printer, started, &cluster, notifications)?;
    let demo = async {
        runner.start(&cluster).await?;
        match options.scenario {
            Some(scenario) => scenario.run(&mut runner, &cluster).await,
            None => crash::run(&mut runner, &cluster, options.kill).await,
        }
    };
    let result = tokio::select! {
        result = demo => result,
        signal = shutdown.signalled() => {
            printer.clear_progress();
            Err(anyhow!("interrupted by {signal}"))
        }
    };
    cluster.stop().await;
    result
}

/// Raises the open file limit, and fails early if it is still too low.
fn reserve_open_files(nodes: u16) -> anyhow::Result<()> {
    raise_descriptor_limit();
    let needed = u64::from(nodes) * OPEN_FILES_PER_NODE + OPEN_FILES_SHARED;
    if let Some(limit) = descriptor_limit().filter(|limit| *limit < needed) {
        bail!(
            "{nodes} nodes need at least {needed} open files, but the limit is {limit}; raise \
             `ulimit -n` or lower --nodes"
        );
    }
    Ok(())
}
