//! The bounded queue of a member's events, and the resync after an overflow.

use swimlet_mesh::Event as MeshEvent;
use swimlet_process::catalogue;
use swimlet_protocol::MemberState;
use swimlet_roles::MemberEvent;
use swimlet_transport::{DroppedSignsOfLife, Priority};
use tokio::sync::mpsc;

/// Frames arrive at hundreds a second. With Leases off, proofs add up to 2,000 a second: one from
/// each node in 10 s.
const EVENTS_MAX: usize = 4_096;

/// The sending end of the queue.
pub(super) struct Outbox {
    events: mpsc::Sender<MemberEvent>,
    dropped_signs_of_life: DroppedSignsOfLife,
    /// Whether a change of the membership was dropped since the last snapshot of all members.
    needs_resync: bool,
}

impl Outbox {
    /// Returns an outbox and its receiving end.
    pub(super) fn new(
        dropped_signs_of_life: DroppedSignsOfLife,
    ) -> (Self, mpsc::Receiver<MemberEvent>) {
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        let outbox = Self {
            events,
            dropped_signs_of_life,
            needs_resync: false,
        };
        (outbox, receiver)
    }

    /// Queues an event, or drops and counts it if the queue is full.
    pub(super) fn emit(&mut self, event: MemberEvent) {
        let priority = priority_of(&event);
        if self.events.capacity() > priority.reserved(EVENTS_MAX)
            && let Ok(permit) = self.events.try_reserve()
        {
            permit.send(event);
            return;
        }
        self.dropped_signs_of_life.record(event.vouches_for());
        self.needs_resync |= priority == Priority::StateChange;
        metrics::counter!(catalogue::QUEUE_DROPS, "queue" => "member_events").increment(1);
    }

    /// After a drop, queues a snapshot of all members once the queue is less than half full.
    pub(super) fn resync(&mut self, snapshot: impl FnOnce() -> MemberEvent) {
        if self.needs_resync && self.events.capacity() > EVENTS_MAX / 2 {
            self.needs_resync = self.events.try_send(snapshot()).is_err();
        }
    }
}

fn priority_of(event: &MemberEvent) -> Priority {
    match event {
        _ if event.is_repeated() => Priority::Evidence,
        // A proof shows life, but the next one follows within 10 s.
        MemberEvent::Proof { .. }
        | MemberEvent::ProofsRelayed(_)
        | MemberEvent::View { .. }
        | MemberEvent::Mesh(
            MeshEvent::Missed { .. }
            | MeshEvent::StateChanged {
                to: MemberState::Suspect,
                ..
            },
        ) => Priority::Evidence,
        MemberEvent::Heard(_)
        | MemberEvent::Verified { .. }
        | MemberEvent::Mesh(MeshEvent::Claim(_) | MeshEvent::Report(_)) => Priority::SignOfLife,
        _ => Priority::StateChange,
    }
}

#[cfg(test)]
mod tests {
    use swimlet_protocol::{AgentAnswer, Answer, Claim, Finding, PortAnswer, Proof, Verified};
    use swimlet_protocol::{Bounded, Generation, MemberKey};

    use super::*;

    const RESERVED: usize = EVENTS_MAX / 4;

    fn accusation() -> MemberEvent {
        MemberEvent::Mesh(MeshEvent::Claim(Claim {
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
        let (mut outbox, mut events) = Outbox::new(DroppedSignsOfLife::default());
        for _ in 0..2 * EVENTS_MAX {
            outbox.emit(accusation());
        }
        outbox.emit(MemberEvent::Heard(MemberKey(2)));
        assert_eq!(events.len(), EVENTS_MAX - RESERVED + 1);
        while let Ok(event) = events.try_recv() {
            outbox.resync(|| unreachable!("only repeated events were dropped: {event:?}"));
        }
    }

    /// One second of the largest cluster's proofs fits, and an overflow drops only proofs.
    #[test]
    fn proofs_of_2000_nodes_fit_and_cannot_use_the_reserved_capacity() {
        let (mut outbox, mut events) = Outbox::new(DroppedSignsOfLife::default());
        let (by, proof) = (MemberKey(1), Proof::default());
        for (burst, queued) in [(2_000, 2_000), (20_000, EVENTS_MAX - RESERVED)] {
            (0..burst).for_each(|_| outbox.emit(MemberEvent::Proof { by, proof }));
            assert_eq!(events.len(), queued);
        }
        while events.try_recv().is_ok() {
            outbox.resync(|| unreachable!("only repeated events were dropped"));
        }
    }

    #[test]
    fn a_dropped_response_concerns_only_the_members_that_it_shows_alive() {
        let dropped = DroppedSignsOfLife::default();
        let (mut outbox, mut events) = Outbox::new(dropped.clone());
        for _ in 0..EVENTS_MAX {
            outbox.emit(MemberEvent::Heard(MemberKey(9)));
        }
        let answer = |(subject, agent, agent_reached_ms, port)| Answer {
            index: 0,
            subject: MemberKey(subject),
            agent,
            agent_reached_ms,
            port,
            port_baseline: true,
        };
        let found = [
            (3, AgentAnswer::Silent, Some(20_000), PortAnswer::Silent),
            (4, AgentAnswer::Answers, Some(0), PortAnswer::Silent),
            (5, AgentAnswer::Silent, None, PortAnswer::Refuses),
            (6, AgentAnswer::Untried, None, PortAnswer::Untried),
            (8, AgentAnswer::Silent, Some(900), PortAnswer::Silent),
        ];
        let answers = Verified {
            round: 1,
            health: 0,
            answers: Bounded::fill(&mut found.into_iter().map(answer)),
        };
        let by = MemberKey(1);
        outbox.emit(MemberEvent::Verified { by, answers });
        outbox.emit(accusation());
        outbox.emit(MemberEvent::Mesh(MeshEvent::Left { key: MemberKey(7) }));
        assert_eq!(dropped.take(), Some([1, 4, 5, 8, 9].map(MemberKey).into()));
        while events.try_recv().is_ok() {
            outbox.resync(|| unreachable!("no change of the membership was dropped"));
        }
    }

    #[test]
    fn one_resync_follows_dropped_events_once_the_reader_catches_up() {
        let (mut outbox, mut events) = Outbox::new(DroppedSignsOfLife::default());
        for _ in 0..=EVENTS_MAX {
            outbox.emit(MemberEvent::Mesh(MeshEvent::Left { key: MemberKey(2) }));
        }
        outbox.resync(|| unreachable!("the reader has not caught up"));
        while events.len() >= EVENTS_MAX / 2 {
            events.try_recv().unwrap();
        }
        outbox.resync(|| MemberEvent::Members(Vec::new()));
        outbox.resync(|| unreachable!("one resync suffices"));
        let last = std::iter::from_fn(|| events.try_recv().ok()).last();
        assert_eq!(last, Some(MemberEvent::Members(Vec::new())));
    }
}
