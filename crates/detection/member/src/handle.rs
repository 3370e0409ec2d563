//! The handle through which other tasks send inputs and queries to a member.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use swimlet_mesh::Stats;
use swimlet_process::Clock;
use swimlet_protocol::{Delay, MemberKey, MemberRecord, Role};
use swimlet_roles::MemberInput;
use tokio::sync::{mpsc, oneshot, watch};

use swimlet_api::v1::Member;

/// The maximum number of inputs in one command. A burst of thousands then takes few queue slots,
/// and one batch occupies the driver for a few milliseconds at most.
const BATCH_MAX: usize = 256;

/// A handle to a running driver; cheap to clone.
#[derive(Clone)]
pub struct Handle {
    pub(super) me: MemberKey,
    pub(super) clock: Clock,
    pub(super) commands: mpsc::Sender<Command>,
    pub(super) delay: watch::Receiver<Delay>,
}

/// An input or a query for the driver.
pub(super) enum Command {
    Feed(MemberInput),
    FeedBatch(Vec<MemberInput>),
    KnowsOthers(oneshot::Sender<bool>),
    Paths(oneshot::Sender<BTreeSet<SocketAddr>>),
    Stats(oneshot::Sender<Stats>),
    View(oneshot::Sender<Vec<Member>>),
    Alive(Role, oneshot::Sender<Vec<Arc<MemberRecord>>>),
    Peers(oneshot::Sender<Vec<SocketAddr>>),
    Leave(oneshot::Sender<()>),
}

impl Handle {
    /// Returns this member's key.
    pub const fn key(&self) -> MemberKey {
        self.me
    }

    /// Returns the clock of this member's timestamps.
    pub const fn clock(&self) -> Clock {
        self.clock
    }

    /// Returns how late the member's timers have fired, without waiting for the driver.
    pub fn delay(&self) -> Delay {
        *self.delay.borrow()
    }

    /// Sends one input to the member.
    pub async fn feed(&self, input: MemberInput) {
        // If the driver has stopped, its owner is stopping too.
        drop(self.commands.send(Command::Feed(input)).await);
    }

    /// Waits for space in the driver's queue, and sends one batch from the front of `inputs`.
    /// Cancel-safe: a cancelled call removes nothing.
    pub async fn feed_first(&self, inputs: &mut VecDeque<MemberInput>) {
        match self.commands.reserve().await {
            Ok(permit) => {
                let count = inputs.len().min(BATCH_MAX);
                permit.send(Command::FeedBatch(inputs.drain(..count).collect()));
            }
            // If the driver has stopped, its owner is stopping too.
            Err(_) => inputs.clear(),
        }
    }

    /// Returns the kubelet ports that this member has reached within the baseline window.
    pub async fn paths(&self) -> BTreeSet<SocketAddr> {
        self.request(Command::Paths).await.unwrap_or_default()
    }

    /// Returns the mesh's counters; `None` if the driver has stopped.
    pub async fn stats(&self) -> Option<Stats> {
        self.request(Command::Stats).await
    }

    /// Whether any other member is known.
    pub async fn knows_others(&self) -> bool {
        self.request(Command::KnowsOthers).await.unwrap_or_default()
    }

    /// Returns every known member as `/v1` reports it.
    pub async fn view(&self) -> Vec<Member> {
        self.request(Command::View).await.unwrap_or_default()
    }

    /// Returns the records of the other members that have this role and are alive.
    pub async fn alive(&self, role: Role) -> Vec<Arc<MemberRecord>> {
        let command = |reply| Command::Alive(role, reply);
        self.request(command).await.unwrap_or_default()
    }

    /// Returns addresses of live members, to be saved for the next start.
    pub async fn peers(&self) -> Vec<SocketAddr> {
        self.request(Command::Peers).await.unwrap_or_default()
    }

    /// Leaves the mesh gracefully. Returns once the transport has the leave messages.
    pub async fn leave(&self) {
        self.request(Command::Leave).await;
    }

    async fn request<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.commands.send(command(reply)).await.ok()?;
        response.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A slow driver must neither block the judge nor lose its inputs.
    #[tokio::test]
    async fn inputs_stay_queued_for_a_slow_driver_and_arrive_in_order() {
        let (commands, mut received) = mpsc::channel(1);
        let handle = Handle {
            me: MemberKey(1),
            clock: Clock::start(),
            commands,
            delay: watch::Sender::default().subscribe(),
        };
        let input = |index: u64| MemberInput::Observers {
            subject: MemberKey(index),
        };
        let count = BATCH_MAX as u64 * 2 + 1;
        let mut inputs: VecDeque<_> = (0..count).map(input).collect();
        handle.feed_first(&mut inputs).await;
        assert_eq!(inputs.len(), BATCH_MAX + 1);
        let full = tokio::time::timeout(Duration::ZERO, handle.feed_first(&mut inputs));
        full.await.expect_err("the command queue is full");
        assert_eq!(inputs.len(), BATCH_MAX + 1, "cancellation loses no input");
        let mut fed = Vec::new();
        while fed.len() < usize::try_from(count).unwrap() {
            if let Some(Command::FeedBatch(batch)) = received.recv().await {
                fed.extend(batch);
            }
            if !inputs.is_empty() {
                handle.feed_first(&mut inputs).await;
            }
        }
        let subjects = fed.into_iter().map(|input| match input {
            MemberInput::Observers { subject } => subject.0,
            other => panic!("{other:?}"),
        });
        assert!(subjects.eq(0..count));
        drop(received);
        inputs.push_back(input(0));
        handle.feed_first(&mut inputs).await;
        assert!(inputs.is_empty(), "a stopped driver discards them");
    }
}
