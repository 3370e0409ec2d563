//! The queue of inputs for a process that is frozen or busy.

use std::collections::VecDeque;

use crate::event::ProcessEvent;
use crate::packet::Packet;
use crate::record::MemberId;

/// The packets that a socket buffers: the kernel's default of 212,992 bytes, at 832 bytes for a
/// small datagram (`SKB_TRUESIZE`).
const PACKETS_MAX: usize = 256;
/// The transport's event queue, into which a process that is short of CPU still empties its socket.
const QUEUED_MAX: usize = 7_168;

/// An input of a process.
pub(super) enum Arrival {
    Packet(MemberId, Packet),
    Event(ProcessEvent),
}

#[derive(Default)]
pub(super) struct Inbox {
    arrivals: VecDeque<Arrival>,
    packets: usize,
    /// While timers are due, the number of arrivals that are still read before they fire.
    before_timers: Option<usize>,
}

impl Inbox {
    pub(super) fn is_empty(&self) -> bool {
        self.arrivals.is_empty()
    }

    pub(super) fn packets(&self) -> usize {
        self.packets
    }

    /// Returns `false` if the arrival is a packet and its buffer is full.
    pub(super) fn push(&mut self, arrival: Arrival, reads_socket: bool) -> bool {
        if matches!(arrival, Arrival::Packet(..)) {
            let capacity = if reads_socket {
                QUEUED_MAX
            } else {
                PACKETS_MAX
            };
            if self.packets >= capacity {
                return false;
            }
            self.packets += 1;
        }
        self.arrivals.push_back(arrival);
        true
    }

    pub(super) fn pop(&mut self) -> Option<Arrival> {
        let arrival = self.arrivals.pop_front()?;
        self.packets -= usize::from(matches!(arrival, Arrival::Packet(..)));
        self.before_timers = self.before_timers.map(|count| count.saturating_sub(1));
        Some(arrival)
    }

    /// Whether timers fire although more is waiting. Only what was waiting when they became due is
    /// read first, so that a flood cannot starve them.
    pub(super) fn yields_to_timers(&mut self, timers_due: bool) -> bool {
        let waiting = self.arrivals.len();
        self.before_timers = timers_due.then(|| self.before_timers.unwrap_or(waiting));
        self.before_timers == Some(0) && waiting > 0
    }

    pub(super) fn timers_fired(&mut self) {
        self.before_timers = None;
    }
}
