//! The [`foca`] and [`swimlet`] clusters of the `peers` suite, each run as a child process. The other
//! implementations are in `bench/peers`.

mod foca;
mod swimlet;

use clap::{Args, ValueEnum};
use swimlet_peer_host::{Cluster, serve};
pub(crate) use swimlet_peer_host::{MEMBERS, runtime};

/// The name of the supporting threads, whose CPU time is not counted as the members'.
pub(crate) const BESIDE: &str = "beside";

/// A cluster in this process.
#[derive(Clone, Debug, Args)]
pub(crate) struct Host {
    of: Of,
    #[command(flatten)]
    cluster: Cluster,
}

/// The implementation to run.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Of {
    Swimlet,
    Foca,
}

/// Runs a cluster until standard input ends.
pub(crate) fn run(host: &Host) -> anyhow::Result<()> {
    let cluster = &host.cluster;
    match host.of {
        Of::Swimlet => {
            let beside = runtime(BESIDE)?;
            let served = serve(async |teller, orders| {
                swimlet::run(cluster, beside.handle().clone(), teller, orders).await
            });
            // The process is about to exit, which ends all remaining tasks.
            beside.shutdown_background();
            served
        }
        Of::Foca => serve(async |teller, orders| foca::run(cluster, teller, orders).await),
    }
}
