//! Agent enrolment (docs/adr/0022). The aggregators share a CA, and sign a certificate for each
//! agent that presents its pod's ServiceAccount token.

pub(crate) mod authority;
pub(crate) mod group;
pub(crate) mod registrar;
mod rotation;
#[cfg(test)]
mod tests;
mod used_tokens;

/// The audience of an agent's token.
const AUDIENCE: &str = "swimlet-enrolment";
/// The agents' ServiceAccount, in the aggregators' namespace.
const AGENT_ACCOUNT: &str = "swimlet-agent";
