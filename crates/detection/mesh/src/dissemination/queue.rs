//! The queue of updates to gossip.
//!
//! Updates wait in arrival order, and each link has a position in that order. A link is offered
//! each update once, unless its peer sent that update or [`GOSSIP_CONTACTS`] neighbors are known to
//! have it. Neighbors take turns (quasirandom rumour spreading: Doerr, Friedrich and Sauerwald,
//! SODA 2008), so all of them are served soon.

use std::collections::{HashMap, VecDeque};

use swimlet_protocol::{MemberKey, NEWS_MAX, News, Update, encoded_len};

use crate::constants::{GOSSIP_CONTACTS, NEWS_BYTES, NEWS_QUEUE_MAX};
use crate::key_index::KeyHash;

/// Holds at most [`NEWS_QUEUE_MAX`] updates.
#[derive(Debug, Default)]
pub(super) struct GossipQueue {
    /// In arrival order. A removed update leaves a gap.
    log: VecDeque<Option<Item>>,
    /// The position of the log's first entry.
    first: u64,
    /// The position of the update about each member.
    positions: HashMap<MemberKey, u64, KeyHash>,
    dropped: u64,
}

#[derive(Debug)]
struct Item {
    about: MemberKey,
    update: Update,
    bytes: usize,
    contacts: Contacts,
}

/// The neighbors known to have an update, as one bit per key modulo 64. Of two neighbors that share
/// a bit, one may be skipped; it receives the update from other members.
#[derive(Clone, Copy, Debug, Default)]
struct Contacts(u64);

impl Contacts {
    /// Adds a neighbor, and returns whether it is new.
    const fn insert(&mut self, peer: MemberKey) -> bool {
        let bit = 1 << (peer.0 % 64);
        let new = self.0 & bit == 0;
        self.0 |= bit;
        new
    }

    const fn contains(self, peer: MemberKey) -> bool {
        self.0 & (1 << (peer.0 % 64)) != 0
    }

    const fn are_enough(self) -> bool {
        self.0.count_ones() >= GOSSIP_CONTACTS
    }
}

/// The log length, including gaps, at which the oldest entries are dropped.
const LOG_MAX: usize = 2 * NEWS_QUEUE_MAX;

/// The number of recent updates offered to a new link: one frame. A sync covers the older ones.
const RECENT: u64 = 32;

impl GossipQueue {
    pub(super) fn len(&self) -> usize {
        self.positions.len()
    }

    /// The number of updates dropped because the queue was full.
    pub(super) const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Returns the position of a new link, which is offered the last [`RECENT`] updates.
    pub(super) fn initial_position(&self) -> u64 {
        self.end().saturating_sub(RECENT)
    }

    /// Queues an update, replacing an older one about the same member. `source` already has it.
    pub(super) fn push(&mut self, about: MemberKey, update: Update, source: Option<MemberKey>) {
        let bytes = encoded_len(&update);
        self.remove(about);
        while self.positions.len() >= NEWS_QUEUE_MAX || self.log.len() >= LOG_MAX {
            self.drop_oldest();
        }
        if bytes > NEWS_BYTES {
            // The update fits no frame, so anti-entropy has to deliver it.
            self.dropped += 1;
            return;
        }
        let mut contacts = Contacts::default();
        if let Some(source) = source {
            contacts.insert(source);
        }
        self.positions.insert(about, self.end());
        self.log.push_back(Some(Item {
            about,
            update,
            bytes,
            contacts,
        }));
    }

    /// Records that a neighbor sent a queued update, and so need not receive it (the feedback of
    /// Demers et al., PODC 1987, §1.4). Otherwise every update would cross every link twice.
    pub(super) fn on_received(&mut self, from: MemberKey, about: MemberKey, update: &Update) {
        let Some(item) = self.item(about).filter(|item| item.update == *update) else {
            return;
        };
        item.contacts.insert(from);
        if item.contacts.are_enough() {
            self.remove(about);
        }
    }

