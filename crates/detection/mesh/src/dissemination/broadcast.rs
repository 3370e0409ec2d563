//! An aggregator's broadcasts to all its links.

use std::collections::{BTreeMap, VecDeque};

use swimlet_protocol::{Frame, MemberKey, Moment, NEWS_MAX, News, Update, encoded_len};

use crate::constants::{
    CHANGES_AT_ONCE, JOINS_AT_ONCE, NEWS_BYTES, NEWS_QUEUE_MAX, SLICE_FRAMES, SLICE_INTERVAL,
    WORDS_AGAIN, WORDS_AGAIN_MAX, WORDS_INTERVAL,
};
use crate::links::Links;
use crate::runtime::Runtime;
use crate::timers::{Timer, Timers};

/// The updates waiting for a broadcast. Each map holds at most [`NEWS_QUEUE_MAX`].
///
/// A state change is sent once to all links, and once more to those that may have lost it, which
/// is cheaper than a sync. A join is sent only once.
#[derive(Debug, Default)]
pub(crate) struct Broadcasts {
    unsent: BTreeMap<MemberKey, Update>,
    to_repeat: BTreeMap<MemberKey, Update>,
    sent_at: Option<Moment>,
    /// When the oldest update in `to_repeat` was sent.
    unrepeated_since: Option<Moment>,
    joins: BTreeMap<MemberKey, Update>,
    /// The frames of the current batch, with the links that have yet to get them.
    in_progress: VecDeque<(Vec<News>, Vec<MemberKey>)>,
    /// The earliest time of the next batch.
    next_batch: Moment,
    dropped: u64,
}

impl Broadcasts {
    pub(crate) const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Queues a state change, replacing an older one about the same member.
    pub(crate) fn push(
        &mut self,
        now: Moment,
        about: MemberKey,
        update: Update,
        timers: &mut Timers,
    ) {
        if insert(&mut self.unsent, about, update) {
            self.to_repeat.remove(&about);
        } else {
            self.dropped += 1;
        }
        self.schedule_batch(now, timers);
    }

    /// Queues a join. Anti-entropy repairs lost ones.
    pub(crate) fn push_join(
        &mut self,
        now: Moment,
        about: MemberKey,
        update: Update,
        timers: &mut Timers,
    ) {
        self.dropped += u64::from(!insert(&mut self.joins, about, update));
        self.schedule_batch(now, timers);
    }

    /// Handles [`Timer::Broadcast`]: sends one slice of a batch, so that thousands of links do not stall
    /// the process.
    pub(crate) fn send(&mut self, now: Moment, links: &Links, rt: &mut Runtime) {
        if self.in_progress.is_empty() {
            self.begin_batch(now, links);
            self.next_batch = now + WORDS_INTERVAL;
        }
        let mut sent = 0;
        while sent < SLICE_FRAMES
            && let Some((frames, peers)) = self.in_progress.front_mut()
        {
            let Some(peer) = peers.pop() else {
                self.in_progress.pop_front();
                continue;
            };
            for frame in frames.iter().filter(|_| links.is_up(peer)) {
                rt.send(peer, Frame::Gossip(frame.clone()));
                sent += 1;
            }
        }
        if self.in_progress.is_empty() {
            self.schedule_batch(now, &mut rt.timers);
        } else {
            rt.timers.set(Timer::Broadcast, now + SLICE_INTERVAL);
        }
    }

    fn schedule_batch(&self, now: Moment, timers: &mut Timers) {
        let has_new = !self.unsent.is_empty() || !self.joins.is_empty();
        let due = if has_new { Some(now) } else { self.repeat_at() };
        if let Some(due) = due
            && self.in_progress.is_empty()
        {
            timers.set_at_latest(Timer::Broadcast, due.max(self.next_batch).max(now));
        }
    }

    fn begin_batch(&mut self, now: Moment, links: &Links) {
        if self.unsent.len() < CHANGES_AT_ONCE && self.repeat_at().is_some_and(|due| due <= now) {
            let peers = links.not_in_sync_after(self.sent_at);
            let peers = peers.filter(|peer| links.gets_broadcasts(*peer)).collect();
            let repeats = pack(self.take_repeats());
            self.in_progress.push_back((repeats, peers));
            self.unrepeated_since.take_if(|_| self.to_repeat.is_empty());
        }
        let changes = self.take_unsent();
        if !changes.is_empty() {
            self.sent_at = Some(now);
            self.unrepeated_since.get_or_insert(now);
        }
        let joins = take_first(&mut self.joins, JOINS_AT_ONCE).into_values();
        let peers = links.peers().filter(|peer| links.gets_broadcasts(*peer));
        self.in_progress
            .push_back((pack(joins.chain(changes).collect()), peers.collect()));
    }

