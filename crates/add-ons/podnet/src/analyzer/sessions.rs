//! The leader's links to members, and which of them stay open.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::{MemberKey, Moment};

use super::{Outbox, Output};

/// Members that check other nodes. In a cluster up to this size, every member is a verifier.
const VERIFIERS_MAX: usize = 32;
/// Members with anomalies report more often and would bias the choice of verifiers, so a larger
/// cluster accepts them only while it has fewer verifiers than this.
const VERIFIERS_MIN: usize = 12;
/// Verifiers that are replaced after one round because they reached no other member.
const REPLACED_MAX: usize = 8;
/// Members whose own checks an open case needs.
const WITNESSES_MAX: usize = 256;
/// When all places are taken, a witness gives up its place after this time.
const WITNESS_TURN: Duration = Duration::from_secs(120);
/// Members that connected to report. With the others, 800 links take 36 MB.
const VISITORS_MAX: usize = 512;
/// A visitor has this long in all. Other links close this long after their last report.
const TIMEOUT: Duration = Duration::from_secs(15);

/// What decides whether a reporting member stays connected.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    /// An open case needs this member's own checks.
    pub(super) witness: bool,
    pub(super) has_anomalies: bool,
    /// The number of running pods.
    pub(super) members: usize,
}

/// Every link is in one of the maps.
#[derive(Default)]
pub(super) struct Sessions {
    visitors: BTreeMap<MemberKey, Session>,
    verifiers: BTreeMap<MemberKey, Session>,
    witnesses: BTreeMap<MemberKey, Session>,
}

#[derive(Clone, Copy)]
struct Session {
    since: Moment,
    expires: Moment,
}

impl Session {
    fn new(now: Moment) -> Self {
        Self {
            since: now,
            expires: now + TIMEOUT,
        }
    }
}

impl Sessions {
    pub(super) fn verifiers(&self) -> Vec<MemberKey> {
        self.verifiers.keys().copied().collect()
    }

    /// Whether the member stays connected, and so can be asked to check addresses.
    pub(super) fn stays(&self, key: MemberKey) -> bool {
        self.verifiers.contains_key(&key) || self.witnesses.contains_key(&key)
    }

    pub(super) fn up(&mut self, now: Moment, peer: MemberKey, out: &mut Outbox) {
        self.down(peer);
        if self.visitors.len() < VISITORS_MAX {
            self.visitors.insert(peer, Session::new(now));
        } else {
            out.stats.dropped += 1;
            out.outputs.push_back(Output::Close { peer });
        }
    }

    pub(super) fn down(&mut self, peer: MemberKey) {
        self.visitors.remove(&peer);
        self.verifiers.remove(&peer);
        self.witnesses.remove(&peer);
    }

    /// Notes a report, and returns whether the member should stay connected.
    pub(super) fn reported(&mut self, now: Moment, key: MemberKey, candidate: Candidate) -> bool {
        let biased = candidate.has_anomalies && candidate.members > VERIFIERS_MAX;
        let wanted = if biased { VERIFIERS_MIN } else { VERIFIERS_MAX };
        if self.verifiers.contains_key(&key) || self.verifiers.len() < wanted {
            self.down(key);
            self.verifiers.insert(key, Session::new(now));
            return true;
        }
        let has_room = self.witnesses.len() < WITNESSES_MAX;
        let since = self.witnesses.remove(&key).map(|session| session.since);
        if candidate.witness && (has_room || since.is_some_and(|at| now.since(at) < WITNESS_TURN)) {
            let session = Session {
                since: since.unwrap_or(now),
                ..Session::new(now)
            };
            self.visitors.remove(&key);
            self.witnesses.insert(key, session);
            return true;
        }
        if since.is_some() {
            self.visitors.insert(key, Session::new(now));
        }
        false
    }

    /// Frees the places of verifiers that reach no other member, if there are others to take them.
    pub(super) fn replace(&mut self, now: Moment, isolated: Vec<MemberKey>, members: usize) {
        if members <= VERIFIERS_MAX {
            return;
        }
        let removed = (isolated.into_iter()).filter(|key| self.verifiers.remove(key).is_some());
        (self.visitors).extend(
            removed
                .take(REPLACED_MAX)
                .map(|key| (key, Session::new(now))),
        );
    }

    pub(super) fn sweep(&mut self, now: Moment, out: &mut Outbox) {
        for sessions in [&mut self.visitors, &mut self.verifiers, &mut self.witnesses] {
            let expired = sessions.extract_if(.., |_, session| session.expires <= now);
            out.outputs
                .extend(expired.map(|(peer, _)| Output::Close { peer }));
        }
    }
}
