//! What an aggregator writes: the marks of Nodes, pods and endpoints, Events and its address.

pub(crate) mod endpoint_queue;
pub mod endpoints;
pub mod events;
mod handle;
pub(crate) mod node_condition;
pub mod pod_network;
pub mod pods;
pub mod seeds;
pub mod writer;
