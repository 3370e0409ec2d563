//! The event queue, and the index of the members' next wake-ups.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::time::Duration;

use swimlet_protocol::Moment;

/// A priority queue of events, ordered by time and then by insertion.
///
/// The heaps hold 24-byte entries and the events stay in a slab, so large events are never moved.
/// Packets are most of all events but few are in flight at once, so they get a small heap of their
/// own. The size is bounded by the events in flight, and its peak is recorded.
#[derive(Debug)]
pub(crate) struct Queue<T> {
    /// The events that were due within [`NEAR`] when they were pushed.
    near: BinaryHeap<Entry>,
    far: BinaryHeap<Entry>,
    /// The time of the last event that was popped.
    now: Moment,
    slab: Vec<Option<T>>,
    free: Vec<u32>,
    serial: u64,
    peak: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    at: Moment,
    serial: u64,
    slot: u32,
}

/// Each member's next wake-up, in a tournament tree: reading the earliest time is O(1), and an
/// update is O(log n).
#[derive(Debug)]
pub(crate) struct Wakes {
    /// Node `i` has the children `2i` and `2i + 1`; the leaves are the second half.
    tree: Vec<Moment>,
}

/// Longer than the latency of nearly all packets.
const NEAR: Duration = Duration::from_millis(5);

/// Marks a member without a wake-up.
const NEVER: Moment = Moment::from_micros(u64::MAX);

impl<T> Queue<T> {
    pub(crate) fn new() -> Self {
        Self {
            near: BinaryHeap::new(),
            far: BinaryHeap::new(),
            now: Moment::ORIGIN,
            slab: Vec::new(),
            free: Vec::new(),
            serial: 0,
            peak: 0,
        }
    }

    pub(crate) fn push(&mut self, at: Moment, event: T) {
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slab[slot as usize] = Some(event);
                slot
            }
            None => {
                self.slab.push(Some(event));
                // Four billion events would not fit the memory of any machine.
                u32::try_from(self.slab.len() - 1).unwrap_or(u32::MAX)
            }
        };
        self.serial += 1;
        let heap = if at <= self.now + NEAR {
            &mut self.near
        } else {
            &mut self.far
        };
        heap.push(Entry {
            at,
            serial: self.serial,
            slot,
        });
        self.peak = self.peak.max(self.near.len() + self.far.len());
    }

    pub(crate) fn next_at(&self) -> Option<Moment> {
        // The earliest entry is the greatest, and `Some` is greater than `None`.
        let first = self.near.peek().max(self.far.peek());
        first.map(|entry| entry.at)
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        let entry = if self.near.peek() > self.far.peek() {
            self.near.pop()?
        } else {
            self.far.pop()?
        };
        self.now = entry.at;
        self.free.push(entry.slot);
        self.slab[entry.slot as usize].take()
    }

    /// The largest number of events that were queued at once.
    pub(crate) fn peak(&self) -> usize {
        self.peak
    }
}

impl Ord for Entry {
    /// Reversed, because `BinaryHeap` is a max-heap.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.serial).cmp(&(self.at, self.serial))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Wakes {
    pub(crate) fn new() -> Self {
        Self {
            tree: vec![NEVER; 2],
        }
    }

    /// Sets a member's wake-up, or cancels it with `None`.
    pub(crate) fn set(&mut self, member: usize, at: Option<Moment>) {
        while member >= self.tree.len() / 2 {
            self.grow();
        }
        let mut node = self.tree.len() / 2 + member;
        let mut first = at.unwrap_or(NEVER);
        while self.tree[node] != first {
            self.tree[node] = first;
            if node == 1 {
                break;
            }
            first = first.min(self.tree[node ^ 1]);
            node /= 2;
        }
    }

    /// The time of the earliest wake-up.
    pub(crate) fn next_at(&self) -> Option<Moment> {
        Some(self.tree[1]).filter(|at| *at != NEVER)
    }

    /// The member with the earliest wake-up. The lowest index wins a tie.
    pub(crate) fn first(&self) -> Option<usize> {
        let at = self.next_at()?;
        let mut node = 1;
        while node < self.tree.len() / 2 {
            node *= 2;
            if self.tree[node] != at {
                node += 1;
            }
        }
        Some(node - self.tree.len() / 2)
    }

    fn grow(&mut self) {
        let leaves = self.tree.split_off(self.tree.len() / 2);
        let size = leaves.len() * 2;
        self.tree = vec![NEVER; size];
        self.tree.extend(leaves);
        self.tree.resize(size * 2, NEVER);
        for node in (1..size).rev() {
            self.tree[node] = self.tree[2 * node].min(self.tree[2 * node + 1]);
        }
    }
}
