//! Holds: a person's word on a Node that nothing is to be written for it, for a while.
//!
//! `swimlet.dev/hold: [[until] TIME] [REASON]`, with a TIME as RFC 3339 has it. Without one it
//! holds until it is taken away; `false` is no hold. What cannot be read holds too, because a write
//! that somebody wanted to stop costs more than one that comes late, and it is said on the Node.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jiff::Timestamp;
use swimlet_protocol::NodeName;
use swimlet_verdict::NodeRef;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::election::Leadership;
use crate::events::{EventSink, Note};
use crate::node::{HOLD_ANNOTATION, NodeView};

/// Longest reason that is kept, in characters: an annotation may have 256 KiB.
const REASON_CHARS_MAX: usize = 200;

/// A parsed `swimlet.dev/hold` annotation, which stops swimlet from marking a Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The wall-clock expiry; `None` if none was given or it is invalid.
    pub until: Option<Timestamp>,
    /// The operator's reason for the hold; may be empty.
    pub reason: String,
    /// The text of the expiry, if it could not be parsed as a time.
    pub unreadable: Option<String>,
}

impl Hold {
    /// Returns the hold in a Node's annotations, if there is one.
    #[must_use]
    pub fn among(annotations: &BTreeMap<String, String>) -> Option<Self> {
        Self::parse(annotations.get(HOLD_ANNOTATION)?)
    }

    /// Reads the annotation's value; `None` if it says that there is no hold.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if text == "false" {
            return None;
        }
        let open = |unreadable, reason: &str| Self {
            until: None,
            reason: short(reason),
            unreadable,
        };
        let (first, rest) = split_word(text);
        let (time, reason, meant) = if first.eq_ignore_ascii_case("until") {
            let (time, reason) = split_word(rest);
            (time, reason, true)
        } else {
            (first, rest, looks_like_a_time(first))
        };
        // `until 20:00: disk swap` reads well too.
        match time.trim_end_matches([':', ',', ';']).parse() {
            Ok(until) => Some(Self {
                until: Some(until),
                reason: short(reason),
                unreadable: None,
            }),
            Err(_) if meant => Some(open(Some(short(time)), text)),
            Err(_) if text == "true" => Some(open(None, "")),
            Err(_) => Some(open(None, text)),
        }
    }

    /// Returns whether the hold is in effect at `now`.
    #[must_use]
    pub fn stands(&self, now: Timestamp) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.until {
            Some(until) => write!(f, "on hold until {until}")?,
            None => f.write_str("on hold until the annotation is removed")?,
        }
        if !self.reason.is_empty() {
            write!(f, " ({})", self.reason)?;
        }
        Ok(())
    }
}

/// A date, or the beginning of one: who writes that means a time, and believes that it will end.
fn looks_like_a_time(word: &str) -> bool {
    let digits = word.bytes().take_while(u8::is_ascii_digit).count();
    let next = word.as_bytes().get(digits);
    (digits == 4 && next == Some(&b'-')) || (digits > 0 && next == Some(&b':'))
}

fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

fn short(text: &str) -> String {
    text.chars().take(REASON_CHARS_MAX).collect()
}

/// The Nodes that are held, as the watch last saw them. At most as many as it knows Nodes.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    nodes: Mutex<BTreeMap<NodeName, Held>>,
}

#[derive(Debug)]
struct Held {
    hold: Hold,
    view: NodeView,
    /// Whether it was said that its end cannot be read.
    told: bool,
}

impl Holds {
    /// Takes in what the watch saw.
    pub(crate) fn see(&self, name: &NodeName, view: &NodeView) {
        let Some(hold) = view.hold() else {
            return self.forget(name);
        };
        let mut nodes = self.lock();
        let told = nodes
            .get(name)
            .is_some_and(|held| held.told && held.hold == hold);
        let view = view.clone();
        nodes.insert(name.clone(), Held { hold, view, told });
    }

    /// The Node is gone, or held no more.
    pub(crate) fn forget(&self, name: &NodeName) {
        self.lock().remove(name);
    }

    /// What holds this Node.
    pub(crate) fn find(&self, name: &NodeName) -> Option<Hold> {
        self.lock().get(name).map(|held| held.hold.clone())
    }

    /// When the next hold ends.
    pub(crate) fn next_end(&self) -> Option<Timestamp> {
        let nodes = self.lock();
        nodes.values().filter_map(|held| held.hold.until).min()
    }

    /// Takes out the Nodes whose hold has ended by `now`. Nothing on the Node changes at that
    /// moment, so no watch tells of it.
    pub(crate) fn take_ended(&self, now: Timestamp) -> Vec<NodeView> {
        let mut nodes = self.lock();
        let ended = nodes.extract_if(.., |_, held| !held.hold.stands(now));
        ended.map(|(_, held)| held.view).collect()
    }

    /// The Nodes whose hold has an end that is no time, each once.
    fn take_untold(&self) -> Vec<(NodeRef, String)> {
        let mut nodes = self.lock();
        let untold = nodes.values_mut().filter(|held| !held.told);
        untold
            .filter_map(|held| {
                let word = held.hold.unreadable.clone()?;
                held.told = true;
                Some((held.view.node_ref().ok()?, word))
            })
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeName, Held>> {
        // Every critical section is a single map operation: a poisoned map is a whole one.
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Says on each Node whose hold has an unreadable end that it will not end by itself. The leader
/// alone does, until `stop`.
pub(crate) async fn tell_unreadable(
    holds: Arc<Holds>,
    events: EventSink,
    mut leadership: watch::Receiver<Leadership>,
    stop: CancellationToken,
) {
    let tell = async {
        // Leadership is published anew with every renewal, so a leader looks every few seconds.
        while leadership.changed().await.is_ok() {
            if !leadership.borrow_and_update().leads() {
                continue;
            }
            for (node, word) in holds.take_untold() {
                tracing::warn!(%node, "invalid expiry {word:?} in the swimlet.dev/hold annotation; \
                    the hold will not expire");
                events.remark(&node, Note::hold_without_end(&word));
            }
        }
        std::future::pending::<()>().await;
    };
    let _ = stop.run_until_cancelled(tell).await;
}

#[cfg(test)]
mod tests;
