//! A running member of the mesh: [`swimlet_roles::Member`], driven by real packets and a real clock.
//!
//! | module | holds |
//! | --- | --- |
//! | [`driver`] | the task that owns the core |
//! | [`handle`] | the handle to it |
//! | [`start`] | from a configuration to a running member |
//! | [`addresses`] | which configured addresses the host has |
//! | [`attribution`] | whether a port check reached the node that it was meant for |
//! | [`rejections`] | hosts whose firewall recently rejected a port check |
//! | [`round_trips`] | how long probes take, for who wants to know |
//! | [`outbox`] | what it tells its owner |
//! | [`state`] | what is remembered over a restart |
//! | [`seeds`] | looking seeds up |
//! | [`gauges`] | what it holds and has counted, as metrics |
//! | [`log`] | log lines for mesh events |
//! | [`complaints`] | how often others are complained about in the log |

pub(crate) mod addresses;
mod attribution;
mod complaints;
pub(crate) mod driver;
mod gauges;
pub(crate) mod handle;
mod log;
mod outbox;
mod rejections;
pub(crate) mod round_trips;
pub(crate) mod seeds;
pub(crate) mod start;
pub(crate) mod state;
