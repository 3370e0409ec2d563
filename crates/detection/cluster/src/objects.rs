//! What Nodes, Leases, pod selectors and policies mean to swimlet. No I/O.

pub(crate) mod hold;
pub(crate) mod lease;
pub(crate) mod node;
pub(crate) mod node_facts;
pub(crate) mod pod_selectors;
pub(crate) mod policy;
pub(crate) mod pools;
