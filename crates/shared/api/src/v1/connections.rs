//! `/v1/connections`: the connection cleaners, and what they have closed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The cleaners close a dead node's connections within this time of the mark that permits it. The
/// tests on the real cluster hold them to it.
pub const CLOSED_WITHIN: Duration = Duration::from_secs(2);

/// The [`Cleaner::problem`] of a cleaner that cannot tell which pod a Service's client is connected
/// to. It is shown to operators, and it is also the only sign of that state in `/v1` and in the cleaners' reports.
/// Other releases compare it, so its text must never change. Use [`Cleaner::misses_services`] to test for it.
pub const SERVICES_OUTSIDE_CONNTRACK: &str = "the data plane translates Services outside conntrack";

/// `/v1/connections`: what one aggregator knows about the connection cleaners. It is empty while
/// they are off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Connections {
    /// The cleaners that are connected to it, by node name.
    pub cleaners: Vec<Cleaner>,
    /// The orders that it has issued as the leader in the last 24 hours.
    pub orders: Vec<Order>,
}

impl Connections {
    /// Whether connections through Services stay open on this cluster's data plane. One cleaner's
    /// report is enough, because only those on some nodes can find out.
    #[must_use]
    pub fn misses_services(&self) -> bool {
        self.cleaners.iter().any(Cleaner::misses_services)
    }
}

impl Cleaner {
    /// Whether it has seen a connection to a Service that it cannot trace to a pod.
    #[must_use]
    pub fn misses_services(&self) -> bool {
        self.problem.as_deref() == Some(SERVICES_OUTSIDE_CONNTRACK)
    }
}

/// One node's connection cleaner.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Cleaner {
    /// The node that it runs on.
    pub node: String,
    /// Whether it is in enforce mode.
    pub enforces: bool,
    /// Whether it finds the network namespace of any pod.
    pub sees_pods: bool,
    /// Why it cannot close connections; null if it can.
    pub problem: Option<String>,
}

/// An order to close the connections to one node's pods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Order {
    /// The dead node.
    pub node: String,
    /// The time since the order was issued.
    pub ago_ms: u64,
    /// Whether cleaners still act on it.
    pub active: bool,
    /// The connections that cleaners have closed.
    pub closed: u64,
    /// The connections that they would have closed, but for observe mode.
    pub would_close: u64,
}
