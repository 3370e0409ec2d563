//! What the kernel reports about addresses and failed connections, in both IP families.

use std::net::SocketAddr;

use swimlet_protocol::{PortAnswer, PortAnswer::Refuses, PortAnswer::Silent, PortAnswer::Untried};
use swimlet_transport::{is_local, kubelet_reply};

use crate::SOON;
use crate::network::{Host, Network};

const NODE: [&str; 2] = ["10.0.2.2:10250", "[fd00:2::2]:10250"];

/// Checks the ports from `host`. An error must end each check, because a timeout is silence too.
async fn assert_answers(host: &Host, ports: [&str; 2], answer: PortAnswer, rejected: bool) {
    host.enter();
    for port in ports {
        let check = kubelet_reply(port.parse().unwrap(), None, std::future::pending());
        let reply = tokio::time::timeout(SOON / 3, check).await.unwrap();
        assert_eq!((reply.answer, reply.rejected), (answer, rejected), "{port}");
    }
}

/// Scenario 31: only a live host runs a firewall.
#[tokio::test]
async fn a_rejection_by_the_host_itself_is_a_refusal() {
    for error in [
        "admin-prohibited",
        "port-unreachable",
        "host-unreachable",
        "no-route",
    ] {
        let network = Network::new();
        let rule = format!("tcp dport 10250 reject with icmpx {error}");
        network.node.filter("input", &rule);
        assert_answers(&network.verifier, NODE, Refuses, true).await;
    }
}

#[tokio::test]
async fn a_closed_port_is_a_refusal_without_an_icmp_error() {
    let network = Network::new();
    assert_answers(&network.verifier, NODE, Refuses, false).await;
}

#[tokio::test]
async fn a_router_without_a_route_to_the_host_means_silence() {
    let network = Network::new();
    network.router.run("ip link set port2 down");
    assert_answers(&network.verifier, NODE, Silent, false).await;
}

#[tokio::test]
async fn a_failed_neighbour_lookup_means_silence() {
    let network = Network::new();
    let on_our_link = ["10.0.1.9:10250", "[fd00:1::9]:10250"];
    assert_answers(&network.verifier, on_our_link, Silent, false).await;
    let behind_the_router = ["10.0.2.9:10250", "[fd00:2::9]:10250"];
    assert_answers(&network.verifier, behind_the_router, Silent, false).await;
}

#[tokio::test]
async fn a_prohibition_on_the_path_says_nothing_about_the_host() {
    let network = Network::new();
    let rule = "tcp dport 10250 reject with icmpx admin-prohibited";
    network.router.filter("forward", rule);
    assert_answers(&network.verifier, NODE, Untried, false).await;
}

#[tokio::test]
async fn a_route_that_is_missing_here_says_nothing_about_the_host() {
    let network = Network::new();
    let unroute = "ip route del default; ip -6 route del default";
    network.verifier.run(unroute);
    assert_answers(&network.verifier, NODE, Untried, false).await;
}

#[test]
fn only_assigned_addresses_are_local_even_if_any_can_be_bound() {
    let network = Network::new();
    let host = &network.verifier;
    host.run("ip address add 10.0.1.3/24 dev eth0; ip address add fd00:1::3/64 dev eth0 nodad");
    for nonlocal_bind in [0, 1] {
        host.run(&format!(
            "for ip in 4 6; do echo {nonlocal_bind} >/proc/sys/net/ipv$ip/ip_nonlocal_bind; done"
        ));
        let is_local = |ip: &str| is_local(SocketAddr::new(ip.parse().unwrap(), 0));
        for ip in [
            "10.0.1.2",
            "10.0.1.3",
            "fd00:1::2",
            "fd00:1::3",
            "127.0.0.9",
        ] {
            assert!(is_local(ip), "{ip}, {nonlocal_bind}");
        }
        for ip in ["10.0.1.1", "10.0.2.2", "fd00:1::1", "fd00:2::2"] {
            assert!(!is_local(ip), "{ip}, {nonlocal_bind}");
        }
    }
}