    fn repeat_at(&self) -> Option<Moment> {
        let latest = self.unrepeated_since? + WORDS_AGAIN_MAX;
        self.sent_at.map(|last| latest.min(last + WORDS_AGAIN))
    }

    /// Takes the new state changes, and keeps as many for the repeat as fit.
    fn take_unsent(&mut self) -> Vec<Update> {
        let unsent = take_first(&mut self.unsent, CHANGES_AT_ONCE);
        let updates = unsent.values().cloned().collect();
        let room = NEWS_QUEUE_MAX.saturating_sub(self.to_repeat.len());
        self.to_repeat.extend(unsent.into_iter().take(room));
        updates
    }

    fn take_repeats(&mut self) -> Vec<Update> {
        take_first(&mut self.to_repeat, CHANGES_AT_ONCE)
            .into_values()
            .collect()
    }
}

/// Sends updates to these peers at once, in as few frames as possible.
pub(crate) fn send_to(peers: &[MemberKey], updates: Vec<Update>, rt: &mut Runtime) {
    for batch in pack(updates) {
        for &peer in peers {
            rt.send(peer, Frame::Gossip(batch.clone()));
        }
    }
}

fn take_first(
    updates: &mut BTreeMap<MemberKey, Update>,
    count: usize,
) -> BTreeMap<MemberKey, Update> {
    std::iter::from_fn(|| updates.pop_first())
        .take(count)
        .collect()
}

/// Inserts or replaces an update. Returns `false` if the map is full.
fn insert(updates: &mut BTreeMap<MemberKey, Update>, about: MemberKey, update: Update) -> bool {
    let fits = updates.len() < NEWS_QUEUE_MAX || updates.contains_key(&about);
    if fits {
        updates.insert(about, update);
    }
    fits
}

/// Splits updates into batches that each fit a frame.
fn pack(updates: Vec<Update>) -> Vec<News> {
    let mut batches = vec![News::new()];
    let mut left = NEWS_BYTES;
    for update in updates {
        let len = encoded_len(&update);
        if len > left || batches.last().is_none_or(|batch| batch.len() >= NEWS_MAX) {
            batches.push(News::new());
            left = NEWS_BYTES;
        }
        left = left.saturating_sub(len);
        if let Some(batch) = batches.last_mut() {
            // The check above ensures room.
            let _ = batch.push(update);
        }
    }
    batches.retain(|batch| !batch.is_empty());
    batches
}

#[cfg(test)]
mod tests {
    use swimlet_protocol::encode_frame;

    use super::*;
    use crate::dissemination::queue::tests::update;

    #[test]
    fn a_state_change_is_sent_and_repeated_once() {
        let now = Moment::ORIGIN;
        let (mut queue, timers) = (Broadcasts::default(), &mut Timers::new(now));
        queue.push(now, MemberKey(1), update(1, 0), timers);
        assert_eq!(queue.take_unsent(), [update(1, 0)]);
        assert_eq!(queue.take_unsent(), []);
        queue.push(now, MemberKey(2), update(2, 0), timers);
        queue.push(now, MemberKey(1), update(1, 1), timers);
        assert_eq!(queue.take_repeats(), [], "the newer update is not sent yet");
        assert_eq!(queue.take_unsent(), [update(1, 1), update(2, 0)]);
        assert_eq!(queue.take_repeats(), [update(1, 1), update(2, 0)]);
        assert_eq!(queue.take_repeats(), []);
    }

    #[test]
    fn batches_keep_the_order_and_fit_a_frame() {
        let all: Vec<_> = (0..500).map(|i| update(i, u16::MAX)).collect();
        let batches = pack(all.clone());
        let unpacked: Vec<_> = batches.iter().flat_map(|batch| batch.to_vec()).collect();
        assert_eq!(unpacked, all);
        for batch in batches {
            encode_frame(&Frame::Gossip(batch)).unwrap();
        }
    }
}
