//! Decides whether a response at a node's address came from that node (ADR 11).
//!
//! A response from another host is reported as [`PortAnswer::Untried`], which is evidence of
//! neither life nor failure. In doubt the response counts, because that can only delay a mark.

use std::net::{IpAddr, SocketAddr};

use swimlet_protocol::{NodeName, PortAnswer};

/// The host that answered in place of the checked node.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum OtherHost {
    #[error("the certificate belongs to node {0}")]
    Node(NodeName),
    #[error("the address is assigned to this host")]
    Local,
}

/// What a member knows about the hosts that might respond.
pub(super) struct Hosts<'a> {
    /// This member's own addresses. An aggregator checks the node that it runs on at these.
    pub(super) advertised: &'a [SocketAddr],
    /// Whether an address is assigned to this host, as IPVS does with those of Services.
    pub(super) is_local: &'a dyn Fn(SocketAddr) -> bool,
    /// Whether the mesh knows an agent of this name.
    pub(super) is_node: &'a dyn Fn(&NodeName) -> bool,
}

impl Hosts<'_> {
    /// Returns the host that responded at `port`, if it was evidently not the checked node.
    /// `other_names` are the names in a certificate that does not name that node.
    pub(super) fn other_host(
        &self,
        port: SocketAddr,
        answer: PortAnswer,
        other_names: &[NodeName],
    ) -> Option<OtherHost> {
        if let PortAnswer::Tls { names_node: true } | PortAnswer::Untried = answer {
            return None;
        }
        if let Some(name) = other_names.iter().find(|name| (self.is_node)(name)) {
            return Some(OtherHost::Node(name.clone()));
        }
        (!self.is_own(port.ip()) && (self.is_local)(port)).then_some(OtherHost::Local)
    }

    /// Nodes with loopback addresses share one machine, as in the demo.
    fn is_own(&self, ip: IpAddr) -> bool {
        ip.is_loopback() || self.advertised.iter().any(|own| own.ip() == ip)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNNAMED: PortAnswer = PortAnswer::Tls { names_node: false };
    const OWN: &str = "10.0.0.1:10250";
    const MADE_LOCAL: &str = "10.0.0.2:10250";
    const REMOTE: &str = "10.0.0.3:10250";

    fn other_host(port: &str, answer: PortAnswer, names: &[&str]) -> Option<OtherHost> {
        let hosts = Hosts {
            advertised: &["10.0.0.1:10271".parse().unwrap()],
            is_local: &|port| port != REMOTE.parse().unwrap(),
            is_node: &|name| name.as_str() == "n2",
        };
        let names: Vec<_> = names.iter().map(|name| name.parse().unwrap()).collect();
        hosts.other_host(port.parse().unwrap(), answer, &names)
    }

    /// Scenario 34: IPVS has made another node's address local.
    #[test]
    fn a_local_address_counts_only_if_the_certificate_names_the_node() {
        use PortAnswer::{Accepts, Refuses, Silent};
        for answer in [UNNAMED, Accepts, Refuses, Silent] {
            assert_eq!(other_host(MADE_LOCAL, answer, &[]), Some(OtherHost::Local));
            assert_eq!(other_host(OWN, answer, &[]), None);
            assert_eq!(other_host(REMOTE, answer, &[]), None);
        }
        let named = PortAnswer::Tls { names_node: true };
        assert_eq!(other_host(MADE_LOCAL, named, &[]), None);
    }
}
