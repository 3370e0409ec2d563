//! Keeps the ledger current: reads the judge's suspects, and lists the pods of the silent ones.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, VersionMatch};
use swimlet_cleaner::{Failure, NodeState, SILENCE_MAX};
use swimlet_cluster::fault::timed;
use swimlet_cluster::{EdgeHandle, Fault, Mode};
use swimlet_protocol::Moment;
use swimlet_telemetry::{Clock, catalogue};
use swimlet_verdict::{NodeRef, NodeUid};
use tokio::sync::mpsc;
use tokio::time::sleep_until;
use tracing::warn;

use super::{SharedLedger, Suspect};
use crate::Aggregator;
use crate::query::{self, JudgeQuery};

/// How often the judge is read while a host is silent, and otherwise.
const BUSY_REFRESH: Duration = Duration::from_millis(100);
const IDLE_REFRESH: Duration = Duration::from_millis(500);
/// Each suspect lengthens that interval, so that a mass failure leaves the judge its time.
const REFRESH_PER_SUSPECT: Duration = Duration::from_micros(500);
/// The ledger stops serving orders once a refresh is this late.
const REFRESH_SLACK: Duration = Duration::from_secs(2);
/// Few, because lists share the API priority level of the marks.
const LISTS_AT_ONCE: usize = 2;
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
const LIST_RETRY: Duration = Duration::from_secs(1);
/// With up to this many silent hosts, their pods are listed before the mark, because the fencer may
/// delete them right after it. With more, the marks go first.
const EARLY_LISTS_MAX: usize = 16;
/// Two for each of 1,000 pods.
const ADDRESSES_PER_NODE_MAX: usize = 2_000;

type Listed = (NodeRef, Result<Vec<Pod>, Fault>);

pub(super) struct Issuer {
    queries: mpsc::Sender<JudgeQuery>,
    edge: EdgeHandle,
    clock: Clock,
    default_delay: Duration,
    pods: Api<Pod>,
    ledger: SharedLedger,
    /// The judge limits the number of suspects.
    cases: BTreeMap<NodeUid, Case>,
    /// The addresses of all Nodes, read at most once between two refreshes.
    node_addresses: Option<HashSet<IpAddr>>,
    /// No list starts before this time, after one has failed.
    next_list: Moment,
}

struct Case {
    suspect: Suspect,
    /// When its host was last seen to answer.
    answered: Option<Moment>,
    addresses: Addresses,
}

/// The addresses of a node's pods during its current silence.
enum Addresses {
    /// Those with fewer failed lists go first, so that one node cannot block the others.
    Unlisted {
        failures: u32,
    },
    Listing {
        failures: u32,
    },
    Listed(Arc<[IpAddr]>),
}

impl Issuer {
    pub(super) fn new(aggregator: &Aggregator, client: kube::Client, ledger: SharedLedger) -> Self {
        Self {
            queries: aggregator.queries.clone(),
            edge: aggregator.edge.clone(),
            clock: aggregator.member.clock(),
            default_delay: aggregator.node_mark_delay,
            pods: Api::all(client),
            ledger,
            cases: BTreeMap::new(),
            node_addresses: None,
            next_list: Moment::ORIGIN,
        }
    }

    /// Returns only if the judge has stopped.
    pub(super) async fn run(&mut self) -> Result<()> {
        self.cases.clear();
        let (mut lists, mut next_refresh) = (FuturesUnordered::new(), Moment::ORIGIN);
        loop {
            tokio::select! {
                () = sleep_until(self.clock.instant(next_refresh)) => next_refresh = self.refresh().await?,
                Some(listed) = lists.next() => self.finish_list(listed).await?,
            }
            let free = LISTS_AT_ONCE - lists.len();
            lists.extend(std::iter::from_fn(|| self.start_list()).take(free));
        }
    }

    /// Returns when the next refresh is due.
    async fn refresh(&mut self) -> Result<Moment> {
        let now = self.clock.now();
        let term = self.edge.leadership().remaining();
        let Some(term) = term.filter(|_| self.edge.readiness().is_ready()) else {
            // The pods of a marked node may be gone by the end of an API outage.
            self.cases
                .retain(|_, it| term.is_some() && it.suspect.unknown.is_some());
            self.ledger.lock().update(now, Vec::new(), Duration::ZERO);
            return Ok(now + IDLE_REFRESH);
        };
        let suspects = query::send(&self.queries, JudgeQuery::Suspects).await;
        let mut former = std::mem::take(&mut self.cases);
        let suspects = suspects.context("the judge has stopped")?;
        let spacing = REFRESH_PER_SUSPECT * suspects.len() as u32;
        for suspect in suspects {
            let former = former.remove(&suspect.node.uid);
            let answered = former.as_ref().and_then(|it| it.answered);
            // Pods may start and end once the node shows life.
            let stays_marked = suspect.unknown.is_some() && !suspect.host_answers;
            let former = former.filter(|_| suspect.silent_since.is_some() || stays_marked);
            let case = Case {
                answered: suspect.host_answers.then_some(now).or(answered),
                addresses: former.map_or(Addresses::Unlisted { failures: 0 }, |it| it.addresses),
                suspect,
            };
            if self
                .silent_for(&case, now)
                .is_none_or(|it| it < SILENCE_MAX)
            {
                self.cases.insert(case.suspect.node.uid.clone(), case);
            }
        }
        self.node_addresses = None;
        let base = if self.silent_hosts() > 0 {
            BUSY_REFRESH
        } else {
            IDLE_REFRESH
        };
        let interval = base + spacing;
        let failures = self.cases.values().filter_map(|it| self.failure(it, now));
        let (failures, valid_for) = (failures.collect(), term.min(interval + REFRESH_SLACK));
        self.ledger.lock().update(now, failures, valid_for);
        Ok(self.clock.now() + interval)
    }

