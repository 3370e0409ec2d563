//! A probe's route to the leader: direct if possible, or else through its node's agent.

use std::net::SocketAddr;
use std::time::Duration;

use futures::FutureExt;
use futures::future::select_ok;
use swimlet_member::{Seed, look_up_seeds};
use swimlet_protocol::MemberKey;
use swimlet_transport::Transport;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

/// The shortest and the longest time between two DNS lookups.
const LOOKUP_INTERVALS: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(300)];
/// The most aggregators that are tried.
const AGGREGATORS_MAX: usize = 8;

/// A link to the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connected {
    pub(crate) leader: MemberKey,
    pub(crate) relayed: bool,
}

pub(crate) struct Route {
    seeds: Vec<Seed>,
    relay: Option<SocketAddr>,
    /// The aggregators' addresses, kept because DNS often fails with the pod network.
    direct: watch::Sender<Option<Vec<SocketAddr>>>,
    direct_failed: Notify,
}

impl Route {
    pub(crate) fn new(seeds: Vec<Seed>, relay: Option<SocketAddr>) -> Self {
        Self {
            seeds,
            relay,
            direct: watch::Sender::new(None),
            direct_failed: Notify::new(),
        }
    }

    /// Keeps the aggregators' addresses current, for ever.
    pub(crate) async fn resolve(&self) {
        let [shortest, longest] = LOOKUP_INTERVALS;
        loop {
            let mut found = look_up_seeds(&self.seeds).await;
            found.retain(|address| {
                self.relay
                    .is_none_or(|relay| relay.is_ipv4() == address.is_ipv4())
            });
            found.truncate(AGGREGATORS_MAX);
            if !found.is_empty() || self.direct.borrow().is_none() {
                self.direct.send_replace(Some(found));
            }
            sleep(shortest).await;
            let _ = timeout(longest - shortest, self.direct_failed.notified()).await;
        }
    }

    /// Connects to the leader. Only the leader listens, so all aggregators are tried at once.
    pub(crate) async fn connect(&self, transport: &Transport) -> Option<Connected> {
        let mut direct = self.direct.subscribe();
        let first_lookup = direct.wait_for(Option::is_some).map(drop);
        let _ = timeout(Duration::from_secs(1), first_lookup).await;
        let direct = direct.borrow().clone().unwrap_or_default();
        let connect = |address: &SocketAddr| transport.connect_aggregator(*address).boxed();
        if !direct.is_empty()
            && let Ok((leader, _)) = select_ok(direct.iter().map(connect)).await
        {
            let (leader, relayed) = (leader.key(), false);
            return Some(Connected { leader, relayed });
        }
        self.direct_failed.notify_one();
        let (leader, relayed) = (connect(&self.relay?).await.ok()?.key(), true);
        Some(Connected { leader, relayed })
    }
}
