//! What the status page shows: a board that all open pages share.
//!
//! A page asks for what has changed since its last answer, and the question stays open until
//! something has, or for a while (docs/adr/0026). The judge is looked at only while a page waits,
//! and no more often for many pages than for one.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::{Moment, NodeName};
use swimlet_telemetry::Clock;
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio::time::sleep;

use super::explain;
use super::history::Episode;
use super::query::{self, Question};
use super::sample::{Sample, Seen};
use super::units::ms;
use swimlet_api::v1::live::{self as v1, Cell, Head, Live};
use swimlet_process::random_seed;

/// How often the judge is looked at while a page waits: a verdict is on every page within a second.
/// A look takes milliseconds at 20,000 nodes.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long a question stays open when nothing changes. A page learns by the missing answer that
/// its aggregator has died, so it is short; each question is a request of the API server's.
const OPEN_FOR: Duration = Duration::from_secs(3);
/// Questions that are open at once: as many people as look at one incident, and then some.
const OPEN_MAX: usize = 32;
/// Deleted Nodes remembered. A page that was away for longer gets everything anew.
const GONE_MAX: usize = 1_024;

/// Why a page gets no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoAnswer {
    /// As many questions are open as may be.
    Crowded,
    /// The judge has stopped.
    Stopped,
}

/// What all pages look at.
pub(super) struct Board {
    clock: Clock,
    /// Tells the revisions of this process from those of another.
    origin: u64,
    open: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    looked: Option<Moment>,
    revision: u64,
    head: (u64, Head),
    /// Each Node with the revision that changed it last.
    nodes: BTreeMap<NodeName, (u64, Seen)>,
    gone: BTreeMap<NodeName, u64>,
    /// Nodes that went before this are forgotten.
    gone_since: u64,
    changes: u64,
    episodes: (u64, Vec<Episode>),
}

impl Board {
    /// An empty board.
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            origin: random_seed(),
            open: Semaphore::new(OPEN_MAX),
            state: Mutex::default(),
        }
    }

    /// What has changed since `after`, as soon as something has. `head` tells what the judge does
    /// not know.
    pub(super) async fn changes(
        &self,
        questions: &mpsc::Sender<Question>,
        after: Option<&str>,
        head: impl Fn() -> Head,
    ) -> Result<Live, NoAnswer> {
        let _open = self.open.try_acquire().map_err(|_| NoAnswer::Crowded)?;
        let asked = self.clock.now();
        loop {
            let now = {
                // Whoever waits here finds the look that he waited for.
                let mut state = self.state.lock().await;
                let now = self.clock.now();
                if state.is_due(now) {
                    let question = |reply| Question::Live(state.changes, reply);
                    let sample = query::ask(questions, question).await;
                    state.learn(now, sample.ok_or(NoAnswer::Stopped)?, head());
                }
                let after = after.and_then(|after| self.number(after, &state));
                if after != Some(state.revision) || now.since(asked) >= OPEN_FOR {
                    let revision = format!("{:x}-{}", self.origin, state.revision);
                    return Ok(state.since(after, revision, now));
                }
                now
            };
            sleep(LOOK_EVERY.saturating_sub(self.clock.now().since(now))).await;
        }
    }

    /// The revision that a page knows; `None` if it must get everything.
    fn number(&self, after: &str, state: &State) -> Option<u64> {
        let (origin, number) = after.split_once('-')?;
        let number = number.parse().ok()?;
        let known = state.gone_since..=state.revision;
        (u64::from_str_radix(origin, 16) == Ok(self.origin) && known.contains(&number))
            .then_some(number)
    }
}

impl State {
    fn is_due(&self, now: Moment) -> bool {
        self.looked
            .is_none_or(|looked| now.since(looked) >= LOOK_EVERY)
    }

    /// Takes what was seen, and gives whatever changed the next revision.
    fn learn(&mut self, now: Moment, sample: Sample, head: Head) {
        self.looked = Some(now);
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
        if let Some(episodes) = sample.episodes {
            self.episodes = (next, episodes);
            self.changes = sample.changes;
            self.revision = next;
        }
        for name in self.nodes.keys() {
            if !sample.nodes.contains_key(name) {
                self.gone.insert(name.clone(), next);
                self.revision = next;
            }
        }
        self.nodes.retain(|name, _| sample.nodes.contains_key(name));
        for (name, seen) in sample.nodes {
            let known = self.nodes.get(&name);
            if known.is_none_or(|(_, known)| *known != seen) {
                self.gone.remove(&name);
                self.nodes.insert(name, (next, seen));
                self.revision = next;
            }
        }
        if self.gone.len() > GONE_MAX {
            self.gone.clear();
            self.gone_since = next;
        }
    }

    /// What changed after that revision; everything if there is none.
    fn since(&self, after: Option<u64>, revision: String, now: Moment) -> Live {
        let is_new = |at: u64| after.is_none_or(|after| at > after);
        let mut words = Words::default();
        let nodes = self.nodes.iter().filter(|(_, (at, _))| is_new(*at));
        let nodes = nodes.map(|(name, (_, seen))| {
            Cell(
                name.to_string(),
                words.place(seen.zone.as_str()),
                words.place(seen.verdict.as_str()),
                words.place(seen.rule.as_str()),
                words.place(seen.ready.map_or("", explain::status)),
                seen.suspected,
                ms(now.since(seen.since)),
            )
        });
        let nodes = nodes.collect();
        let gone = self.gone.iter().filter(|(_, at)| is_new(**at));
        let episodes = is_new(self.episodes.0).then(|| {
            let episodes = self.episodes.1.iter();
            episodes.map(|episode| told(episode, now)).collect()
        });
        Live {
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
        }
    }
}

/// Texts, each once.
#[derive(Default)]
struct Words {
    list: Vec<String>,
    places: BTreeMap<String, usize>,
}

impl Words {
    fn place(&mut self, word: &str) -> usize {
        if let Some(place) = self.places.get(word) {
            return *place;
        }
        let place = self.list.len();
        self.list.push(word.to_owned());
        self.places.insert(word.to_owned(), place);
        place
    }
}

fn told(episode: &Episode, now: Moment) -> v1::Episode {
    v1::Episode {
        verdict: episode.verdict.to_string(),
        rule: episode.rule.to_string(),
        outcome: episode.outcome.map(|it| explain::became(it).to_owned()),
        first_ms_ago: ms(now.since(episode.first)),
        last_ms_ago: ms(now.since(episode.last)),
        nodes: episode.nodes.len(),
        ended: episode.ended,
        ended_ms_ago: episode.ended_at.map(|at| ms(now.since(at))),
        names: episode.names.iter().map(ToString::to_string).collect(),
    }
}

#[cfg(test)]
mod tests;
