//! Tests of the `swimlet` binary, and others that mostly wait. They share one target, so that they link once
//! and wait at the same time.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "test helpers may panic"
)]

mod ask;
mod cli;
mod credentials;
mod demo;
mod drill;
mod mark_pods;
mod network_probes;
mod pause;
mod public_names;
