//! A cleaner's process under this release's leader. The dead address is now that of a host, whose
//! API server listens on port 8080.

use std::net::{IpAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use swimlet_cleaner::{Failure, GROUP, Ledger, NodeState, Outage, serve};
use swimlet_member::CertificateFile;
use swimlet_process::{Clock, catalogue::cleaner::ADDRESSES, catalogue::cleaner::SWEEPS};
use swimlet_protocol::Identity;
use swimlet_rig::{eventually, http_get, metric};
use swimlet_transport::{
    Authority, Config, Credentials, Event, OpaqueEvent, OpaqueReceiver, Transport,
};

use super::{DEAD, Lab, Pair, TO_DEAD_POD, assert_works, connect, was_aborted};
use crate::agents::DAY;
use crate::{Running, SOON};

/// The address of a pod on the dead host.
const POD: &str = "10.0.2.4";

/// Which connections a cleaner has closed.
#[derive(Debug, PartialEq)]
struct Closed {
    to_the_pod: bool,
    to_the_api_server: [bool; 5],
    to_the_kubelet: bool,
}

#[tokio::test]
async fn a_cleaner_closes_only_the_listed_ports_of_a_dead_host() {
    let expected = Closed {
        to_the_pod: true,
        to_the_api_server: [true; 5],
        to_the_kubelet: false,
    };
    assert_eq!(closed_after_a_crash().await, expected);
}

#[tokio::test]
async fn a_cleaner_listens_only_on_its_nodes_address_and_accepts_no_link() {
    let lab = Lab::new("netns-listening", false);
    lab.network.router.enter();
    let ca = Authority::new(&identity("node/n").cluster).unwrap();
    let (_leader, mut events, _cleaner) = start(&lab, &ca).await;
    let first = tokio::time::timeout(SOON, events.recv()).await.unwrap();
    let Some(OpaqueEvent::Link(Event::LinkUp { peer, remote, .. })) = first else {
        panic!("the cleaner has not connected");
    };
    let is_listening = |address| TcpStream::connect((address, 10_277)).is_ok();
    assert_eq!(["10.0.1.1", "10.0.2.1"].map(is_listening), [true, false]);
    let (other, _events) = aggregator(&ca, "b", 0).await;
    assert!(other.connect(peer.key(), remote).await.is_err());
}

async fn closed_after_a_crash() -> Closed {
    let lab = Lab::new("netns-host", true);
    lab.network
        .node
        .run(&format!("ip address add {POD}/24 dev eth0"));
    let kubelet = TcpListener::bind("[::]:10250").unwrap();
    let to_the_kubelet = connect(&lab.network.verifier, "10.0.2.2:10250", &kubelet);
    let to_the_api_server = TO_DEAD_POD.map(|address| lab.connect(address));
    let to_the_pod = lab.connect(&format!("{POD}:8080"));
    let mut to_a_live_server = lab.connect("10.96.0.3:80");
    lab.crash();

    lab.network.router.enter();
    let (ledger, clock) = (Mutex::new(Ledger::new(2)), Clock::start());
    ledger
        .lock()
        .unwrap()
        .update_outages(clock.now(), vec![outage()], DAY);
    let ca = Authority::new(&identity("node/n").cluster).unwrap();
    let (leader, events, _cleaner) = start(&lab, &ca).await;
    tokio::select! {
        () = serve(&leader, events, &ledger, clock) => panic!("the leader stopped"),
        () = wait_for_sweeps() => {}
    }
    assert_works(&mut to_a_live_server);
    let is_closed = |(client, _): Pair| was_aborted(&client);
    Closed {
        to_the_pod: is_closed(to_the_pod),
        to_the_api_server: to_the_api_server.map(is_closed),
        to_the_kubelet: is_closed(to_the_kubelet),
    }
}

fn outage() -> Outage {
    let mut outage = Outage::from(Failure {
        id: 1,
        node: "dead".parse().unwrap(),
        state: NodeState::DEAD,
        silent_for: Duration::from_secs(2),
        addresses: [POD.parse().unwrap()].into(),
    });
    outage.host_addresses = DEAD
        .map(|address| address.parse::<IpAddr>().unwrap())
        .into();
    outage.host_ports = [8080].into();
    outage
}

fn identity(path: &str) -> Identity {
    format!("spiffe://{GROUP}.test/{path}").parse().unwrap()
}

async fn aggregator(ca: &Authority, name: &str, port: u16) -> (Transport, OpaqueReceiver) {
    let who = identity(&format!("aggregator/{name}"));
    let issued = ca.issue(&who, DAY).unwrap();
    let credentials = Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &ca.pem());
    let config = Config::new(who, vec![([127, 0, 0, 1], port).into()], [0; 32]);
    Transport::start_opaque(config, credentials).await.unwrap()
}

/// Starts the leader's endpoint, and a cleaner that has its certificate already.
async fn start(lab: &Lab, ca: &Authority) -> (Transport, OpaqueReceiver, Running) {
    let ((transport, events), cleaner) = (aggregator(ca, "a", 10_277).await, identity("node/n"));
    let state = lab.settings.netns_dir.join("state");
    let ca_file = state.join("ca.crt");
    std::fs::create_dir(&state).unwrap();
    std::fs::write(&ca_file, ca.pem()).unwrap();
    let issued = ca.issue(&cleaner, DAY).unwrap();
    CertificateFile::new(cleaner, &state, ca_file.clone())
        .keep(&issued)
        .unwrap();
    let process = Command::new(env!("CARGO_BIN_EXE_swimlet"))
        .args([
            "connection-cleaner",
            "--cluster-id=test",
            "--name=n",
            "--cleaner-mode=enforce",
        ])
        .args([
            "--seeds=127.0.0.1:10277",
            "--token-file=/nonexistent",
            "--log-level=warn",
        ])
        .arg("--host-ips=10.0.1.1")
        .envs([
            ("SWIMLET_STATE_DIR", &state),
            ("SWIMLET_CA_FILE", &ca_file),
            ("SWIMLET_NETNS_DIR", &lab.settings.netns_dir),
        ])
        .spawn();
    (transport, events, Running(process.unwrap()))
}

/// The order fits one datagram, so a sweep with any of its addresses has all that it will get.
async fn wait_for_sweeps() {
    let has_swept = async || {
        let page = http_get("10.0.1.1:10277".parse()?, "/metrics").await?;
        Ok((metric(&page, ADDRESSES)? > 0.0 && metric(&page, SWEEPS)? >= 5.0).then_some(()))
    };
    eventually(SOON, "five sweeps", has_swept).await.unwrap();
}