    fn silent_hosts(&self) -> usize {
        self.cases
            .values()
            .filter_map(|it| it.suspect.silent_since)
            .count()
    }

    fn node_mark_delay(&self, node: &NodeRef) -> Duration {
        let policy = self.edge.policy(node);
        policy.map_or(self.default_delay, |it| it.node_mark_delay)
    }

    /// Returns `None` unless the Node is Unknown and its host is silent.
    fn silent_for(&self, case: &Case, now: Moment) -> Option<Duration> {
        let delay = self.node_mark_delay(&case.suspect.node);
        case.suspect
            .silent_for(case.answered, delay, now, Timestamp::now())
    }

    fn failure(&self, case: &Case, now: Moment) -> Option<Failure> {
        let (suspect, Addresses::Listed(addresses)) = (&case.suspect, &case.addresses) else {
            return None;
        };
        let silent_for = self.silent_for(case, now)?;
        // Kubernetes marks the Node before a long delay has ended.
        let is_delayed = silent_for < self.node_mark_delay(&suspect.node);
        Some(Failure {
            id: suspect.order_id()?,
            node: suspect.node.name.clone(),
            state: NodeState {
                is_unknown: suspect.unknown.is_some(),
                is_unreachable: suspect.is_unreachable,
                is_suppressed: is_delayed || suspect.is_held || self.edge.pause().is_some(),
                is_enforced: self.edge.mode(&suspect.node.name) == Mode::Enforce,
            },
            silent_for,
            addresses: Arc::clone(addresses),
        })
    }

    fn start_list(&mut self) -> Option<BoxFuture<'static, Listed>> {
        if self.clock.now() < self.next_list {
            return None;
        }
        let may_be_early = self.silent_hosts() <= EARLY_LISTS_MAX;
        let is_due =
            |it: &Suspect| it.silent_since.is_some() && (may_be_early || it.unknown.is_some());
        let due = self.cases.values_mut().filter_map(|it| match it.addresses {
            Addresses::Unlisted { failures } if is_due(&it.suspect) => Some((failures, it)),
            _ => None,
        });
        let (failures, case) = due.min_by_key(|it| (it.0, Reverse(it.1.suspect.silent_since)))?;
        case.addresses = Addresses::Listing { failures };
        let (pods, node) = (self.pods.clone(), case.suspect.node.clone());
        // From the watch cache, as the pod marker does. A finished pod has released its address.
        let fields = format!(
            "spec.nodeName={},status.phase!=Succeeded,status.phase!=Failed",
            node.name
        );
        let params = ListParams::default().fields(&fields).at("0");
        let params = params.matching(VersionMatch::NotOlderThan);
        let list = async move { timed(LIST_TIMEOUT, pods.list(&params)).await };
        Some(list.map(|list| (node, list.map(|it| it.items))).boxed())
    }

    async fn finish_list(&mut self, (node, pods): Listed) -> Result<()> {
        if self.node_addresses.is_none() {
            self.node_addresses = query::send(&self.queries, JudgeQuery::NodeAddresses).await;
        }
        let of_nodes = self
            .node_addresses
            .as_ref()
            .context("the judge has stopped")?;
        if let Some(case) = self.cases.get_mut(&node.uid)
            && let Addresses::Listing { failures } = case.addresses
        {
            case.addresses = match pods {
                Ok(pods) => Addresses::Listed(pod_addresses(pods, of_nodes)),
                Err(error) => {
                    warn!(%node, %error, "cannot list the node's pods for the connection cleaners; retrying");
                    self.next_list = self.clock.now() + error.retry_after().unwrap_or(LIST_RETRY);
                    let failures = failures.saturating_add(1);
                    Addresses::Unlisted { failures }
                }
            };
        }
        Ok(())
    }
}

/// Returns the addresses that belong to these pods alone.
fn pod_addresses(pods: Vec<Pod>, of_nodes: &HashSet<IpAddr>) -> Arc<[IpAddr]> {
    let own = |pod: Pod| {
        let has_own = pod.spec?.host_network != Some(true);
        pod.status?.pod_ips.filter(|_| has_own)
    };
    let addresses = pods.into_iter().filter_map(own).flatten();
    let addresses = addresses.filter_map(|it| it.ip.parse().ok());
    let mut addresses = addresses.filter(|it| !of_nodes.contains(it));
    let kept = addresses.by_ref().take(ADDRESSES_PER_NODE_MAX).collect();
    metrics::counter!(catalogue::cleaner::DROPS, "reason" => "overflow")
        .increment(addresses.count() as u64);
    kept
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn an_order_never_has_the_address_of_a_node() {
        let pod = |host_network: bool, ips: [&str; 2]| {
            let spec = json!({"containers": [], "hostNetwork": host_network});
            let status = json!({"podIPs": ips.map(|ip| json!({"ip": ip}))});
            from_value(json!({"spec": spec, "status": status})).unwrap()
        };
        let pods = vec![
            pod(false, ["10.244.1.2", "fd00::2"]),
            pod(true, ["10.0.0.1", "fd01::1"]),
            pod(false, ["10.0.0.2", "10.244.1.0/24"]),
        ];
        let addresses = pod_addresses(pods, &["10.0.0.2".parse().unwrap()].into());
        assert_eq!(format!("{addresses:?}"), "[10.244.1.2, fd00::2]");
    }
}
