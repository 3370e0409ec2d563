//! What an aggregator writes: the marks of Nodes, pods and endpoints, Events and its address.

pub(crate) mod context;
pub(crate) mod endpoint_queue;
pub(crate) mod endpoints;
pub(crate) mod events;
pub(crate) mod node_condition;
pub(crate) mod pod_network;
pub(crate) mod pods;
pub(crate) mod seeds;
pub(crate) mod writer;
