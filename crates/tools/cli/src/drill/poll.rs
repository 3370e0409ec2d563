//! Reads the clients' logs, and the objects that show the marks.
//!
//! A watch would go silent if the node carried its connection. These reads start on a schedule and
//! never wait for each other, so one that hangs makes the next take another HTTP/1.1 connection.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::Value;
use swimlet_api::v1::history::{CONFIG_MAP, History, Incident};
use swimlet_kube_io::Fault;
use tokio::time::{Instant, sleep_until};

use super::timeline::{Stage, Timeline};
use super::workload::{ATTEMPT_TIMEOUT, Workload, failure};
use crate::cluster::{API_TIMEOUT, Cluster};
use crate::pagination::get;

/// No multiple of the clients' log interval, so that some reads find a line that was just written.
/// With [`ATTEMPT_TIMEOUT`], it bounds the reads in flight at 80.
const INTERVAL: Duration = Duration::from_millis(270);
/// A log and the history have their own times, so they are read only in every third round.
const LOG_ROUNDS: usize = 3;
/// A client's pod is read only to notice its eviction.
const POD_ROUNDS: usize = 9;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Mark(Stage),
    /// The stored record of incidents, which has what swimlet would have marked, and when.
    History,
    /// A client's log, by the index of its pod.
    Client(usize),
    ClientPod(usize),
}

/// The result of one read.
struct Reading {
    source: Source,
    /// When its request was sent, in seconds since the poller started.
    sent: f64,
    response: Result<Value, Fault>,
}

pub(super) struct Poller<'a> {
    cluster: &'a Cluster,
    node: &'a str,
    paths: BTreeMap<Source, String>,
    /// When the node's latest incident before the drill began.
    old_incident_ms: Option<u64>,
    start: Instant,
    round: usize,
    next_round: Instant,
    in_flight: FuturesUnordered<BoxFuture<'a, Reading>>,
    errors: BTreeMap<Source, String>,
}

impl<'a> Poller<'a> {
    pub(super) async fn new(workload: &Workload<'a>, node: &'a str) -> Result<Self> {
        let Workload { cluster, name, .. } = workload;
        let history = format!(
            "/api/v1/namespaces/{}/configmaps/{CONFIG_MAP}",
            cluster.namespace
        );
        let old_incident = match get(cluster, &history, API_TIMEOUT).await {
            Err(Fault::Refused { code: 404, .. }) => None,
            stored => latest_incident(node, stored.context("cannot read the history")?)?,
        };
        let slices = format!(
            "/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices",
            cluster.namespace
        );
        // The API server's cache also answers while etcd elects a leader.
        let cached = "resourceVersion=0";
        let of_service = format!("labelSelector=kubernetes.io/service-name={name}");
        let marks = [
            (Stage::NodeMark, format!("/api/v1/nodes/{node}?{cached}")),
            (Stage::PodMark, format!("{}?{cached}", workload.pod_path(0))),
            (Stage::Endpoint, format!("{slices}?{of_service}&{cached}")),
        ];
        let mut paths = BTreeMap::from(marks.map(|(stage, path)| (Source::Mark(stage), path)));
        paths.insert(Source::History, history);
        for (index, _) in workload.clients() {
            let pod = workload.pod_path(index);
            let log = format!("{pod}/log?container=drill&tailLines=1");
            paths.insert(Source::Client(index), log);
            paths.insert(Source::ClientPod(index), pod);
        }
        Ok(Self {
            cluster,
            node,
            paths,
            old_incident_ms: old_incident.map(|incident| incident.began_ms),
            start: Instant::now(),
            round: 0,
            next_round: Instant::now(),
            in_flight: FuturesUnordered::new(),
            errors: BTreeMap::new(),
        })
    }

    /// The error of a source whose latest read failed.
    pub(super) fn error(&self) -> Option<&String> {
        self.errors.values().next()
    }

    /// Records one response, or starts a round of reads. It may be cancelled. Fails once no client runs.
    pub(super) async fn read_into(
        &mut self,
        timeline: &mut Timeline,
        workload: &mut Workload<'_>,
    ) -> Result<()> {
        let reading = tokio::select! {
            Some(reading) = self.in_flight.next() => reading,
            () = sleep_until(self.next_round) => {
                self.start_round(timeline);
                return Ok(());
            }
        };
        let source = reading.source;
        // Its client may have been left out since the request.
        let Some(path) = self.paths.get(&source) else {
            return Ok(());
        };
        self.errors.remove(&source);
        if let (Source::ClientPod(index), Some(reason)) = (source, failure(&reading.response)) {
            for source in [source, Source::Client(index)] {
                self.paths.remove(&source);
                self.errors.remove(&source);
            }
            timeline.leave_out(index);
            workload.leave_out(index, reason)?;
        } else if let Err(error) = self.record(reading, timeline) {
            self.errors
                .insert(source, format!("cannot read {path}: {error}"));
        }
        Ok(())
    }

