//! What an aggregator reads: watches, the Node cache and live reads of Leases.

pub mod installation;
pub mod leases;
pub(crate) mod list_watch;
pub(crate) mod mode_switch;
pub mod nodes;
pub(crate) mod policy_watch;
pub mod regime;
pub(crate) mod store;
