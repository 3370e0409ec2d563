//! What Nodes, Leases, pods, Services and policies mean to swimlet. No I/O.

pub(crate) mod hold;
pub(crate) mod lease;
pub(crate) mod node;
pub(crate) mod node_facts;
pub(crate) mod pod;
pub(crate) mod pod_selectors;
pub(crate) mod pod_traits;
pub(crate) mod policy;
pub(crate) mod pools;
pub(crate) mod service;
