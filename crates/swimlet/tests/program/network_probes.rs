//! Probes, a relay and a leader on loopback addresses.

#![cfg(target_os = "linux")]

use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use swimlet_netprobe::{Leader, LeaderSpec, Ports, Probe, ProbeSpec, Relay, identity_for};
use swimlet_podnet::{AnalyzerInput, Pod};
use swimlet_process::Clock;
use swimlet_protocol::{Identity, Zone};
use swimlet_transport::{Authority, Credentials, DialError, Revocations, Transport};
use tokio::task::JoinSet;
use tokio::time::timeout;

fn host(path: &str) -> Identity {
    format!("spiffe://test/{path}").parse().unwrap()
}

fn credentials(ca: &Authority, who: &Identity) -> Credentials {
    let issued = ca.issue(who, Duration::from_secs(3_600)).unwrap();
    Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &ca.pem())
}

/// All probes use one port, so each process has addresses of its own.
fn address(index: u8) -> IpAddr {
    let [.., high, low] = std::process::id().to_be_bytes();
    [127, high | 128, low, index].into()
}

#[tokio::test]
async fn probes_measure_each_other_and_report_directly_or_through_the_relay() {
    let ports: Ports = "20275".parse().unwrap();
    let identity = identity_for(&host("aggregator/a"));
    let ca = Authority::new(&identity.cluster).unwrap();
    let endpoint = SocketAddr::new(address(100), ports.quic());
    let spec = LeaderSpec {
        credentials: credentials(&ca, &identity),
        identity,
        bind: vec![endpoint],
        enrolments: None,
        revocations: Revocations::default(),
        clock: Clock::start(),
    };
    let (clock, mut leader) = (spec.clock, Leader::start(spec).await.unwrap());
    let mut tasks = JoinSet::new();
    let relay = SocketAddr::new(address(101), ports.plain());
    let bound = Relay::bind(relay).await.unwrap();
    tasks.spawn(bound.run(move || async move { vec![endpoint] }));
    for index in 1..=3 {
        let identity = identity_for(&host(&format!("node/n{index}")));
        leader.handle(AnalyzerInput::Pod(Pod {
            node: identity.name.clone(),
            key: identity.key(),
            zone: Zone::default(),
            address: Some(address(index)),
            host_answers: true,
        }));
        // The third has no direct route.
        let seeds = (index < 3).then(|| endpoint.to_string().parse().unwrap());
        let spec = ProbeSpec {
            credentials: credentials(&ca, &identity),
            identity,
            address: address(index),
            ports,
            seeds: seeds.into_iter().collect(),
            relay: Some(relay),
            clock,
        };
        tasks.spawn(Probe::start(spec).await.unwrap().run(pending()));
    }

    let measured = async {
        loop {
            let change = timeout(Duration::from_millis(200), leader.next()).await;
            assert!(change.is_err(), "{change:?}");
            let summary = leader.analyzer().summary(clock.now());
            let has_round_trip = summary.table.zones.iter().any(|it| it.2.rtt.is_some());
            if summary.reporting == 3 && has_round_trip {
                return summary;
            }
        }
    };
    let summary = timeout(Duration::from_secs(300), measured).await.unwrap();
    assert!(
        summary.relayed.contains(&"n3".parse().unwrap()),
        "{summary:?}"
    );
}

/// Both are signed by the same CA, so only the trust domain keeps a probe out of the host mesh.
#[tokio::test]
async fn the_host_mesh_refuses_a_probe() {
    let aggregator = host("aggregator/a");
    let ca = Authority::new(&aggregator.cluster).unwrap();
    let start = async |who: &Identity| {
        let config = swimlet_fixtures::transport::config(who);
        let started = Transport::start_opaque(config, credentials(&ca, who));
        started.await.unwrap()
    };
    let (mesh, _events) = start(&aggregator).await;
    let (agent, probe) = (host("node/n1"), identity_for(&host("node/n1")));
    for (who, is_admitted) in [(agent, true), (probe, false)] {
        let (peer, _events) = start(&who).await;
        let connected = mesh.connect(who.key(), peer.local_addresses()[0]).await;
        let is_refused = matches!(connected, Err(DialError::Certificate(_)));
        assert_eq!((connected.is_ok(), is_refused), (is_admitted, !is_admitted));
    }
}
