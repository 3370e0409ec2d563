//! `/v1/live`: a long poll for the changes that the status page shows (docs/adr/0026).
//!
//! A request returns as soon as something has changed since the client's revision, or after a
//! timeout. All clients share one cache. The judge is sampled only while a request waits, and at a
//! rate that does not depend on the number of clients.

use std::collections::BTreeMap;
use std::mem::replace;
use std::time::Duration;

use jiff::Timestamp;
use swimlet_judge::{Health, ReadyStatus, Verdict};
use swimlet_process::{Clock, random_seed};
use swimlet_protocol::{Moment, NodeName};
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio::time::sleep;

use super::query::{self, JudgeQuery};
use super::sample::{NodeState, Sample};
use super::units::ms;
use super::view;
use swimlet_api::v1::live::{Cell, Episode, Head, Live, Update};

/// A verdict reaches every page within a second. A sample takes milliseconds at 20,000 nodes.
const SAMPLE_EVERY: Duration = Duration::from_millis(500);
/// Short, because a page detects a failed aggregator by the missing response. Each poll costs one
/// proxied API server request.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of concurrent requests, enough for everyone who follows one incident.
const LONG_POLLS_MAX: usize = 32;
/// The maximum number of deleted Nodes remembered. A client that is further behind gets the full
/// state.
const TOMBSTONES_MAX: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LiveError {
    /// [`LONG_POLLS_MAX`] requests are already waiting.
    TooManyRequests,
    /// The judge has stopped.
    Stopped,
}

/// The latest sample of the judge, with the revision at which each part last changed.
pub(super) struct LiveCache {
    clock: Clock,
    /// Distinguishes this process's revisions from those of other aggregators.
    instance_id: u64,
    permits: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sampled_at: Option<Moment>,
    revision: u64,
    head: (u64, Head),
    /// Each Node with the revision of its last change.
    nodes: BTreeMap<NodeName, (u64, NodeState)>,
    gone: BTreeMap<NodeName, u64>,
    /// A client with an earlier revision needs the full state.
    gone_since: u64,
    /// Whether a leader has yet to read the record of incidents.
    is_catching_up: bool,
    /// The record's own revision.
    recorded: u64,
    episodes: (u64, Vec<Episode>),
}

impl LiveCache {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            instance_id: random_seed(),
            permits: Semaphore::new(LONG_POLLS_MAX),
            state: Mutex::default(),
        }
    }

    /// Waits for changes since the revision `after`, and returns them. `head` supplies the state
    /// that the judge does not have.
    pub(super) async fn changes(
        &self,
        queries: &mpsc::Sender<JudgeQuery>,
        after: Option<&str>,
        head: impl Fn() -> Head,
    ) -> Result<Update, LiveError> {
        let _permit = self
            .permits
            .try_acquire()
            .map_err(|_| LiveError::TooManyRequests)?;
        let started = self.clock.now();
        loop {
            let now = {
                // The lock is held while sampling, so that concurrent requests share one sample.
                let mut state = self.state.lock().await;
                let now = self.clock.now();
                if state.is_due(now) {
                    let sample = query::send(queries, JudgeQuery::Live).await;
                    state.update(now, sample.ok_or(LiveError::Stopped)?, head());
                }
                let after = after.and_then(|after| self.parse_revision(after, &state));
                // A new leader reads the record within a second, and a command asks only once.
                let has_news = after != Some(state.revision) && !state.is_catching_up;
                if has_news || now.since(started) >= LONG_POLL_TIMEOUT {
                    let revision = format!("{:x}-{}", self.instance_id, state.revision);
                    return Ok(state.since(after, revision, now));
                }
                now
            };
            sleep(SAMPLE_EVERY.saturating_sub(self.clock.now().since(now))).await;
        }
    }

    /// Returns the client's revision number; `None` if the client needs the full state.
    fn parse_revision(&self, after: &str, state: &State) -> Option<u64> {
        let (instance_id, number) = after.split_once('-')?;
        let number = number.parse().ok()?;
        let known = state.gone_since..=state.revision;
        (u64::from_str_radix(instance_id, 16) == Ok(self.instance_id) && known.contains(&number))
            .then_some(number)
    }
}

impl State {
    fn is_due(&self, now: Moment) -> bool {
        self.sampled_at
            .is_none_or(|sampled_at| now.since(sampled_at) >= SAMPLE_EVERY)
    }

