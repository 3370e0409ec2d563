//! The metrics of a connection cleaner.

use super::{Kind, Label, Metric, On};

const KINDS: &[&str] = &["socket", "conntrack"];
const MODES: &[&str] = &["enforce", "observe"];
const REASONS: &[&str] = &[
    "malformed",
    "unauthorized",
    "late",
    "invalid_order",
    "overflow",
    "netlink",
];

catalogue! {
    CLOSED = All Counter "swimlet_cleaner_closed_total" { "kind": KINDS, "mode": MODES } "Connections to dead nodes that were closed, or would have been in observe mode. The kind conntrack had no socket on this node: only its entry was deleted, which wakes no reader.";
    SWEEPS = All Counter "swimlet_cleaner_sweeps_total" {} "Passes over the node's sockets and conntrack entries.";
    ADDRESSES = All Gauge "swimlet_cleaner_addresses" {} "Pod addresses and host ports in the orders that are in force.";
    WORKING = All Gauge "swimlet_cleaner_working" {} "1 if the kernel test and the latest sweep succeeded, otherwise 0.";
    DROPS = All Counter "swimlet_cleaner_drops_total" { "reason": REASONS } "Messages, orders and connections that were skipped, and failed netlink or BPF requests. Aggregators count theirs too.";
}

/// Exposes the counters at 0, so that Prometheus sees their first increase.
pub(crate) fn start_at_zero() {
    metrics::counter!(SWEEPS).increment(0);
    for reason in REASONS {
        metrics::counter!(DROPS, "reason" => *reason).increment(0);
    }
    for kind in KINDS {
        for mode in MODES {
            metrics::counter!(CLOSED, "kind" => *kind, "mode" => *mode).increment(0);
        }
    }
}
