//! Loss and round-trip time of the host network, from the counters of this aggregator's QUIC links.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_podnet::{Paths, Quality, Table};
use swimlet_process::Clock;
use swimlet_protocol::{Moment, NodeName, Role, Zone};
use swimlet_transport::{LinkStats, Transport};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use crate::query::{self, JudgeQuery};

/// An agent probes its aggregator every 5 s, so each sample has a few packets.
const SAMPLE_EVERY: Duration = Duration::from_secs(15);

/// Turns the links' running totals into samples.
pub(super) struct Sampler {
    host: NodeName,
    /// The counters at each open connection's last sample.
    sampled: BTreeMap<u64, Counters>,
    paths: Paths,
}

#[derive(Clone, Copy)]
struct Counters {
    sent: u64,
    lost: u64,
    received: u64,
}

impl Sampler {
    pub(super) fn new(host: NodeName) -> Self {
        Self {
            host,
            sampled: BTreeMap::new(),
            paths: Paths::new(),
        }
    }

    /// Publishes a table after each sample. Never returns.
    pub(super) async fn run(
        mut self,
        transport: Transport,
        queries: mpsc::Sender<JudgeQuery>,
        clock: Clock,
        tables: watch::Sender<Table>,
    ) {
        loop {
            sleep(SAMPLE_EVERY).await;
            if let Some(zones) = query::send(&queries, JudgeQuery::Zones).await {
                tables.send_replace(self.sample(clock.now(), &transport.link_stats(), &zones));
            }
        }
    }

    /// Records what each link to another node's agent has carried since its last sample.
    pub(super) fn sample(
        &mut self,
        now: Moment,
        links: &[LinkStats],
        zones: &BTreeMap<NodeName, Zone>,
    ) -> Table {
        let own_zone = zones.get(&self.host).cloned().unwrap_or_default();
        let earlier = std::mem::take(&mut self.sampled);
        for link in links {
            let node = &link.peer.name;
            let counters = Counters {
                sent: link.sent,
                lost: link.lost,
                received: link.received,
            };
            let before = earlier.get(&link.connection).copied();
            // QUIC declares packets lost only when the peer answers again. Until then the sample
            // stays open, so that unanswered packets are not recorded as delivered.
            let open = before.filter(|before| before.received == link.received);
            self.sampled
                .insert(link.connection, open.unwrap_or(counters));
            // The first counters include the handshake, whose packets a member misses while it
            // starts. A restart is not loss, so they only set the baseline.
            let (Some(before), None) = (before, open) else {
                continue;
            };
            let quality = Quality {
                sent: link.sent.saturating_sub(before.sent),
                lost: link.lost.saturating_sub(before.lost),
                rtt: Some(link.rtt),
            };
            let is_remote_agent = link.peer.role == Role::Agent && *node != self.host;
            if let Some(zone) = zones.get(node).filter(|_| is_remote_agent) {
                self.paths
                    .record(now, (&self.host, &own_zone), (node, zone), quality);
            }
        }
        self.paths.table(now)
    }
}
