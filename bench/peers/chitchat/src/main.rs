//! A cluster of released chitchat members in one process, for the harness in `bench/`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chitchat::transport::{RecvOutcome, SendOutcome, Socket, Transport, UdpSocket};
use chitchat::{
    ChitchatConfig, ChitchatEnvelope, ChitchatId, FailureDetectorConfig, ProtocolVersion,
    spawn_chitchat,
};
use clap::Parser;
use swimlet_peer_host::{Cluster, Line, Lines, View};

/// As Quickwit runs it; the library has no default of its own.
const GOSSIP_INTERVAL: Duration = Duration::from_secs(1);
/// How long a deleted key is remembered. The members in this benchmark have no keys.
const KEYS_KEPT: Duration = Duration::from_hours(1);

/// Runs a cluster of chitchat members for the benchmark harness.
#[derive(Parser)]
struct Command {
    #[command(flatten)]
    cluster: Cluster,
}

/// Opens a member's socket.
struct Way {
    lines: Arc<Lines>,
    member: usize,
}

/// chitchat's own socket, behind the member's switch.
struct Switched {
    address: SocketAddr,
    line: Line<Own>,
}

struct Own(UdpSocket);

fn main() -> anyhow::Result<()> {
    let Command { cluster } = Command::parse();
    swimlet_peer_host::serve(async |teller, orders| {
        swimlet_peer_host::run(&cluster, teller, orders, live).await
    })
}

/// Runs one member.
async fn live(member: usize, lines: Arc<Lines>, mut view: View) -> anyhow::Result<()> {
    let address = lines.address(member);
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(member.to_string(), 0, address),
        cluster_id: "peers".to_owned(),
        gossip_interval: GOSSIP_INTERVAL,
        listen_addr: address,
        seed_nodes: vec![lines.address(0).to_string()],
        failure_detector_config: FailureDetectorConfig::default(),
        // The latest version, which compresses the bulk of each message.
        protocol_version: ProtocolVersion::V1,
        marked_for_deletion_grace_period: KEYS_KEPT,
        catchup_callback: None,
        extra_liveness_predicate: None,
    };
    let chitchat = spawn_chitchat(config, Vec::new(), &Way { lines, member }).await?;
    let mut live = chitchat.chitchat().lock().await.live_nodes_watcher();
    let mut before = BTreeSet::new();
    loop {
        live.changed().await?;
        let nodes = live.borrow_and_update();
        let now: Result<BTreeSet<usize>, _> = nodes.keys().map(|id| id.node_id.parse()).collect();
        drop(nodes);
        let now = now?;
        for about in before.symmetric_difference(&now) {
            view.holds(*about, now.contains(about));
        }
        before = now;
    }
}

#[async_trait]
impl Transport for Way {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let own = Own(UdpSocket::open(address).await?);
        let line = self.lines.line(self.member, own)?;
        Ok(Box::new(Switched { address, line }))
    }
}

#[async_trait]
impl Socket for Switched {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.address)
    }

    async fn send(
        &mut self,
        to: SocketAddr,
        envelope: ChitchatEnvelope,
    ) -> anyhow::Result<SendOutcome> {
        let num_bytes_sent = self.line.send((to, envelope)).await?;
        Ok(SendOutcome { num_bytes_sent })
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        self.line.receive().await
    }
}

impl swimlet_peer_host::Socket for Own {
    type Outgoing = (SocketAddr, ChitchatEnvelope);
    type Incoming = RecvOutcome;

    async fn send(&mut self, (to, envelope): Self::Outgoing) -> anyhow::Result<usize> {
        Ok(self.0.send(to, envelope).await?.num_bytes_sent)
    }

    async fn receive(&mut self) -> anyhow::Result<RecvOutcome> {
        self.0.recv().await
    }
}