    /// Stores a sample, and assigns the next revision to everything that changed.
    fn update(&mut self, now: Moment, sample: Sample, head: Head) {
        self.sampled_at = Some(now);
        let next = self.revision + 1;
        let head = Head {
            brakes: sample.brakes,
            shared_cause: sample.shared_cause,
            pods_only: sample.pods_only,
            seen_alive: sample.seen.0,
            seen_of: sample.seen.1,
            ..head
        };
        if self.head.1 != head {
            self.head = (next, head);
            self.revision = next;
        }
        let (recorded, episodes) = sample.episodes;
        self.episodes.1 = episodes;
        if replace(&mut self.recorded, recorded) != recorded {
            (self.episodes.0, self.revision) = (next, next);
        }
        // Without an API server no leader records, and its judge's view is the best there is.
        let Head { leads, edge, .. } = &self.head.1;
        let is_catching_up = !sample.has_record && *leads && edge.api_answers && edge.nodes_fresh;
        if replace(&mut self.is_catching_up, is_catching_up) != is_catching_up {
            (self.gone_since, self.revision) = (next, next);
        }
        for name in self.nodes.keys() {
            if !sample.nodes.contains_key(name) {
                self.gone.insert(name.clone(), next);
                self.revision = next;
            }
        }
        self.nodes.retain(|name, _| sample.nodes.contains_key(name));
        for (name, node_state) in sample.nodes {
            let known = self.nodes.get(&name);
            if known.is_none_or(|(_, known)| *known != node_state) {
                self.gone.remove(&name);
                self.nodes.insert(name, (next, node_state));
                self.revision = next;
            }
        }
        if self.gone.len() > TOMBSTONES_MAX {
            self.gone.clear();
            self.gone_since = next;
        }
    }

    /// Returns the changes since the revision `after`, or the full state for `None`.
    fn since(&self, after: Option<u64>, revision: String, now: Moment) -> Update {
        let is_new = |at: u64| after.is_none_or(|after| at > after);
        let mut words = StringTable::default();
        let nodes = self.nodes.iter().filter(|(_, (at, _))| is_new(*at));
        let wall = Timestamp::now();
        let accounts = (nodes.clone()).filter_map(|(name, (_, node))| {
            Some((name.to_string(), node.account.report(now, wall)?))
        });
        let accounts = (!self.is_catching_up).then(|| accounts.collect());
        let silent = nodes.clone().filter(|(_, (_, node))| is_silent(node));
        let silent = silent.map(|(name, _)| name.to_string()).collect();
        let nodes = nodes.map(|(name, (_, node_state))| {
            Cell(
                name.to_string(),
                words.intern(node_state.zone.as_str()),
                words.intern(node_state.verdict.as_str()),
                words.intern(node_state.rule.as_str()),
                words.intern(node_state.ready.map_or("", view::ready_status)),
                node_state.suspected,
                ms(now.since(node_state.since)),
            )
        });
        let nodes = nodes.collect();
        let gone = self.gone.iter().filter(|(_, at)| is_new(**at));
        let episodes = is_new(self.episodes.0).then(|| self.episodes.1.clone());
        let live = Live {
            revision,
            whole: after.is_none(),
            head: self.head.1.clone(),
            words: words.list,
            nodes,
            gone: match after {
                Some(_) => gone.map(|(name, _)| name.to_string()).collect(),
                None => Vec::new(),
            },
            episodes,
        };
        Update {
            live,
            accounts,
            silent,
            failed_marks: Vec::new(),
            refused_pods: Vec::new(),
        }
    }
}

/// Interns strings, so that a response has each of them once.
#[derive(Default)]
struct StringTable {
    list: Vec<String>,
    indices: BTreeMap<String, usize>,
}

impl StringTable {
    fn intern(&mut self, text: &str) -> usize {
        if let Some(index) = self.indices.get(text) {
            return *index;
        }
        let index = self.list.len();
        self.list.push(text.to_owned());
        self.indices.insert(text.to_owned(), index);
        index
    }
}

/// Whether a node is down, although neither its verdict nor its Ready condition says so.
fn is_silent(node: &NodeState) -> bool {
    node.account.account.health == Health::Down
        && node.verdict.reason().is_none()
        && node.verdict != Verdict::Withheld
        && node.ready != Some(ReadyStatus::Unknown)
}

#[cfg(test)]
mod tests;
