//! What is measured, a module for each suite.

pub(crate) mod agent;
pub(crate) mod api;
pub(crate) mod micro;
pub(crate) mod peers;
pub(crate) mod pod_network;
pub(crate) mod reports;
pub(crate) mod sim;
pub(crate) mod swarm;

use std::path::PathBuf;

use clap::Args;

/// The options that every suite has.
#[derive(Clone, Debug, Args)]
pub(crate) struct How {
    /// Small, to see that it works: the figures mean little.
    #[arg(long)]
    pub(crate) quick: bool,
    /// Where the report goes; without it to target/reports/.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
}
