//! The response types of an aggregator's HTTP API, shared by the server and its clients.

#[cfg(test)]
mod reference;
pub mod v1;
