//! Shared code for the programs that run a cluster for the `peers` suite.
//!
//! Each reads one [`Order`] per line, prints [`News`], and exits when its input ends. Members are
//! numbered from 0, and times are milliseconds since the program started. The Go program beside this
//! crate uses the same protocol.

mod line;
mod protocol;
mod views;

use std::io::BufRead;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::sleep;

pub use line::{Line, Lines, Socket};
pub use protocol::{News, Order, Teller};
pub use views::View;

/// The name of the members' threads, which separates their CPU time from that of the supporting code.
pub const MEMBERS: &str = "members";
/// The capacity of the command queue. The harness sends only a few commands at a time.
const ORDERS_MAX: usize = 16;
/// The members' starts are spread over this period, so that their one-second timers do not fire together.
const START_WITHIN: Duration = Duration::from_secs(1);

/// The cluster to run.
#[derive(Clone, Debug, Args)]
pub struct Cluster {
    /// The number of members.
    #[arg(long)]
    pub members: usize,
    /// The second octet of the members' addresses in 127.0.0.0/8.
    #[arg(long, default_value_t = 32)]
    pub network: u8,
}

/// Runs a cluster until standard input ends.
///
/// # Errors
/// If the cluster fails, or no thread can be started.
#[expect(clippy::disallowed_methods, reason = "a thread of a benchmark")]
pub fn serve(
    cluster: impl AsyncFnOnce(Teller, mpsc::Receiver<Order>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (sender, orders) = mpsc::channel(ORDERS_MAX);
    let (reading, ended) = oneshot::channel::<()>();
    // The thread ends when standard input does, so it is not joined.
    std::thread::spawn(move || {
        read(&sender);
        drop(reading);
    });
    let runtime = runtime(MEMBERS)?;
    let result = runtime.block_on(async {
        tokio::select! {
            result = cluster(Teller::new(), orders) => result,
            // A cluster that is still forming reads no commands, and would not notice that they have ended.
            _ = ended => Ok(()),
        }
    });
    runtime.shutdown_background();
    result
}

/// Builds a runtime whose threads have the given name.
///
/// # Errors
/// If the system has no threads left.
pub fn runtime(name: &str) -> anyhow::Result<Runtime> {
    let runtime = Builder::new_multi_thread()
        .enable_all()
        .thread_name(name)
        .build();
    runtime.context("cannot start the runtime")
}

fn read(orders: &mpsc::Sender<Order>) {
    for line in std::io::stdin().lock().lines() {
        let order = line.map_err(anyhow::Error::from).and_then(|l| l.parse());
        let Ok(order) = order else { return };
        if orders.blocking_send(order).is_err() {
            return;
        }
    }
}

/// Runs a cluster whose members each have a [`Line`], until the command channel closes. `member` runs one member
/// and should never return.
///
/// # Errors
/// If a member exits.
pub async fn run<M>(
    cluster: &Cluster,
    teller: Teller,
    mut orders: mpsc::Receiver<Order>,
    member: impl Fn(usize, Arc<Lines>, View) -> M,
) -> anyhow::Result<()>
where
    M: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let lines = Arc::new(Lines::new(cluster));
    let mut members = JoinSet::new();
    for (index, view) in views::of_all(cluster.members, teller).enumerate() {
        members.spawn(member(index, lines.clone(), view));
        sleep(START_WITHIN / u32::try_from(cluster.members)?).await;
    }
    loop {
        tokio::select! {
            order = orders.recv() => match order {
                Some(order) => lines.obey(order, teller),
                None => return Ok(()),
            },
            Some(ended) = members.join_next() => {
                return ended?.and_then(|()| anyhow::bail!("it stopped")).context("a member exited");
            }
        }
    }
}
