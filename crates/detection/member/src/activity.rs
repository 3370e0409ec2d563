//! A feed of what members observe and decide. The demo narrates it and the benchmarks count it.

use swimlet_judge::Decision;
use swimlet_mesh::Event as MeshEvent;
use swimlet_protocol::MemberKey;
use tokio::sync::mpsc;

/// One item of the feed.
#[derive(Clone, Debug)]
pub struct Notification {
    /// The member that reports it.
    pub by: MemberKey,
    /// What the member observed or did.
    pub what: Activity,
}

/// Something that a member observed or did.
#[derive(Clone, Debug)]
pub enum Activity {
    /// The mesh emitted an event.
    Mesh(MeshEvent),
    /// An aggregator started a verification round.
    Round {
        /// The members to verify.
        subjects: Vec<MemberKey>,
        /// How many verifiers it asked.
        verifiers: usize,
    },
    /// An aggregator's judge made a decision.
    Decided(Box<Decision>),
    /// An aggregator won (`true`) or lost the election.
    Leads(bool),
}

/// The receiver of the feed; by default there is none. A slow receiver loses items and never blocks
/// the member.
#[derive(Clone, Debug, Default)]
pub struct Subscriber(Option<mpsc::Sender<Notification>>);

impl Subscriber {
    /// Sends the feed to `to`.
    #[must_use]
    pub const fn new(to: mpsc::Sender<Notification>) -> Self {
        Self(Some(to))
    }

    /// Sends one item. `what` is called only if there is a receiver.
    pub fn notify(&self, by: MemberKey, what: impl FnOnce() -> Activity) {
        if let Some(to) = &self.0 {
            drop(to.try_send(Notification { by, what: what() }));
        }
    }
}
