//! Batches the agents' proof checks for the other aggregators. An agent is linked to only one.

use std::time::Duration;

use swimlet_protocol::{Bounded, Frame, MemberKey, Moment, Proof, REPORTS_MAX};

/// How long a result waits for others to share its datagram.
const BATCH: Duration = Duration::from_millis(250);

/// The queued results, with their arrival times. [`Self::take`] follows each [`Self::push`], so
/// they never exceed one frame.
#[derive(Clone, Debug, Default)]
pub(super) struct ProofRelay(Vec<(Moment, MemberKey, Proof)>);

impl ProofRelay {
    pub(super) fn push(&mut self, now: Moment, agent: MemberKey, proof: Proof) {
        self.0.push((now, agent, proof));
    }

    pub(super) fn due(&self) -> Option<Moment> {
        self.0.first().map(|(arrived, ..)| *arrived + BATCH)
    }

    /// Returns the frame if it is full or due. The wait is added to each result's ages.
    pub(super) fn take(&mut self, now: Moment) -> Option<Frame> {
        if self.0.len() < REPORTS_MAX && self.due()? > now {
            return None;
        }
        let mut proofs = self.0.drain(..).map(|(arrived, agent, proof)| {
            let waited = u32::try_from(now.since(arrived).as_millis()).unwrap_or(u32::MAX);
            let older = |age: u32| age.saturating_add(waited);
            let passed_ms = proof.passed_ms.map(older);
            let failing_ms = proof.failing_ms.map(older);
            (
                agent,
                Proof {
                    passed_ms,
                    failing_ms,
                },
            )
        });
        Some(Frame::Proofs(Bounded::fill(&mut proofs)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relaying_adds_the_queue_time_to_a_results_age() {
        let proof = |ms| Proof {
            passed_ms: Some(ms),
            failing_ms: None,
        };
        let mut relay = ProofRelay::default();
        relay.push(Moment::ORIGIN, MemberKey(1), proof(1_000));
        assert_eq!(relay.take(Moment::ORIGIN), None);
        let Some(Frame::Proofs(proofs)) = relay.take(Moment::ORIGIN + BATCH) else {
            panic!("the batch is due");
        };
        assert_eq!(proofs.into_vec(), [(MemberKey(1), proof(1_250))]);
    }

    #[test]
    fn a_full_batch_is_sent_at_once_and_fits_a_datagram() {
        let age = Some(u32::MAX);
        let mut relay = ProofRelay::default();
        for _ in 0..REPORTS_MAX {
            relay.push(
                Moment::ORIGIN,
                MemberKey(u64::MAX),
                Proof {
                    passed_ms: age,
                    failing_ms: age,
                },
            );
        }
        let frame = relay.take(Moment::ORIGIN).unwrap();
        assert!(swimlet_protocol::encode_frame(&frame).is_ok());
        assert_eq!(relay.due(), None);
    }
}