    /// Takes the updates that a peer lacks, up to `bytes`, and advances its link's position.
    pub(super) fn take(
        &mut self,
        peer: MemberKey,
        position: &mut u64,
        bytes: usize,
        first: Option<Update>,
    ) -> News {
        let mut updates = News::new();
        let mut bytes_left = bytes;
        if let Some(update) = first {
            bytes_left = bytes_left.saturating_sub(encoded_len(&update));
            // The list is empty, so this cannot fail.
            let _ = updates.push(update);
        }
        let mut at = self.first.max(*position);
        while let Some(entry) = self.log.get_mut(index(self.first, at)) {
            if let Some(item) = entry.as_mut().filter(|item| !item.contacts.contains(peer)) {
                if item.bytes > bytes_left || updates.len() >= NEWS_MAX {
                    break;
                }
                bytes_left -= item.bytes;
                item.contacts.insert(peer);
                // The check above ensures room.
                let _ = updates.push(item.update.clone());
                if item.contacts.are_enough() {
                    self.positions.remove(&item.about);
                    *entry = None;
                }
            }
            at += 1;
        }
        *position = at;
        self.trim();
        updates
    }

    /// Returns whether the log continues after that position.
    pub(super) fn has_more(&self, position: u64) -> bool {
        position < self.end()
    }

    /// Discards the updates before `least`, which every link has been offered.
    pub(super) fn discard_before(&mut self, least: u64) {
        while self.first < least && !self.log.is_empty() {
            self.pop_oldest();
        }
        self.trim();
    }

    /// Removes the update about a member.
    pub(super) fn remove(&mut self, about: MemberKey) {
        if let Some(position) = self.positions.remove(&about)
            && let Some(entry) = self.log.get_mut(index(self.first, position))
        {
            *entry = None;
            self.trim();
        }
    }

    fn item(&mut self, about: MemberKey) -> Option<&mut Item> {
        let position = *self.positions.get(&about)?;
        self.log.get_mut(index(self.first, position))?.as_mut()
    }

    fn end(&self) -> u64 {
        self.first + self.log.len() as u64
    }

    fn drop_oldest(&mut self) {
        self.dropped += u64::from(self.pop_oldest());
    }

    /// Returns whether the entry was an update rather than a gap.
    fn pop_oldest(&mut self) -> bool {
        let Some(entry) = self.log.pop_front() else {
            return false;
        };
        self.first += 1;
        if let Some(item) = &entry {
            self.positions.remove(&item.about);
        }
        entry.is_some()
    }

    /// Removes leading gaps, and frees the memory once the log is empty.
    fn trim(&mut self) {
        while let Some(None) = self.log.front() {
            self.log.pop_front();
            self.first += 1;
        }
        if self.log.is_empty() && self.log.capacity() > 0 {
            self.log = VecDeque::new();
            self.positions = HashMap::default();
        }
    }
}

/// Returns the index of a position, which must be at least `first`.
fn index(first: u64, position: u64) -> usize {
    usize::try_from(position - first).unwrap_or(usize::MAX)
}

#[cfg(test)]
pub(super) mod tests {
    use swimlet_protocol::encode_frame;
    use swimlet_protocol::{Frame, Generation, Incarnation, MemberState};

    use super::*;

    pub(in crate::dissemination) fn update(subject: u64, incarnation: u16) -> Update {
        Update::Changed {
            subject: MemberKey(subject),
            generation: Generation(u64::MAX),
            incarnation: Incarnation(incarnation),
            state: MemberState::Alive,
            by: MemberKey(subject),
        }
    }

    fn push(queue: &mut GossipQueue, subject: u64, incarnation: u16) {
        queue.push(MemberKey(subject), update(subject, incarnation), None);
    }

    /// Returns the updates for a peer that has not been sent any yet.
    fn first_take(queue: &mut GossipQueue, peer: u64) -> Vec<Update> {
        let mut position = 0;
        let updates = queue.take(MemberKey(peer), &mut position, NEWS_BYTES, None);
        updates.into_vec()
    }

