//! Tests of the transport with real QUIC endpoints on loopback.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "test helpers may panic"
)]

mod enrolment;
mod hostile;
mod identity;
mod link_stats;
mod links;
mod revocation;
