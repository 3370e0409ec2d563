//! The bounded queue of a member's events, and the resync after an overflow.

use swimlet_mesh::Event as MeshEvent;
use swimlet_protocol::MemberState;
use swimlet_roles::member::Event;
use swimlet_telemetry::catalogue;
use tokio::sync::mpsc;

/// Frames arrive at hundreds a second. With Leases off, proofs add up to 2,000 a second: one from
/// each node in 10 s.
const EVENTS_MAX: usize = 4_096;
/// Capacity that accusations and proofs cannot use. In a mass failure, accusations come by the
/// thousand and are repeated. A response that clears a node may come only once.
const RESERVED: usize = EVENTS_MAX / 4;

/// The sending end of the queue.
pub(super) struct Outbox {
    events: mpsc::Sender<Event>,
    /// Whether an event that is not repeated was dropped since the last snapshot of all members.
    needs_resync: bool,
}

impl Outbox {
    /// Returns an outbox and its receiving end.
    pub(super) fn new() -> (Self, mpsc::Receiver<Event>) {
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        let needs_resync = false;
        (
            Self {
                events,
                needs_resync,
            },
            receiver,
        )
    }

    /// Queues an event, or drops and counts it if the queue is full.
    pub(super) fn emit(&mut self, event: Event) {
        // Agents repeat their proofs. A proof must neither displace a response nor cause a resync,
        // which resets the judge's evidence.
        let is_proof = matches!(event, Event::Proof { .. } | Event::ProofsRelayed(_));
        // The judge ignores the mesh's own suspicions.
        let is_suspicion = matches!(
            event,
            Event::Mesh(
                MeshEvent::Missed { .. }
                    | MeshEvent::StateChanged {
                        to: MemberState::Suspect,
                        ..
                    }
            )
        );
        let repeated = event.is_repeated() || is_proof || is_suspicion;
        let has_capacity = !repeated || self.events.capacity() > RESERVED;
        if !has_capacity || self.events.try_send(event).is_err() {
            self.needs_resync |= !repeated;
            metrics::counter!(catalogue::QUEUE_DROPS, "queue" => "member_events").increment(1);
        }
    }

    /// Records that an input was lost before it could become an event.
    pub(super) const fn request_resync(&mut self) {
        self.needs_resync = true;
    }

    /// After a drop, queues a snapshot of all members once the queue is less than half full.
    pub(super) fn resync(&mut self, snapshot: impl FnOnce() -> Event) {
        if self.needs_resync && self.events.capacity() > EVENTS_MAX / 2 {
            self.needs_resync = self.events.try_send(snapshot()).is_err();
        }
    }
}

#[cfg(test)]
mod tests {

    use swimlet_protocol::frame::{Claim, Finding, Proof};
    use swimlet_protocol::{Generation, MemberKey};

    use super::*;

    fn accusation() -> Event {
        Event::Mesh(MeshEvent::Claim(Claim {
            accuser: MemberKey(1),
            subject: MemberKey(2),
            generation: Generation(1),
            finding: Finding::Missed {
                silent_ms: 500,
                indirect: false,
            },
            age_ms: 0,
            health: 0,
        }))
    }

    /// A response gets through however many accusations are queued, and dropped accusations cause
    /// no resync.
    #[test]
    fn accusations_cannot_use_the_reserved_capacity() {
        let (mut outbox, mut events) = Outbox::new();
        for _ in 0..2 * EVENTS_MAX {
            outbox.emit(accusation());
        }
        outbox.emit(Event::Heard(MemberKey(2)));
        assert_eq!(events.len(), EVENTS_MAX - RESERVED + 1);
        while let Ok(event) = events.try_recv() {
            outbox.resync(|| unreachable!("only repeated events were dropped: {event:?}"));
        }
    }

    /// One second of the largest cluster's proofs fits, and an overflow drops only proofs.
    #[test]
    fn proofs_of_2000_nodes_fit_and_cannot_use_the_reserved_capacity() {
        let (mut outbox, mut events) = Outbox::new();
        let (by, proof) = (MemberKey(1), Proof::default());
        for (burst, queued) in [(2_000, 2_000), (20_000, EVENTS_MAX - RESERVED)] {
            (0..burst).for_each(|_| outbox.emit(Event::Proof { by, proof }));
            assert_eq!(events.len(), queued);
        }
        while events.try_recv().is_ok() {
            outbox.resync(|| unreachable!("only repeated events were dropped"));
        }
    }

    #[test]
    fn one_resync_follows_dropped_events_once_the_reader_catches_up() {
        let (mut outbox, mut events) = Outbox::new();
        for _ in 0..=EVENTS_MAX {
            outbox.emit(Event::Heard(MemberKey(2)));
        }
        outbox.resync(|| unreachable!("the reader has not caught up"));
        while events.len() >= EVENTS_MAX / 2 {
            events.try_recv().unwrap();
        }
        outbox.resync(|| Event::Members(Vec::new()));
        outbox.resync(|| unreachable!("one resync suffices"));
        let last = std::iter::from_fn(|| events.try_recv().ok()).last();
        assert_eq!(last, Some(Event::Members(Vec::new())));
    }
}