    #[test]
    fn newest_update_is_sent_once_per_neighbor_until_enough_have_it() {
        let mut queue = GossipQueue::default();
        push(&mut queue, 1, 0);
        push(&mut queue, 1, 7);
        let mut position = queue.initial_position();
        let mut take =
            |queue: &mut GossipQueue| queue.take(MemberKey(0), &mut position, NEWS_BYTES, None);
        assert_eq!(*take(&mut queue), [update(1, 7)]);
        assert!(take(&mut queue).is_empty());
        for peer in 1..u64::from(GOSSIP_CONTACTS) {
            assert_eq!(first_take(&mut queue, peer), [update(1, 7)], "{peer}");
        }
        assert_eq!(queue.len(), 0);
        push(&mut queue, 1, 8);
        assert_eq!(*take(&mut queue), [update(1, 8)], "a newer update is sent");
    }

    #[test]
    fn sender_of_an_update_is_skipped_and_counts_as_having_it() {
        let mut queue = GossipQueue::default();
        queue.push(MemberKey(1), update(1, 7), Some(MemberKey(0)));
        assert!(first_take(&mut queue, 0).is_empty());
        queue.on_received(MemberKey(2), MemberKey(1), &update(1, 6));
        assert_eq!(
            first_take(&mut queue, 2),
            [update(1, 7)],
            "it sent an older one"
        );
        for peer in 3..=u64::from(GOSSIP_CONTACTS) {
            assert_eq!(queue.len(), 1, "{peer}");
            queue.on_received(MemberKey(peer), MemberKey(1), &update(1, 7));
        }
        assert_eq!(queue.len(), 0);
    }

    #[test]
    fn updates_offered_to_all_links_are_discarded() {
        let mut queue = GossipQueue::default();
        push(&mut queue, 1, 0);
        push(&mut queue, 2, 0);
        let mut position = 0;
        let len = encoded_len(&update(1, 0));
        let updates = queue.take(MemberKey(9), &mut position, len, None);
        assert_eq!(*updates, [update(1, 0)], "no more fits");
        queue.discard_before(position);
        assert_eq!((queue.len(), queue.has_more(position)), (1, true));
        let updates = queue.take(MemberKey(9), &mut position, len, None);
        assert_eq!(*updates, [update(2, 0)]);
        queue.discard_before(position);
        assert_eq!((queue.len(), queue.has_more(position)), (0, false));
        assert_eq!((queue.log.capacity(), queue.positions.capacity()), (0, 0));
    }

    #[test]
    fn the_queue_is_bounded_and_frames_fit() {
        let mut queue = GossipQueue::default();
        for i in 0..NEWS_QUEUE_MAX as u64 + 10 {
            push(&mut queue, i, u16::MAX);
        }
        assert_eq!((queue.len(), queue.dropped()), (NEWS_QUEUE_MAX, 10));
        let first = Some(update(1, 0));
        let updates = queue.take(MemberKey(0), &mut 0, NEWS_BYTES, first);
        assert!(updates.len() > 20, "{}", updates.len());
        assert_eq!(updates[1], update(10, u16::MAX), "the oldest were dropped");
        encode_frame(&Frame::Gossip(updates)).unwrap();
    }

    /// Without links, updates that keep replacing each other must not grow the log without bound.
    #[test]
    fn gaps_are_bounded() {
        let mut queue = GossipQueue::default();
        push(&mut queue, 0, 0);
        for round in 0..3 * LOG_MAX as u64 {
            push(&mut queue, 1 + round % 7, 0);
            assert!(queue.log.len() <= LOG_MAX);
        }
        assert_eq!(
            (queue.len(), queue.dropped()),
            (7, 1),
            "the oldest was dropped"
        );
        assert_eq!(first_take(&mut queue, 0).len(), 7);
        for i in 0..8 {
            queue.remove(MemberKey(i));
        }
        assert_eq!((queue.len(), queue.log.len()), (0, 0));
    }
}
