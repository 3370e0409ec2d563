//! What an aggregator reads: watches, the Node cache and live reads of Leases.

pub(crate) mod installation;
pub(crate) mod leases;
pub(crate) mod list_watch;
pub(crate) mod mode_switch;
pub(crate) mod nodes;
pub(crate) mod policy_watch;
pub(crate) mod regime;
pub(crate) mod store;
