//! The condition writer, which marks Nodes `Ready=Unknown` according to KEP-6371.
//!
//! The newest decision per Node wins. The writer never replays a request or acts on an old
//! decision. It returns a decision that could not start within a few seconds, or could not be
//! written, and the judge decides again with current evidence. That includes decisions that were
//! queued while the server asked for a back-off.
//!
//! A decision carries the policy under which it was made, and that policy's mode applies to it. Just
//! before the patch, the policy is resolved again from the live Node's labels. If it differs, the
//! decision is returned. The patch's resourceVersion precondition covers a later change of labels.
//!
//! The rules are in [`swimlet_kube_logic`]. This module makes their calls.

mod attempt;
mod failures;
mod queue;

use std::sync::Arc;

use swimlet_judge::{Decision, Input, WriteOutcome};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use self::attempt::attempt;
pub(crate) use self::queue::Queue;
use crate::connection::fault::Fault;
use crate::tasks::clock::sleep_until;
use crate::tasks::context::Context;
use crate::watches::regime::RegimeReport;
use crate::writes::context::MarkContext;
pub(crate) use swimlet_kube_logic::WriterStats;
use swimlet_kube_logic::{Deadlines, Ended, LOOK_EVERY};

/// The writer's task.
struct Writer {
    context: Arc<Context>,
    marking: Arc<MarkContext>,
    regime: watch::Receiver<Arc<RegimeReport>>,
    queue: Arc<Queue>,
    attempts: JoinSet<(Decision, Result<WriteOutcome, Fault>)>,
}

/// Returns the queue of decisions, and the task that writes them. Dropping the task abandons its
/// attempts; a patch that was already sent is guarded by its resourceVersion.
pub(crate) fn task(
    context: &Arc<Context>,
    marking: &Arc<MarkContext>,
    regime: watch::Receiver<Arc<RegimeReport>>,
    stats: &Arc<WriterStats>,
    deadlines: Deadlines,
) -> (Arc<Queue>, impl Future<Output = ()> + use<>) {
    let queue = Arc::new(Queue::new(stats, context.seed(2), deadlines));
    let writer = Writer {
        context: Arc::clone(context),
        marking: Arc::clone(marking),
        regime,
        queue: Arc::clone(&queue),
        attempts: JoinSet::new(),
    };
    (queue, writer.run())
}

impl Writer {
    async fn run(mut self) {
        let queue = Arc::clone(&self.queue);
        let mut authority = self.context.authority.clone();
        let mut ticker = tokio::time::interval(LOOK_EVERY);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let backoff_end = self.begin().await;
            tokio::select! {
                () = queue.changed() => {}
                () = authority.changed() => {}
                Some(joined) = self.attempts.join_next() => match joined {
                    Ok((decision, result)) => self.finish(decision, result).await,
                    // Attempts are never aborted, so this one panicked. Returning ends the process.
                    Err(error) => {
                        tracing::error!("the task that updates a Node condition failed: {error}");
                        return;
                    }
                },
                () = sleep_until(backoff_end) => {}
                _ = ticker.tick() => {}
            }
        }
    }

    /// Starts the attempts that are due and returns dropped decisions to the judge. Returns the end
    /// of the back-off, if any.
    async fn begin(&mut self) -> Option<Instant> {
        let clock = self.queue.clock();
        let (due, backoff_end, backlog) = {
            let mut schedule = self.queue.schedule();
            // Read under the lock, so that it is no older than any queued decision.
            let may_act = self.context.authority.may_act();
            let due = schedule.due(clock.now(), may_act);
            (due, schedule.rests_until(), schedule.len())
        };
        for begun in due.begin {
            let (marking, regime) = (Arc::clone(&self.marking), self.regime.borrow().regime);
            self.attempts.spawn(async move {
                let result = attempt(&marking, &begun, regime, clock).await;
                (begun.decision, result)
            });
        }
        self.context
            .backlog
            .send_if_modified(|before| std::mem::replace(before, backlog) != backlog);
        for (decision, outcome) in due.back {
            self.report(&decision, outcome).await;
        }
        backoff_end.map(|until| clock.instant(until))
    }

    async fn finish(&mut self, decision: Decision, result: Result<WriteOutcome, Fault>) {
        if let Err(fault) = &result {
            log_fault(&decision, fault);
        }
        self.queue.failures().record(&decision.node.name, &result);
        let now = self.queue.clock().now();
        let result = result.as_ref().copied();
        let ended = self.queue.schedule().ended(now, decision, result);
        match ended {
            Ended::Tell(decision, outcome) => self.report(&decision, outcome).await,
            Ended::Rests(until) => {
                tracing::warn!(
                    "backing off: no Node condition is updated for {:.1?}",
                    until.since(now)
                );
            }
        }
    }

    async fn report(&self, decision: &Decision, outcome: WriteOutcome) {
        let written = Input::Written {
            node: decision.node.clone(),
            decision_id: decision.decision_id,
            outcome,
        };
        // The channel closes only at shutdown.
        let _ = self.context.send(written).await;
    }
}

fn log_fault(decision: &Decision, fault: &Fault) {
    let node = &decision.node;
    if let Fault::Forbidden { message } = fault {
        tracing::error!(
            %node,
            "updating the Node condition is forbidden; grant the aggregator get on nodes and patch \
             on nodes/status, and check that no admission policy denies it: {message}",
        );
    } else {
        tracing::warn!(%node, "cannot mark the node Ready=Unknown: {fault}");
    }
}
