//! The benchmark suites, one per module.

pub(crate) mod agent;
pub(crate) mod micro;
pub(crate) mod peers;
pub(crate) mod pod_network;
pub(crate) mod reports;
pub(crate) mod scale;
pub(crate) mod sim;

use std::path::PathBuf;

use clap::Args;

/// The options that every suite has.
#[derive(Clone, Debug, Args)]
pub(crate) struct How {
    /// Run a small smoke test, whose figures are not reliable.
    #[arg(long)]
    pub(crate) quick: bool,
    /// The report's path [default: under target/reports/].
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
}
