//! The state of the pod network and the host network, for `/v1/network` and the metrics.

mod gauges;
mod host;

use std::sync::Arc;

use jiff::Timestamp;
use swimlet_api::v1::network as v1;
use swimlet_member::Tasks;
use swimlet_podnet::{Finding, Quality, Scope, Summary, Table};
use swimlet_protocol::NodeName;
use tokio::sync::watch;

use super::Aggregator;
use super::units::ms;
use host::Sampler;

/// What the leader's analyzer knows about the pod network at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    /// Each open finding, with the time at which it began.
    pub(crate) findings: Vec<(Finding, Timestamp)>,
    pub(crate) summary: Summary,
}

/// Publishes snapshots; `None` while this aggregator does not lead, or monitoring is off.
pub(crate) type Publisher = watch::Sender<Option<Arc<Snapshot>>>;

/// The latest state of both networks.
#[derive(Clone)]
pub(crate) struct Networks {
    pod: watch::Receiver<Option<Arc<Snapshot>>>,
    host: watch::Receiver<Table>,
}

impl Networks {
    /// Starts the tasks that sample the links and keep the metrics current. `host` is the node that
    /// this aggregator runs on.
    pub(crate) fn start(
        aggregator: &Aggregator,
        host: Option<NodeName>,
        tasks: &mut Tasks,
    ) -> (Self, Publisher) {
        let (publisher, pod) = watch::channel(None);
        tasks.spawn_until_stop("pod network metrics", gauges::follow(pod.clone()));
        let transport = aggregator.transport.clone();
        let sampler = Sampler::new(host.unwrap_or_else(|| transport.identity().name.clone()));
        let (tables, host) = watch::channel(Table::default());
        let (queries, clock) = (aggregator.queries.clone(), aggregator.member.clock());
        let sample = sampler.run(transport, queries, clock, tables);
        tasks.spawn_until_stop("link sampler", sample);
        (Self { pod, host }, publisher)
    }

    /// The response of `/v1/network`.
    pub(crate) fn report(&self, told_by: String, leads: bool, now: Timestamp) -> v1::Network {
        let snapshot = self.pod.borrow().clone().filter(|_| leads);
        v1::Network {
            told_by,
            leads,
            pod_network: snapshot.map(|snapshot| snapshot.report(now)),
            host_network: table(&self.host.borrow()),
        }
    }
}

impl Snapshot {
    fn report(&self, now: Timestamp) -> v1::PodNetwork {
        let mut findings: Vec<_> = self.findings.iter().collect();
        findings.sort_by_key(|(finding, _)| (&finding.scope, finding.kind));
        let findings = findings.into_iter().map(|(finding, since)| {
            let (scope, nodes) = scope(&finding.scope);
            // The start time may come from another leader's clock, and be in the future.
            let age = now.duration_since(*since).try_into().unwrap_or_default();
            v1::Finding {
                kind: finding.kind.as_str().to_owned(),
                scope: scope.to_owned(),
                nodes: nodes.into_iter().map(ToString::to_string).collect(),
                since_ms: ms(age),
                summary: finding.to_string(),
            }
        });
        let names = |nodes: &[NodeName]| nodes.iter().map(ToString::to_string).collect();
        v1::PodNetwork {
            findings: findings.collect(),
            pods: self.summary.pods as u64,
            reporting: self.summary.reporting as u64,
            silent: names(&self.summary.silent),
            relayed: names(&self.summary.relayed),
            paths: table(&self.summary.table),
        }
    }
}

/// The name of a scope in JSON and in metrics, and its nodes.
fn scope(scope: &Scope) -> (&'static str, Vec<&NodeName>) {
    match scope {
        Scope::Cluster => ("cluster", Vec::new()),
        Scope::Node(node) => ("node", vec![node]),
        Scope::Pair(a, b) => ("pair", vec![a, b]),
    }
}

fn table(table: &Table) -> v1::PathTable {
    let node = |(node, measured): &(NodeName, Quality)| v1::NodeQuality {
        node: node.to_string(),
        quality: quality(measured),
    };
    v1::PathTable {
        zones: table.zones.iter().map(path).collect(),
        worst_nodes: table.worst_nodes.iter().map(node).collect(),
        worst_pairs: table.worst_pairs.iter().map(path).collect(),
    }
}

fn path<T: ToString>((from, to, measured): &(T, T, Quality)) -> v1::PathQuality {
    v1::PathQuality {
        from: from.to_string(),
        to: to.to_string(),
        quality: quality(measured),
    }
}

fn quality(measured: &Quality) -> v1::Quality {
    v1::Quality {
        sent: measured.sent,
        lost: measured.lost,
        rtt_ms: measured.rtt.map(|rtt| rtt.as_micros() as f64 / 1_000.0),
    }
}

#[cfg(test)]
mod tests;
