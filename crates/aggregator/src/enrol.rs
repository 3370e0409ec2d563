//! The aggregators' side of enrolment (docs/adr/0022): they share a CA, and sign a certificate for
//! each agent that presents its pod's token.

pub(crate) mod authority;
pub(crate) mod pod_network;
pub(crate) mod registrar;
mod rotation;
mod spent;
#[cfg(test)]
mod tests;

/// The audience of an agent's token.
const AUDIENCE: &str = "swimlet-enrolment";
/// The agents' ServiceAccount, in the aggregators' namespace.
const AGENT_ACCOUNT: &str = "swimlet-agent";
