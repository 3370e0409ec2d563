//! The result of a port check.

use std::io::{self, ErrorKind};

use swimlet_protocol::{NodeName, PortAnswer};

/// The result of a kubelet port check, with what is known about the responder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// How the port responded.
    pub answer: PortAnswer,
    /// If the certificate does not name the expected node: up to 16 of its names that could be Node
    /// names. Empty unless the server proved that it holds the certificate's key.
    pub other_names: Vec<NodeName>,
    /// Whether the answer is an ICMP error from the checked host. Hosts limit the rate of those.
    pub rejected: bool,
}

impl From<PortAnswer> for Reply {
    fn from(answer: PortAnswer) -> Self {
        Self {
            answer,
            other_names: Vec::new(),
            rejected: false,
        }
    }
}

/// Classifies a connect error. Most errors are local and are no evidence about the host: file
/// descriptors or ports are exhausted, a route is missing, or the local firewall blocks the packet.
pub(super) fn classify_error(error: &io::Error) -> PortAnswer {
    match error.kind() {
        ErrorKind::ConnectionRefused
        | ErrorKind::ConnectionReset
        | ErrorKind::ConnectionAborted => PortAnswer::Refuses,
        ErrorKind::TimedOut | ErrorKind::HostUnreachable => PortAnswer::Silent,
        _ => PortAnswer::Untried,
    }
}
