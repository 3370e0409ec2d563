//! Decides whether to close a connection. Closing cannot be undone, so every doubt keeps it open.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use bincode::{Decode, Encode};

/// How long a client must have gone unanswered while it connects. It is TCP's first
/// timeout. The next attempt may reach another server.
const UNANSWERED_MIN: Duration = Duration::from_secs(1);
/// The same for a client that dials the dead pod itself, and gains little from an early error. It
/// outlasts deliberate timeouts of up to 5 s: CloudNativePG retries errors, but not timeouts.
const DIRECT_UNANSWERED_MIN: Duration = Duration::from_secs(6);
/// How long an established connection must have retransmitted without an acknowledgement.
const RETRANSMITTED_MIN: Duration = Duration::from_secs(5);
/// The same for a conntrack entry, which shows only the latest packet. TCP doubles the pause between
/// retransmissions, so one of this length comes only after 3 s of loss, and ends after 6 s.
const RETRANSMISSION_PAUSE_MIN: Duration = Duration::from_secs(3);
/// Allows for the dead host's last packets in flight, and for the kernel's coarse timestamps.
pub(crate) const IN_FLIGHT: Duration = Duration::from_millis(100);

/// An address and a port. An IPv4 address is never in its IPv6-mapped form.
pub(crate) type Endpoint = (IpAddr, u16);

/// What a cleaner may close, and where it looks.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether it closes connections, or only counts them.
    pub enforces: bool,
    /// The server ports whose connections stay open.
    pub spared_ports: Vec<PortRange>,
    /// The directory in which the container runtime mounts the pods' network namespaces.
    pub netns_dir: PathBuf,
}

/// One port, or a range such as `6800-7568`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortRange(RangeInclusive<u16>);

/// The leader's current view of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct NodeState {
    /// Its Ready condition is Unknown.
    pub is_unknown: bool,
    /// Its verdict is `Unreachable`, and the current evidence agrees.
    pub is_unreachable: bool,
    /// A hold, a pause or the node mark delay applies.
    pub is_suppressed: bool,
    /// It is in enforce mode.
    pub is_enforced: bool,
}

/// What an order asks of a cleaner. It is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Instruction {
    /// Ends all orders with this ID.
    Withdraw,
    /// The node is in observe mode.
    Count,
    Close,
}

/// The node that had the peer's address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerNode {
    pub(crate) instruction: Instruction,
    /// Whether the leader has confirmed `instruction` in the last few seconds.
    pub(crate) is_confirmed: bool,
    pub(crate) silent_for: Duration,
}

/// A local socket, or a conntrack entry without one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connection {
    /// The peer after NAT.
    pub(crate) peer: Endpoint,
    /// The peer's port before NAT.
    pub(crate) dialled_port: u16,
    /// Whether a new attempt can reach another server. That is so for a Service, and for a host's
    /// port, which proxies and load balancers dial.
    pub(crate) has_other_servers: bool,
    pub(crate) path: Path,
    pub(crate) origin: Origin,
    /// For how long it has received nothing; `None` if it is still connecting.
    pub(crate) quiet_for: Option<Duration>,
    pub(crate) unanswered: Unanswered,
}

/// Where a connection's packets go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    /// To the network of the cluster's pods and nodes.
    Cluster,
    /// To a pod's second network or tunnel, where the same address may be another machine's.
    OtherNetwork,
    /// To a proxy in the same pod, which has a connection of its own to the peer.
    Sidecar,
}

/// What the peer has not answered, with a lower bound of the time for which it has not.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unanswered {
    Nothing,
    /// A request for a connection.
    Request(Duration),
    /// A socket's data. A peer that only keeps its window closed still answers.
    Data(Duration),
    /// The latest packet of an established conntrack entry.
    Packet(Duration),
}

/// The evidence for which side opened a connection. The kernel does not record that in a socket.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Origin {
    /// A local socket listens on its local port.
    pub(crate) has_listener: bool,
    /// Conntrack saw the peer send the first packet.
    pub(crate) is_inbound: bool,
    /// Its destination was translated, which happens only to the side that connects.
    pub(crate) is_translated: bool,
    /// Its local port is one that the kernel gives to clients.
    pub(crate) has_ephemeral_port: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Keep,
    /// It would be closed, but the cleaner or the dead node is in observe mode.
    Count,
    Close,
}

/// Decides about one connection. `node_of` looks its peer up in the orders.
pub(crate) fn decide(
    connection: &Connection,
    node_of: impl FnOnce(Endpoint) -> Option<PeerNode>,
    settings: &Settings,
) -> Action {
    let Some(node) = node_of(connection.peer) else {
        return Action::Keep;
    };
    let is_dead = node.is_confirmed && node.instruction != Instruction::Withdraw;

    // An accepted connection may hold a lock for a client that still runs.
    let origin = connection.origin;
    let was_opened_here = (origin.is_translated || origin.has_ephemeral_port)
        && !origin.has_listener
        && !origin.is_inbound;

    // This node's NAT shows the peer, whichever interface the client has used.
    let leads_to_peer = connection.path == Path::Cluster || origin.is_translated;

    // A later packet may have come from a live pod that has taken the address over.
    let is_quiet = |quiet_for| quiet_for + IN_FLIGHT >= node.silent_for;
    let is_overdue = match connection.unanswered {
        Unanswered::Nothing => false,
        Unanswered::Request(time) if !connection.has_other_servers => time >= DIRECT_UNANSWERED_MIN,
        Unanswered::Request(time) => time >= UNANSWERED_MIN,
        Unanswered::Packet(time) => time >= RETRANSMISSION_PAUSE_MIN,
        Unanswered::Data(time) => time >= RETRANSMITTED_MIN,
    };
    let is_silent = connection.quiet_for.is_some_and(is_quiet) || is_overdue;

    let is_spared = settings.spares(connection.peer.1) || settings.spares(connection.dialled_port);
    if !(is_dead && leads_to_peer && was_opened_here && is_silent) || is_spared {
        Action::Keep
    } else if settings.enforces && node.instruction == Instruction::Close {
        Action::Close
    } else {
        Action::Count
    }
}

