//! Turns readings into the stages of the outage. No I/O.
//!
//! Inputs are seconds on the command's monotonic clock. A client has a monotonic clock of its own,
//! whose offset comes from the log line that arrived fastest. No wall clock is read.

use std::collections::BTreeMap;

use serde::Serialize;
use swimlet_api::v1::history::Incident;

use super::pod::{Connection, Sample};

/// The node counts as cut once no client has had an answer from it for this long.
const CUT_AFTER_SILENCE_S: f64 = 2.0;
/// A longer gap in the record is an outage of the control plane, not the loss of one of its nodes.
const UNWATCHED_MAX_S: f64 = 30.0;
/// With one dead endpoint of six, the 100 requests that end in this time all succeed once in 10⁸ times.
const RECOVERED_AFTER_S: f64 = 5.0;
/// How long after the Node's mark an open connection is waited for. TCP alone takes 15 minutes.
const OPEN_CONNECTION_WAIT_S: f64 = 20.0;
/// The marks that every drill waits for, with the text for one that never came.
const MARKS: [(Stage, &str); 3] = [
    (Stage::NodeMark, "the Node was still Ready"),
    (Stage::PodMark, "its replica was still Ready"),
    (Stage::Endpoint, "its endpoint was still in the Service"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Stage {
    LastAnswer,
    /// In observe mode, swimlet's first decision. With a node mark delay, it concerns only replicas.
    WouldMark,
    WouldMarkNode,
    NodeMark,
    PodMark,
    Endpoint,
    NewRequests,
    OpenConnection,
    /// No leader could watch for so long that the later stages say nothing about a working cluster.
    Unwatched,
}

/// One line of the timeline. Times count from the node's last answer.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Entry {
    pub(super) stage: Stage,
    pub(super) client: Option<String>,
    /// When the stage was seen to be over; `None` if it never was.
    pub(super) seconds: Option<f64>,
    /// When it was last seen not to be over.
    pub(super) earliest: f64,
    pub(super) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Ending {
    Complete,
    NodeRuns,
    TimedOut,
    Interrupted,
}

#[derive(Default)]
pub(super) struct Timeline {
    /// The clients' nodes, by the index of their pod.
    nodes: BTreeMap<usize, String>,
    /// By the same index: when the client's clock read zero, and its latest sample.
    clients: BTreeMap<usize, (f64, Sample)>,
    /// When each mark was last absent.
    unmarked: BTreeMap<Stage, f64>,
    /// When each mark was first present after that.
    marked: BTreeMap<Stage, (f64, String)>,
    /// The longest time since the cut in which the Node could not be read, before its mark.
    longest_stall: f64,
    /// The leader's record of the outage.
    incident: Option<Incident>,
    /// The last answer, once the node is silent.
    cut: Option<f64>,
    node_runs: bool,
    /// The entries already returned are in order of time, and a stage that never ended comes last.
    entries: Vec<Entry>,
    /// How many of them were returned.
    shown: usize,
}

impl Timeline {
    pub(super) fn new<'a>(clients: impl Iterator<Item = (usize, &'a str)>) -> Self {
        Self {
            nodes: clients
                .map(|(index, node)| (index, node.to_owned()))
                .collect(),
            ..Self::default()
        }
    }

    /// Stops waiting for a client. The entries that it already has stay.
    pub(super) fn leave_out(&mut self, client: usize) {
        self.nodes.remove(&client);
        self.clients.remove(&client);
    }

    pub(super) fn record_sample(&mut self, client: usize, sample: Sample, received: f64) {
        let (origin, latest) = self.clients.entry(client).or_insert((f64::MAX, sample));
        // A later correction could reorder the entries.
        if self.cut.is_none() {
            *origin = origin.min(received - sample.now);
        }
        if sample.now > latest.now {
            *latest = sample;
        }
    }

    pub(super) fn record_mark(&mut self, stage: Stage, text: String, received: f64) {
        self.note_read(stage, received);
        self.marked.entry(stage).or_insert((received, text));
    }

    pub(super) fn record_no_mark(&mut self, stage: Stage, sent: f64) {
        self.note_read(stage, sent);
        let unmarked = self.unmarked.entry(stage).or_default();
        *unmarked = unmarked.max(sent);
        self.marked
            .retain(|other, (seen, _)| *other != stage || *seen > sent);
    }

    /// A stall before the first mark is in no record, because the incident has yet to begin.
    fn note_read(&mut self, stage: Stage, at: f64) {
        if let (Stage::NodeMark, Some(cut), None) = (stage, self.cut, self.marked.get(&stage)) {
            let previous = self.unmarked.get(&stage).map_or(cut, |read| read.max(cut));
            self.longest_stall = self.longest_stall.max(at - previous);
        }
    }

    /// The target's container has exited, in a reboot or an orderly shutdown.
    pub(super) const fn record_exit(&mut self) {
        self.node_runs = true;
    }

    /// Returns why the node should not be cut yet.
    pub(super) fn obstacle(&self) -> Option<String> {
        for (index, node) in &self.nodes {
            let (_, sample) = self.clients.get(index).copied().unwrap_or_default();
            if sample.connection != Connection::Open
                || sample.now - sample.failed < RECOVERED_AFTER_S
            {
                return Some(format!(
                    "the client on {node} does not reach every pod through the Service; check the \
                     pod network and the namespace's NetworkPolicies"
                ));
            }
        }
        let is_ready = self.marked.is_empty() && self.unmarked.len() == MARKS.len();
        (!is_ready).then(|| "the Node, its pod or its endpoint is not ready".to_owned())
    }

    pub(super) fn record_incident(&mut self, incident: Option<Incident>) {
        self.incident = incident;
    }

    pub(super) const fn is_cut(&self) -> bool {
        self.cut.is_some()
    }

    /// Whether to read a mark.
    pub(super) fn awaits(&self, stage: Stage) -> bool {
        !self.has(stage, None)
    }

    /// Adds what observe mode would have marked, with the times of `swimlet history`.
    fn add_observed(&mut self, cut: f64) {
        let Some(incident) = self.incident.clone().filter(|it| !it.enforced) else {
            return;
        };
        let is_delayed = incident.marked_ms != incident.node_marked_ms;
        let first = if is_delayed {
            "the replicas"
        } else {
            "the pods"
        };
        for (stage, ms, marked) in [
            (Stage::WouldMark, incident.marked_ms, first),
            (Stage::WouldMarkNode, incident.node_marked_ms, "the Node"),
        ] {
            if let Some(at) = ms.map(|ms| cut + ms as f64 / 1_000.0) {
                self.add(
                    stage,
                    None,
                    at,
                    Some(at),
                    &format!("swimlet would have marked {marked}"),
                );
            }
        }
    }

    /// Returns the next entries, once no earlier one can follow.
    pub(super) fn advance(&mut self) -> Vec<Entry> {
        let latest = |time: fn(&Sample) -> f64| {
            let times = self
                .clients
                .values()
                .map(|(origin, sample)| origin + time(sample));
            times.fold(0.0, f64::max)
        };
        let (answered, now) = (
            latest(|sample| sample.answered),
            latest(|sample| sample.now),
        );
        match self.cut {
            None if now - answered >= CUT_AFTER_SILENCE_S => {
                self.cut = Some(answered);
                self.add(
                    Stage::LastAnswer,
                    None,
                    answered,
                    Some(answered),
                    "the node's last answer",
                );
            }
            None => {}
            // Nothing has reacted to this silence, so the real cut may still come.
            Some(cut) if answered > cut + CUT_AFTER_SILENCE_S / 2.0 && self.entries.len() == 1 => {
                self.entries.clear();
                self.shown = 0;
                let text = "it answers again; waiting for the cut";
                self.add(Stage::LastAnswer, None, answered, Some(answered), text);
                self.cut = None;
                return std::mem::take(&mut self.entries);
            }
            Some(cut) if answered > cut + CUT_AFTER_SILENCE_S / 2.0 => self.node_runs = true,
            Some(cut) => {
                for (stage, (seen, text)) in self.marked.clone() {
                    let earliest = self.unmarked.get(&stage).copied().unwrap_or(cut);
                    self.add(stage, None, earliest, Some(seen), &text);
                }
                self.add_observed(cut);
                self.settle_clients(cut);
            }
        }
        let settled = self.cut.map_or(0.0, |cut| since(cut, self.settled_until()));
        self.show_until(settled)
    }

    /// The earliest time that a further entry can have. A failed request is known to be the last only
    /// [`RECOVERED_AFTER_S`] later.
    fn settled_until(&self) -> f64 {
        let marks = self.unmarked.iter();
        let marks = marks.filter_map(|(stage, time)| self.awaits(*stage).then_some(*time));
        let clients = self.clients.iter().flat_map(|(index, (origin, sample))| {
            [
                (Stage::NewRequests, sample.failed),
                (Stage::OpenConnection, sample.now),
            ]
            .map(|(stage, time)| (!self.has(stage, Some(*index))).then_some(origin + time))
        });
        marks.chain(clients.flatten()).fold(f64::INFINITY, f64::min)
    }

    fn show_until(&mut self, seconds: f64) -> Vec<Entry> {
        let waiting = &mut self.entries[self.shown..];
        waiting.sort_by(|one, other| one.end().total_cmp(&other.end()));
        let due = waiting.partition_point(|entry| entry.end() <= seconds);
        self.shown += due;
        waiting[..due].to_vec()
    }

    fn settle_clients(&mut self, cut: f64) {
        let node_marked = self.marked.get(&Stage::NodeMark).map(|(seen, _)| *seen);
        for (index, (origin, sample)) in self.clients.clone() {
            let (client, now) = (Some(index), origin + sample.now);
            let failed = cut.max(origin + sample.failed);
            if self.has(Stage::Endpoint, None) && now - failed >= RECOVERED_AFTER_S {
                let text = if failed > cut {
                    "last failed new request"
                } else {
                    "no new request failed"
                };
                self.add(Stage::NewRequests, client, failed, Some(failed), text);
            }
            if let Connection::Recovered(at) = sample.connection {
                let (at, text) = (origin + at, "the open connection was closed and replaced");
                self.add(Stage::OpenConnection, client, at, Some(at), text);
            } else if node_marked.is_some_and(|marked| now - marked >= OPEN_CONNECTION_WAIT_S) {
                self.add(
                    Stage::OpenConnection,
                    client,
                    now,
                    None,
                    "the open connection still hangs",
                );
            }
        }
    }

    pub(super) fn ending(&self) -> Option<Ending> {
        let is_settled = |client| {
            self.has(Stage::NewRequests, client) && self.has(Stage::OpenConnection, client)
        };
        let is_marked = MARKS.iter().all(|(stage, _)| self.has(*stage, None));
        if is_marked && self.nodes.keys().copied().map(Some).all(is_settled) {
            return Some(Ending::Complete);
        }
        self.node_runs.then_some(Ending::NodeRuns)
    }

    /// Adds an entry for each stage that was not seen to end, and returns all remaining entries.
    pub(super) fn close(&mut self) -> Vec<Entry> {
        for (stage, text) in MARKS {
            let earliest = self.unmarked.get(&stage).copied().unwrap_or_default();
            self.add(stage, None, earliest, None, text);
        }
        for (index, (origin, sample)) in self.clients.clone() {
            let (failed, now) = (origin + sample.failed, origin + sample.now);
            self.add(
                Stage::NewRequests,
                Some(index),
                failed,
                None,
                "new requests were not seen to recover",
            );
            if !self.node_runs {
                self.add(
                    Stage::OpenConnection,
                    Some(index),
                    now,
                    None,
                    "the open connection still hung",
                );
            }
        }
        let unwatched_ms = self.incident.as_ref().map_or(0, |it| it.unwatched_ms);
        let unwatched = self.longest_stall.max(unwatched_ms as f64 / 1_000.0);
        if unwatched > UNWATCHED_MAX_S {
            let time = self.cut.unwrap_or_default() + unwatched;
            let text = "no leader could watch, so the later stages are not measured";
            self.add(Stage::Unwatched, None, time, None, text);
        }
        self.show_until(f64::INFINITY)
    }

    pub(super) fn into_entries(mut self) -> Vec<Entry> {
        // The record is stored late while the API server stalls.
        (self.entries).sort_by(|one, other| one.end().total_cmp(&other.end()));
        self.entries
    }

    fn has(&self, stage: Stage, client: Option<usize>) -> bool {
        let wanted = (stage, client.map(|index| &self.nodes[&index]));
        self.entries
            .iter()
            .any(|entry| (entry.stage, entry.client.as_ref()) == wanted)
    }

    /// Does nothing before the cut, or if the stage already has its entry.
    fn add(&mut self, stage: Stage, client: Option<usize>, from: f64, to: Option<f64>, text: &str) {
        if let Some(cut) = self.cut
            && !self.has(stage, client)
        {
            self.entries.push(Entry {
                stage,
                client: client.map(|index| self.nodes[&index].clone()),
                seconds: to.map(|to| since(cut, to)),
                earliest: since(cut, from),
                text: text.to_owned(),
            });
        }
    }
}

/// Rounded to the tenth of a second that is shown.
fn since(cut: f64, time: f64) -> f64 {
    ((time - cut).max(0.0) * 10.0).round() / 10.0
}

impl Entry {
    fn end(&self) -> f64 {
        self.seconds.unwrap_or(f64::INFINITY)
    }

    /// For how long the API gave no reading before this one.
    pub(super) fn uncertainty_s(&self) -> f64 {
        self.seconds.map_or(0.0, |seconds| seconds - self.earliest)
    }
}

impl Ending {
    pub(super) const fn describe(self) -> &'static str {
        match self {
            Self::Complete => "The drill is complete. Turn the node on again.",
            Self::NodeRuns => {
                "The node came back early, or its kubelet stopped the pod. Cut the power without a shutdown, and leave it off."
            }
            Self::TimedOut => "The drill timed out. Use --timeout to allow more time.",
            Self::Interrupted => "The drill was interrupted.",
        }
    }
}