    fn start_round(&mut self, timeline: &Timeline) {
        self.round += 1;
        self.next_round = Instant::now() + INTERVAL;
        let (cluster, sent) = (self.cluster, self.start.elapsed().as_secs_f64());
        for (source, path) in self.paths.clone() {
            let is_due = match source {
                Source::Mark(stage) => timeline.awaits(stage),
                Source::History => timeline.is_cut() && self.round.is_multiple_of(LOG_ROUNDS),
                Source::Client(index) => (self.round + index).is_multiple_of(LOG_ROUNDS),
                Source::ClientPod(index) => (self.round + index).is_multiple_of(POD_ROUNDS),
            };
            if is_due {
                let read = async move {
                    let response = get(cluster, &path, ATTEMPT_TIMEOUT).await;
                    Reading {
                        source,
                        sent,
                        response,
                    }
                };
                self.in_flight.push(Box::pin(read));
            }
        }
    }

    fn record(&self, reading: Reading, timeline: &mut Timeline) -> Result<()> {
        let received = self.start.elapsed().as_secs_f64();
        let times = (reading.sent, received);
        match (reading.source, reading.response) {
            (Source::Client(index), Ok(line)) => {
                timeline.record_sample(index, serde_json::from_value(line)?, received);
            }
            (Source::ClientPod(_), Ok(_)) => {}
            (Source::Mark(Stage::PodMark), Ok(pod)) if has_exited(&pod) => timeline.record_exit(),
            (Source::Mark(stage), Ok(object)) => self.record_stage(stage, &object, times, timeline),
            (Source::History, Ok(stored)) => {
                let latest = latest_incident(self.node, stored)?;
                timeline
                    .record_incident(latest.filter(|it| Some(it.began_ms) > self.old_incident_ms));
            }
            // A cloud deletes the Node of a machine that is gone, and its pods follow.
            (
                Source::Mark(stage @ (Stage::NodeMark | Stage::PodMark)),
                Err(Fault::Refused { code: 404, message }),
            ) => {
                timeline.record_mark(stage, format!("deleted: {message}"), received);
            }
            (_, Err(fault)) => return Err(fault.into()),
        }
        Ok(())
    }

    fn record_stage(
        &self,
        stage: Stage,
        object: &Value,
        (sent, received): (f64, f64),
        timeline: &mut Timeline,
    ) {
        match self.mark(stage, object) {
            Some(text) => timeline.record_mark(stage, text, received),
            None => timeline.record_no_mark(stage, sent),
        }
    }

    /// Describes the mark, if `object` shows it.
    fn mark(&self, stage: Stage, object: &Value) -> Option<String> {
        let unready = items(&object["status"]["conditions"])
            .find(|condition| condition["type"] == "Ready" && condition["status"] != "True");
        match stage {
            Stage::NodeMark => Some(match unready?["reason"].as_str().unwrap_or("no reason") {
                "NodeStatusUnknown" => "Kubernetes marked the Node".to_owned(),
                "NodeUnreachableFromPeers" => "swimlet marked the Node".to_owned(),
                reason => format!("the Node is not Ready ({reason})"),
            }),
            Stage::PodMark => unready.map(|_| "its replica is NotReady".to_owned()),
            Stage::Endpoint => {
                let mut endpoints =
                    items(&object["items"]).flat_map(|slice| items(&slice["endpoints"]));
                let serves = endpoints.any(|endpoint| {
                    endpoint["nodeName"] == self.node && endpoint["conditions"]["ready"] != false
                });
                (!serves).then(|| "its endpoint left the Service".to_owned())
            }
            _ => None,
        }
    }
}

fn latest_incident(node: &str, config_map: Value) -> Result<Option<Incident>> {
    let data = serde_json::from_value::<ConfigMap>(config_map)?.data;
    let history = History::parse(&data.unwrap_or_default()).map_err(anyhow::Error::msg)?;
    Ok(history.incidents.into_iter().rfind(|it| it.node == node))
}

/// Only a running kubelet reports the exit of a container.
fn has_exited(pod: &Value) -> bool {
    pod["status"]["containerStatuses"][0]["state"]["terminated"].is_object()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
