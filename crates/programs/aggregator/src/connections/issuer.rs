//! Keeps the ledger current: reads the judge's suspects, and lists the pods of the silent ones.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, VersionMatch};
use swimlet_cleaner::{Outage, SILENCE_MAX};
use swimlet_judge::{NodeRef, NodeUid};
use swimlet_kube_io::{Fault, KubeClientHandle, Mode, timed};
use swimlet_process::Clock;
use swimlet_protocol::{Moment, NodeName};
use tokio::sync::mpsc;
use tokio::time::sleep_until;
use tracing::warn;

use super::SharedLedger;
use super::case::{Addresses, Case, Controls, Listed};
use super::deleted::LastOrders;
use super::peers::Listing;
use crate::Aggregator;
use crate::query::{self, JudgeQuery};
use crate::suspect::Suspect;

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
/// kube-apiserver's own default.
const DEFAULT_API_PORT: u16 = 6443;

type ListResult = (NodeRef, Result<Listing, Fault>);

pub(super) struct Issuer {
    queries: mpsc::Sender<JudgeQuery>,
    kube: KubeClientHandle,
    clock: Clock,
    default_delay: Duration,
    client: kube::Client,
    ledger: SharedLedger,
    /// The judge limits the number of suspects.
    cases: BTreeMap<NodeUid, Case>,
    last_orders: LastOrders,
    /// The addresses of all Nodes, read at most once between two refreshes.
    node_addresses: Option<HashMap<IpAddr, usize>>,
    /// No list starts before this time, after one has failed.
    next_list: Moment,
}

impl Issuer {
    pub(super) fn new(aggregator: &Aggregator, client: kube::Client, ledger: SharedLedger) -> Self {
        Self {
            queries: aggregator.queries.clone(),
            kube: aggregator.kube.clone(),
            clock: aggregator.member.clock(),
            default_delay: aggregator.node_mark_delay,
            client,
            ledger,
            cases: BTreeMap::new(),
            last_orders: LastOrders::default(),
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
                Some(listed) = lists.next() => self.finish_list(listed),
            }
            let free = LISTS_AT_ONCE - lists.len();
            lists.extend(std::iter::from_fn(|| self.start_list()).take(free));
        }
    }

    /// Returns when the next refresh is due.
    async fn refresh(&mut self) -> Result<Moment> {
        let now = self.clock.now();
        let term = self.kube.leadership().remaining();
        let Some(term) = term.filter(|_| self.kube.readiness().is_ready()) else {
            // The pods of a marked node may be gone by the end of an API outage.
            self.cases
                .retain(|_, case| term.is_some() && case.suspect.unknown.is_some());
            // Until the next refresh as a ready leader, a node may return without our noticing.
            self.last_orders = LastOrders::default();
            self.ledger.lock().update(now, Vec::new(), Duration::ZERO);
            return Ok(now + IDLE_REFRESH);
        };
        let suspects = query::send(&self.queries, JudgeQuery::Suspects).await;
        let mut former = std::mem::take(&mut self.cases);
        let suspects = suspects.context("the judge has stopped")?;
        let spacing = REFRESH_PER_SUSPECT * suspects.len() as u32;
        for suspect in suspects {
            let former = former.remove(&suspect.node.uid);
            let answered = former.as_ref().and_then(|case| case.answered);
            // Pods may start and end once the node shows life.
            let stays_marked = suspect.unknown.is_some() && !suspect.host_answers;
            let former = former.filter(|_| suspect.silent_since.is_some() || stays_marked);
            let case = Case {
                answered: suspect.host_answers.then_some(now).or(answered),
                addresses: former
                    .map_or(Addresses::Unlisted { failures: 0 }, |case| case.addresses),
                suspect,
            };
            let delay = self.node_mark_delay(&case.suspect.node);
            let silent_for = case.silent_for(delay, now, Timestamp::now());
            if silent_for.is_none_or(|silent_for| silent_for < SILENCE_MAX) {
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
        let outages = self
            .cases
            .values()
            .filter_map(|case| self.outage(case, now));
        let exists = |node: &NodeName| self.kube.find_node(node).is_some();
        let outages = outages.collect();
        // A deleted Node has no policy left, so a change to observe mode stops its order too.
        let is_stopped = self.kube.pause().is_some() || self.kube.is_mode_lowered();
        let outages = self.last_orders.complete(outages, exists, is_stopped, now);
        let valid_for = term.min(interval + REFRESH_SLACK);
        self.ledger.lock().update_outages(now, outages, valid_for);
        Ok(self.clock.now() + interval)
    }

    fn silent_hosts(&self) -> usize {
        self.cases
            .values()
            .filter_map(|case| case.suspect.silent_since)
            .count()
    }

    fn node_mark_delay(&self, node: &NodeRef) -> Duration {
        let policy = self.kube.policy(node);
        policy.map_or(self.default_delay, |policy| policy.node_mark_delay)
    }

    fn outage(&self, case: &Case, now: Moment) -> Option<Outage> {
        let node = &case.suspect.node;
        let controls = Controls {
            node_mark_delay: self.node_mark_delay(node),
            is_paused: self.kube.pause().is_some(),
            is_enforced: self.kube.mode(&node.name) == Mode::Enforce,
        };
        let replicas = self.kube.marked_replicas(node);
        case.outage(controls, &replicas, now, Timestamp::now())
    }

    fn start_list(&mut self) -> Option<BoxFuture<'static, ListResult>> {
        if self.clock.now() < self.next_list {
            return None;
        }
        let may_be_early = self.silent_hosts() <= EARLY_LISTS_MAX;
        let is_due = |suspect: &Suspect| {
            suspect.silent_since.is_some() && (may_be_early || suspect.is_marked())
        };
        let cases = self.cases.values_mut();
        let due = cases.filter_map(|case| match case.addresses {
            Addresses::Unlisted { failures } if is_due(&case.suspect) => Some((failures, case)),
            _ => None,
        });
        let (failures, case) =
            due.min_by_key(|(failures, case)| (*failures, Reverse(case.suspect.silent_since)))?;
        case.addresses = Addresses::Listing { failures };
        let (client, node) = (self.client.clone(), case.suspect.node.clone());
        let is_control_plane = self.kube.is_control_plane(&node);
        let list = async move {
            let listing = list(client, &node, is_control_plane).await;
            (node, listing)
        };
        Some(list.boxed())
    }

    fn finish_list(&mut self, (node, listing): ListResult) {
        let of_nodes = self
            .node_addresses
            .get_or_insert_with(|| self.kube.node_addresses());
        if let Some(case) = self.cases.get_mut(&node.uid)
            && let Addresses::Listing { failures } = case.addresses
        {
            case.addresses = match listing {
                Ok(listing) => {
                    Addresses::Listed(Box::new(Listed::new(&case.suspect, &listing, of_nodes)))
                }
                Err(error) => {
                    warn!(%node, %error, "cannot list the node's pods for the connection cleaners; retrying");
                    self.next_list = self.clock.now() + error.retry_after().unwrap_or(LIST_RETRY);
                    let failures = failures.saturating_add(1);
                    Addresses::Unlisted { failures }
                }
            };
        }
    }
}

