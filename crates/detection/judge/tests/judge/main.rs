//! Tests of the judge in a fake cluster with virtual time. Scenario numbers refer to
//! docs/reference/scenarios.md.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "test helpers may panic"
)]

mod account;
mod chaos;
mod crash;
mod delay;
mod diagnostics;
mod fake_cluster;
mod fallback;
mod false_reports;
mod hangs;
mod invalidation;
mod kubelet;
mod last_resort;
mod leader;
mod mass_failure;
mod membership;
mod objection;
mod planned;
mod pod_orders;
mod policy;
mod process_pause;
mod proof;
mod requests;
mod second_step;
mod shutdown;
mod summaries;
mod switches;
mod withdraw;
mod witnesses;
