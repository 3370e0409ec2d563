//! What an aggregator writes: the marks of Nodes, pods and endpoints, Events and its address.

pub(crate) mod context;
pub(crate) mod endpoint_queue;
pub mod endpoints;
pub mod events;
#[cfg(test)]
mod fixtures;
pub(crate) mod node_condition;
pub mod pod_network;
pub mod pods;
pub mod seeds;
mod staleness;
pub mod writer;