async fn list(
    client: kube::Client,
    node: &NodeRef,
    is_control_plane: bool,
) -> Result<Listing, Fault> {
    // From the watch cache, as the pod controller does. A finished pod has released its address.
    let fields = format!(
        "spec.nodeName={},status.phase!=Succeeded,status.phase!=Failed",
        node.name
    );
    let params = ListParams::default().fields(&fields).at("0");
    let params = params.matching(VersionMatch::NotOlderThan);
    let pods = Api::<Pod>::all(client.clone());
    let pods = timed(LIST_TIMEOUT, pods.list(&params)).await?.items;
    let api_port = if is_control_plane {
        Some(api_port(&client).await?)
    } else {
        None
    };
    Ok(Listing { pods, api_port })
}

/// Reads the API servers' port from API discovery, which needs no permission of ours.
async fn api_port(client: &kube::Client) -> Result<u16, Fault> {
    let servers = match timed(LIST_TIMEOUT, client.list_core_api_versions()).await {
        Ok(versions) => versions.server_address_by_client_cidrs,
        Err(fault) if fault.is_passing() => return Err(fault),
        Err(_) => Vec::new(),
    };
    let port = |address: &str| address.rsplit_once(':')?.1.parse().ok();
    let port = servers
        .iter()
        .find_map(|server| port(&server.server_address));
    Ok(port.unwrap_or(DEFAULT_API_PORT))
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn the_api_port_comes_from_discovery_and_a_refusal_gives_the_default() {
        let cases = [
            (200, "10.0.0.1:16443", Some(16_443)),
            (200, "[fd00::1]:443", Some(443)),
            (403, "", Some(DEFAULT_API_PORT)),
            (503, "", None),
        ];
        for (code, address, expected) in cases {
            let servers = [json!({"clientCIDR": "0.0.0.0/0", "serverAddress": address})];
            let body = match code {
                200 => {
                    json!({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": servers})
                }
                _ => json!({"kind": "Status", "status": "Failure", "code": code}),
            };
            let answer = (StatusCode::from_u16(code).unwrap(), body.to_string());
            let router =
                axum::Router::new().route("/api", axum::routing::get(async move || answer));
            let client = kube::Client::new(router, "default");
            assert_eq!(api_port(&client).await.ok(), expected, "{code} {address}");
        }
    }
}
