//! Frames that wait for a link to be established.

use std::collections::BTreeMap;
use std::time::Duration;

use swimlet_protocol::{Frame, MemberKey, Moment};

/// The maximum number of peers with a frame waiting for a link; it equals the dial queue of an
/// aggregator's transport. Only the newest frame per peer is kept, because older verification
/// requests are obsolete.
pub(crate) const UNSENT_MAX: usize = 4_096;
/// The maximum time that a frame waits for a link; after that its round is over.
pub(crate) const UNSENT_AGE_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Unsent {
    frames: BTreeMap<MemberKey, (Moment, Frame)>,
    dropped: u64,
}

impl Unsent {
    /// Queues a frame in place of an older one, and returns whether it did.
    pub(super) fn queue(&mut self, now: Moment, to: MemberKey, frame: Frame) -> bool {
        let waiting = self.frames.get(&to).map(|(_, waiting)| waiting);
        if is_quorum_check(&frame) && waiting.is_some_and(|waiting| !is_quorum_check(waiting)) {
            // The reply to the waiting frame also shows that the peer is alive.
            return false;
        }
        if waiting.is_none() && self.frames.len() >= UNSENT_MAX {
            self.dropped += 1;
            return false;
        }
        self.frames.insert(to, (now, frame));
        true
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
