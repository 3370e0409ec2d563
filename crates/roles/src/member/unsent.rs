//! Frames that wait for a link to be established.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swimlet_protocol::{Delay, Frame, MemberKey, Moment};

/// The maximum number of peers with a frame waiting for a link; it equals the dial queue of an
/// aggregator's transport. Only the newest frame per peer is kept, because older verification
/// requests are obsolete.
pub const UNSENT_MAX: usize = 4_096;
/// The maximum time that a frame waits for a link; after that its round is over.
pub const UNSENT_AGE_MAX: Duration = Duration::from_secs(2);

/// The number of dials that begin together. Their handshakes take 7 ms of CPU time.
const DIALS_AT_ONCE: usize = 8;
/// The pause after those, while the process runs on time. A quorum check is linked within 0.1 s.
const DIAL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(super) struct Unsent {
    frames: BTreeMap<MemberKey, (Moment, Frame)>,
    /// The peers with a frame that have not been dialled yet, oldest first.
    undialled: VecDeque<MemberKey>,
    /// When the next [`DIALS_AT_ONCE`] are allowed, and how many are left until then.
    next_dials: Moment,
    dials_left: usize,
    dropped: u64,
}

impl Unsent {
    /// Queues a frame in place of an older one.
    pub(super) fn queue(&mut self, now: Moment, to: MemberKey, frame: Frame) {
        let waiting = self.frames.get(&to).map(|(_, waiting)| waiting);
        if is_quorum_check(&frame) && waiting.is_some_and(|waiting| !is_quorum_check(waiting)) {
            // The reply to the waiting frame also shows that the peer is alive.
            return;
        }
        if waiting.is_none() && self.frames.len() >= UNSENT_MAX {
            self.dropped += 1;
            return;
        }
        self.frames.insert(to, (now, frame));
        if !self.undialled.contains(&to) {
            self.undialled.push_back(to);
        }
    }

    /// Returns when [`Self::take_dials`] is next due.
    pub(super) fn dials_due(&self) -> Option<Moment> {
        (!self.undialled.is_empty()).then_some(self.next_dials)
    }

    /// Returns the peers to dial now. Hundreds of handshakes at once would stall a process that is short of
    /// CPU, and then time out together.
    pub(super) fn take_dials(&mut self, now: Moment, delay: Delay) -> Vec<MemberKey> {
        if now >= self.next_dials {
            self.next_dials = now + DIAL_INTERVAL + delay.pause();
            self.dials_left = DIALS_AT_ONCE;
        }
        let mut peers = Vec::new();
        while peers.len() < self.dials_left
            && let Some(peer) = self.undialled.pop_front()
        {
            match self.frames.get(&peer) {
                Some((since, _)) if now.since(*since) <= UNSENT_AGE_MAX => peers.push(peer),
                Some(_) => {
                    self.discard(peer);
                    self.dropped += 1;
                }
                None => {}
            }
        }
        self.dials_left -= peers.len();
        peers
    }

    /// Removes the peer's frame, and returns it unless it is too old to send.
    pub(super) fn take(&mut self, now: Moment, peer: MemberKey) -> Option<Frame> {
        let (since, frame) = self.frames.remove(&peer)?;
        (now.since(since) <= UNSENT_AGE_MAX).then_some(frame)
    }

    pub(super) fn discard(&mut self, peer: MemberKey) {
        self.frames.remove(&peer);
    }

    pub(super) const fn dropped(&self) -> u64 {
        self.dropped
    }
}

/// Whether a frame is an empty verification request, which only asks for a reply.
fn is_quorum_check(frame: &Frame) -> bool {
    matches!(frame, Frame::Verify(request) if request.subjects.is_empty())
}
