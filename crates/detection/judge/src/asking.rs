//! Asks for evidence within rate limits: verification rounds, Lease reads and heartbeat requests.

pub(crate) mod leases;
pub(crate) mod node_requester;
pub(crate) mod pace;
pub(crate) mod requester;
pub(crate) mod rounds;
pub(crate) mod takeover;
pub(crate) mod verifiers;
