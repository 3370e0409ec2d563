//! What the judge has learned. `state` has the evidence about one node, and `world` that about the cluster.

pub(crate) mod api;
pub(crate) mod breakers;
pub(crate) mod echo;
pub(crate) mod echo_health;
pub(crate) mod heartbeat;
pub(crate) mod leadership;
pub(crate) mod node_echo;
pub(crate) mod nodes;
pub(crate) mod orphans;
pub(crate) mod pools;
pub(crate) mod recent_echoes;
pub(crate) mod refutations;
pub(crate) mod reverts;
pub(crate) mod self_checks;
pub(crate) mod state;
pub(crate) mod suspicion;
pub(crate) mod world;