/// Whether a pod, or another host, can have this address. A kubelet can report any.
pub(crate) fn is_pod_address(address: &IpAddr) -> bool {
    let is_local = match address {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some(),
    };
    !(is_local || address.is_loopback() || address.is_unspecified() || address.is_multicast())
}

impl NodeState {
    /// A dead node in enforce mode.
    #[cfg(any(test, feature = "test-hooks"))]
    pub const DEAD: Self = Self {
        is_unknown: true,
        is_unreachable: true,
        is_suppressed: false,
        is_enforced: true,
    };

    /// Whether connections to the node's pods are closed, or counted in observe mode.
    #[must_use]
    pub const fn is_dead(self) -> bool {
        self.is_unknown && self.is_unreachable && !self.is_suppressed
    }
}

impl Settings {
    fn spares(&self, port: u16) -> bool {
        self.spared_ports
            .iter()
            .any(|range| range.0.contains(&port))
    }
}

impl FromStr for PortRange {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        match (first.trim().parse(), last.trim().parse()) {
            (Ok(first @ 1..), Ok(last)) if first <= last => Ok(Self(first..=last)),
            _ => Err("expected a port from 1 to 65535, or a range such as 6800-7568"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut Connection, &mut PeerNode, &mut Settings);
    const POD: [u8; 4] = [10, 244, 3, 7];

    /// A client whose server died 5 s ago, after `change`.
    fn action(change: impl FnOnce(&mut Connection, &mut PeerNode, &mut Settings)) -> Action {
        let mut connection = Connection {
            peer: (POD.into(), 8080),
            dialled_port: 80,
            has_other_servers: false,
            path: Path::Cluster,
            origin: Origin {
                has_ephemeral_port: true,
                ..Origin::default()
            },
            quiet_for: Some(Duration::from_secs(5)),
            unanswered: Unanswered::Nothing,
        };
        let mut node = PeerNode {
            instruction: Instruction::Close,
            is_confirmed: true,
            silent_for: Duration::from_secs(5),
        };
        let mut settings = Settings {
            enforces: true,
            spared_ports: vec!["2049".parse().unwrap(), "6800-7568".parse().unwrap()],
            netns_dir: PathBuf::new(),
        };
        change(&mut connection, &mut node, &mut settings);
        let node_of = |peer: Endpoint| (peer.0 == IpAddr::from(POD)).then_some(node);
        decide(&connection, node_of, &settings)
    }

    #[test]
    fn each_condition_alone_keeps_a_connection_open() {
        assert_eq!(action(|_, _, _| {}), Action::Close);
        let changes: [Change; 12] = [
            |_, node, _| node.instruction = Instruction::Withdraw,
            |_, node, _| node.is_confirmed = false,
            |connection, _, _| connection.peer.0 = [10, 244, 3, 8].into(),
            |connection, _, _| connection.path = Path::OtherNetwork,
            |connection, _, _| connection.path = Path::Sidecar,
            |connection, _, _| connection.origin.has_listener = true,
            |connection, _, _| connection.origin.is_inbound = true,
            |connection, _, _| connection.origin.has_ephemeral_port = false,
            |connection, _, _| connection.quiet_for = Some(Duration::from_millis(4_800)),
            |connection, _, _| connection.peer.1 = 2049,
            |connection, _, _| connection.peer.1 = 7568,
            |connection, _, _| connection.dialled_port = 6800,
        ];
        for (index, change) in changes.into_iter().enumerate() {
            assert_eq!(action(change), Action::Keep, "change {index}");
        }
    }

    #[test]
    fn a_services_client_with_a_fixed_port_is_closed() {
        let change: Change = |connection, _, _| {
            let origin = &mut connection.origin;
            (origin.has_ephemeral_port, origin.is_translated) = (false, true);
        };
        assert_eq!(action(change), Action::Close);
    }

    #[test]
    fn each_kind_of_unanswered_packet_has_its_own_wait() {
        type Kind = fn(Duration) -> Unanswered;
        let waits: [(Kind, bool, u64); 5] = [
            (Unanswered::Request, true, 1_000),
            (Unanswered::Request, false, 6_000),
            (Unanswered::Packet, true, 3_000),
            (Unanswered::Data, true, 5_000),
            (Unanswered::Data, false, 5_000),
        ];
        for (kind, has_other_servers, wait_ms) in waits {
            let actions = [wait_ms - 1, wait_ms].map(|ms| {
                action(|connection, _, _| {
                    connection.quiet_for = None;
                    connection.has_other_servers = has_other_servers;
                    connection.unanswered = kind(Duration::from_millis(ms));
                })
            });
            assert_eq!(actions, [Action::Keep, Action::Close], "{wait_ms} ms");
        }
    }

    #[test]
    fn either_observe_mode_only_counts() {
        let changes: [Change; 2] = [
            |_, _, settings| settings.enforces = false,
            |_, node, _| node.instruction = Instruction::Count,
        ];
        assert_eq!(changes.map(action), [Action::Count; 2]);
    }

    #[test]
    fn invalid_port_ranges_are_errors() {
        for text in ["0", "65536", "9-8", "1-", "-1", "1-2-3", "nfs"] {
            assert!(text.parse::<PortRange>().is_err(), "{text}");
        }
    }
}
