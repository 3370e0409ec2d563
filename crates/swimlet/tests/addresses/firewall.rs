//! What an agent reports about a node whose firewall starts to reject its peers.

use std::net::SocketAddr;
use std::time::Duration;

use swimlet_protocol::{
    Bounded, Frame, Identity, PortAnswer, PortAnswer::Refuses, PortAnswer::Silent, Verify,
    VerifySubject,
};
use swimlet_transport::{Config, Credentials, Event, EventReceiver, Transport};
use tokio::time::{sleep, timeout};

use crate::SOON;
use crate::agents::{DAY, Mesh, kubelet};

/// The judge's interval between verification rounds.
const ROUND: Duration = Duration::from_secs(1);
const ROUNDS: usize = 8;
const TLS: PortAnswer = PortAnswer::Tls { names_node: true };

/// An aggregator on the router that only sends verification requests.
struct Aggregator {
    transport: Transport,
    events: EventReceiver,
    verifier: Identity,
    subject: VerifySubject,
    round: u32,
}

fn identity(path: &str) -> Identity {
    format!("spiffe://test/{path}").parse().unwrap()
}

impl Aggregator {
    async fn start(mesh: &Mesh, node: &str) -> Self {
        let own = identity("aggregator/router");
        let issued = mesh.authority.issue(&own, DAY).unwrap();
        let ca = mesh.authority.pem();
        let credentials = Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &ca);
        let config = Config::new(own, vec!["10.0.1.1:10271".parse().unwrap()], [1; 32]);
        mesh.network.router.enter();
        let (transport, events) = Transport::start(config, credentials).await.unwrap();
        Self {
            transport,
            events,
            verifier: identity("node/verifier"),
            subject: VerifySubject {
                subject: identity("node/node").key(),
                kubelet: SocketAddr::new(node.parse().unwrap(), 10_250),
            },
            round: 0,
        }
    }

    /// Sends one request per round, and returns the first `count` answers about the kubelet port.
    async fn verify(&mut self, count: usize) -> Vec<PortAnswer> {
        let (first, mut answers) = (self.round + 1, Vec::new());
        let address = "10.0.1.2:10270".parse().unwrap();
        while answers.len() < count {
            self.round += 1;
            let request = Frame::Verify(Verify {
                round: self.round,
                subjects: Bounded::fill(&mut std::iter::once(self.subject)),
            });
            if self.transport.send(self.verifier.key(), &request).is_err() {
                self.transport.dial(&self.verifier, &[address]);
            }
            sleep(ROUND).await;
            while let Ok(event) = self.events.try_recv() {
                if let Event::Frame { frame, .. } = event
                    && let Frame::Verified(verified) = frame
                    && verified.round >= first
                {
                    answers.extend(verified.answers.iter().map(|answer| answer.port));
                }
            }
        }
        answers
    }

    /// Waits until the verifier reports the kubelet port as `wanted`.
    async fn wait_for(&mut self, wanted: PortAnswer) {
        let waiting = async { while !self.verify(1).await.contains(&wanted) {} };
        let waited = timeout(SOON, waiting).await;
        waited.unwrap_or_else(|_| panic!("the port was never reported as {wanted:?}"));
    }
}

/// Starts two agents, applies `rules` on the node, and asserts that the verifier does not report the
/// node as silent until it really is.
async fn assert_refuses_until_silent(test: &str, node: &str, has_kubelet: bool, rules: &str) {
    let mesh = Mesh::new(test);
    if has_kubelet {
        kubelet(&mesh.network.node, "node");
    }
    let verifier = mesh.start(&mesh.network.verifier, "verifier", "10.0.1.2,fd00:1::2");
    let _node = mesh.node(node);
    verifier.wait_peer().await;
    let mut aggregator = Aggregator::start(&mesh, node).await;
    let healthy = if has_kubelet { TLS } else { Refuses };
    aggregator.wait_for(healthy).await;

    mesh.network.node.filter("input", rules);
    // Observers probe a node for a while before they report it, which uses up the burst of errors.
    sleep(2 * ROUND).await;
    let answers = timeout(SOON, aggregator.verify(ROUNDS)).await.unwrap();
    // An outage's first check may end before the next error is due.
    assert!(!answers[1..].contains(&Silent), "{answers:?}");
    assert!(answers.contains(&Refuses), "{answers:?}");

    mesh.network.node.filter("input", "drop");
    aggregator.wait_for(Silent).await;
}

/// Rejects everything but neighbour discovery, which IPv6 needs to deliver any packet.
fn reject_all(error: &str) -> String {
    format!("iifname eth0 meta l4proto != icmpv6 reject with {error}")
}

/// Scenario 31.
#[tokio::test]
async fn a_host_that_rejects_everything_is_not_silent() {
    let rule = reject_all("icmpx admin-prohibited");
    assert_refuses_until_silent("all", "10.0.2.2", true, &rule).await;
}

/// The default of iptables, and the error that a host without an agent sends too.
#[tokio::test]
async fn a_host_that_rejects_with_port_unreachable_is_not_silent() {
    let rule = reject_all("icmpx port-unreachable");
    assert_refuses_until_silent("unreachable", "10.0.2.2", true, &rule).await;
}

#[tokio::test]
async fn a_rejecting_host_whose_kubelet_was_never_reached_is_not_silent() {
    let rule = reject_all("icmp host-prohibited");
    assert_refuses_until_silent("unreached", "10.0.2.2", false, &rule).await;
}

/// No port check ever gets an error here, whatever the kernel's rate limit is.
#[tokio::test]
async fn a_host_that_rejects_only_mesh_packets_is_not_silent_in_either_family() {
    let rules = "meta l4proto tcp drop; add rule inet t c meta l4proto udp reject with icmpx admin-prohibited";
    assert_refuses_until_silent("udp4", "10.0.2.2", false, rules).await;
    assert_refuses_until_silent("udp6", "fd00:2::2", false, rules).await;
}

/// Guards detection behind a firewall on the path, whose errors say nothing about the host.
#[tokio::test]
async fn errors_from_a_router_do_not_hide_silence() {
    let mesh = Mesh::new("router");
    let (verifier, _node) = (mesh.verifier(), mesh.node("10.0.2.2"));
    verifier.wait_peer().await;
    let mut aggregator = Aggregator::start(&mesh, "10.0.2.2").await;
    aggregator.wait_for(Refuses).await;
    let rules = "meta l4proto tcp drop; add rule inet t c reject with icmpx admin-prohibited";
    mesh.network.router.filter("forward", rules);
    let answers = timeout(SOON, aggregator.verify(ROUNDS)).await.unwrap();
    assert!(answers.contains(&Silent), "{answers:?}");
    assert!(!answers.contains(&Refuses), "{answers:?}");
}
