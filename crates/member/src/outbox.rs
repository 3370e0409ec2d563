//! What a member tells its owner, through a channel that may be full.

use swimlet_roles::member::Event;
use swimlet_telemetry::catalogue;
use tokio::sync::mpsc;

/// Events waiting for their reader. Frames come at hundreds a second, and with Leases off, proofs at up
/// to 2,000: one from each node in 10 s.
const EVENTS_MAX: usize = 4_096;
/// The last places are not for accusations: when a third of the cluster fails at once they
/// come by the thousand, each is said again a second later, and an answer, which saves a
/// node, may be said only once.
const RESERVED: usize = EVENTS_MAX / 4;

/// The member's end of the channel.
pub(super) struct Outbox {
    events: mpsc::Sender<Event>,
    /// Whether something was lost that nobody says again, since the owner was last told of
    /// all members.
    lost: bool,
}

impl Outbox {
    /// An outbox, and its owner's end.
    pub(super) fn new() -> (Self, mpsc::Receiver<Event>) {
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        let lost = false;
        (Self { events, lost }, receiver)
    }

    /// Tells the owner. What finds no room is counted, and made up for.
    pub(super) fn tell(&mut self, event: Event) {
        // Agents repeat their proofs, which must neither take an answer's place nor make the judge
        // start over.
        let is_proof = matches!(event, Event::Proof { .. } | Event::ProofsRelayed(_));
        let repeated = event.is_repeated() || is_proof;
        let room = !repeated || self.events.capacity() > RESERVED;
        if !room || self.events.try_send(event).is_err() {
            self.lost |= !repeated;
            metrics::counter!(catalogue::QUEUE_DROPS, "queue" => "member_events").increment(1);
        }
    }

    /// Makes up for lost events, once their reader has caught up.
    pub(super) fn make_up(&mut self, census: impl FnOnce() -> Event) {
        if self.lost && self.events.capacity() > EVENTS_MAX / 2 {
            self.lost = self.events.try_send(census()).is_err();
        }
    }
}

#[cfg(test)]
mod tests {
    use swimlet_mesh::Event as MeshEvent;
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

    /// Guards the accused: whatever number of accusations waits, an answer gets through, and
    /// the judge, which loses nothing but what is said again, is not told to begin anew.
    #[test]
    fn accusations_leave_room_for_answers() {
        let (mut outbox, mut events) = Outbox::new();
        for _ in 0..2 * EVENTS_MAX {
            outbox.tell(accusation());
        }
        outbox.tell(Event::Heard(MemberKey(2)));
        assert_eq!(events.len(), EVENTS_MAX - RESERVED + 1);
        while let Ok(event) = events.try_recv() {
            outbox.make_up(|| unreachable!("nothing was lost for good: {event:?}"));
        }
    }

    /// Guards the largest cluster: a second of proofs fits, and more of them cost only proofs.
    #[test]
    fn proofs_of_2000_nodes_fit_and_leave_room_for_answers() {
        let (mut outbox, mut events) = Outbox::new();
        let (by, proof) = (MemberKey(1), Proof::default());
        for (burst, queued) in [(2_000, 2_000), (20_000, EVENTS_MAX - RESERVED)] {
            (0..burst).for_each(|_| outbox.tell(Event::Proof { by, proof }));
            assert_eq!(events.len(), queued);
        }
        while events.try_recv().is_ok() {
            outbox.make_up(|| unreachable!("nothing was lost for good"));
        }
    }

    /// Guards the judge's picture: what was lost for good is made up for, once.
    #[test]
    fn lost_events_are_made_up_for_once_there_is_room() {
        let (mut outbox, mut events) = Outbox::new();
        for _ in 0..=EVENTS_MAX {
            outbox.tell(Event::Heard(MemberKey(2)));
        }
        outbox.make_up(|| unreachable!("the reader has not caught up"));
        while events.len() >= EVENTS_MAX / 2 {
            events.try_recv().unwrap();
        }
        outbox.make_up(|| Event::Members(Vec::new()));
        outbox.make_up(|| unreachable!("it is told once"));
        let last = std::iter::from_fn(|| events.try_recv().ok()).last();
        assert_eq!(last, Some(Event::Members(Vec::new())));
    }
}
