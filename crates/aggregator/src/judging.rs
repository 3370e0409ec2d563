//! The task that drives the aggregator: evidence from the mesh and from the API server
//! in, questions and decisions out.

use std::collections::VecDeque;
use std::time::Duration;

use swimlet_cluster::EdgeHandle;
use swimlet_protocol::Moment;
use swimlet_roles::Aggregator;
use swimlet_roles::aggregator::{Config, Input, Output};
use swimlet_roles::member::{self, Event};
use swimlet_telemetry::{Clock, catalogue, clock};
use swimlet_verdict::{Decision, Input as News, NodeRef, WriteOutcome};
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::history::History;
use super::query::Question;
use super::sample::Sample;
use super::view;
use super::{explain, log, unreachable};
use swimlet_member::activity::{Activity, Subscriber};
use swimlet_member::handle::Handle;

/// What the driver needs after a pause to read the packets that the kernel has queued.
const CATCH_UP: Duration = Duration::from_millis(100);

/// How often the pod marker learns which Nodes without swimlet's Unknown have failed.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);

/// Orders that wait for the member's driver: four rounds of 16,384, which is what the
/// aggregator itself keeps at most. The judge asks again in the next round for what found
/// no room.
const ORDERS_MAX: usize = 65_536;

/// What the task is made of.
pub(crate) struct Parts {
    pub(crate) config: Config,
    pub(crate) member: Handle,
    pub(crate) member_events: mpsc::Receiver<Event>,
    pub(crate) edge: EdgeHandle,
    pub(crate) edge_events: mpsc::Receiver<News>,
    pub(crate) questions: mpsc::Receiver<Question>,
    pub(crate) subscriber: Subscriber,
}

/// The task itself.
pub(crate) struct Judging {
    aggregator: Aggregator,
    member: Handle,
    member_events: mpsc::Receiver<Event>,
    edge: EdgeHandle,
    edge_events: mpsc::Receiver<News>,
    questions: mpsc::Receiver<Question>,
    subscriber: Subscriber,
    clock: Clock,
    orders: Orders,
    history: History,
    next_confirmation: Moment,
}

/// Orders for the member that its driver had no room for yet. This task never waits for
/// the driver: a judge that waits comes late to its next look, and what is late is taken
/// for a pause of this process, after which all evidence starts anew.
#[derive(Default)]
struct Orders {
    waiting: VecDeque<member::Input>,
    dropped: u64,
}

/// What the task takes up next.
enum Next {
    Stop,
    /// Some orders were handed over.
    Ordered,
    Take(Input),
    Question(Question),
}

impl Judging {
    /// A task over these parts.
    pub(crate) fn new(parts: Parts) -> Self {
        let clock = parts.member.clock();
        Self {
            aggregator: Aggregator::new(clock.now(), parts.config),
            member: parts.member,
            member_events: parts.member_events,
            edge: parts.edge,
            edge_events: parts.edge_events,
            questions: parts.questions,
            subscriber: parts.subscriber,
            clock,
            orders: Orders::default(),
            history: History::default(),
            next_confirmation: clock.now(),
        }
    }

    /// Runs until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        // From taking something up to the end of what follows nothing is awaited.
        let mut began = clock::busy();
        loop {
            for node in self.edge.take_policy_changes() {
                self.copy_policy(&node);
            }
            self.act();
            self.confirm_unreachable();
            self.aggregator.worked(clock::busy().saturating_sub(began));
            let next = self.next(self.aggregator.next_wake(), &stop).await;
            self.catch_up().await;
            began = clock::busy();
            match next {
                Next::Stop => return,
                Next::Ordered => {}
                Next::Take(input) => {
                    self.tell(&input);
                    self.feed(input);
                }
                Next::Question(question) => self.answer(question),
            }
        }
    }

    async fn next(&mut self, wake: Moment, stop: &CancellationToken) -> Next {
        tokio::select! {
            biased;
            () = stop.cancelled() => Next::Stop,
            () = self.member.feed_first(&mut self.orders.waiting), if !self.orders.is_empty() => {
                Next::Ordered
            }
            next = heard(
                &mut self.edge_events,
                &mut self.member_events,
                &mut self.questions,
            ) => next,
            () = sleep_until(self.clock.instant(wake)) => Next::Take(Input::Wake),
        }
    }

    /// After a pause the aggregator hears of it before anything else: what ripened while
    /// this process did not run is no evidence, and answers may wait unread.
    async fn catch_up(&mut self) {
        if self.aggregator.is_late(self.clock.now()) {
            warn!(
                "the aggregator was stalled (CPU starvation or suspend); collecting evidence again"
            );
            self.feed(Input::Wake);
            sleep(CATCH_UP).await;
        }
    }

    fn confirm_unreachable(&mut self) {
        let now = self.clock.now();
        if now >= self.next_confirmation {
            self.next_confirmation = now + CONFIRM_EVERY;
            let judge = self.aggregator.judge();
            self.edge
                .confirm_unreachable(|node| unreachable::is_confirmed(judge, node));
            self.edge
                .confirm_pod_marks(|node| judge.confirms_pod_mark(node));
        }
    }

    fn feed(&mut self, input: Input) {
        let node = match &input {
            Input::Edge(News::Node(seen)) => Some(seen.node.clone()),
            _ => None,
        };
        self.aggregator.handle(self.clock.now(), input);
        if let Some(node) = node {
            self.copy_policy(&node);
        }
    }

    /// Gives the judge the policy that the Node store has resolved for a node.
    fn copy_policy(&mut self, node: &NodeRef) {
        let policy = self.edge.policy(node);
        if self.aggregator.judge().policy(node) != policy.as_ref() {
            // Decisions that are still queued were made under the old policy.
            self.act();
            self.aggregator.set_policy(self.clock.now(), node, policy);
        }
    }

    /// Answers a question. Who asked may be gone.
    fn answer(&self, question: Question) {
        let now = self.clock.now();
        match question {
            Question::Verdicts(reply) => {
                let _ = reply.send(view::verdicts(self.aggregator.judge(), &self.edge, now));
            }
            Question::Picture(reply) => {
                let _ = reply.send(view::picture(&self.aggregator, now));
            }
            Question::Live(changes, reply) => {
                let _ = reply.send(Sample::take(&self.aggregator, &self.history, changes));
            }
            Question::Node(name, reply) => {
                let judge = self.aggregator.judge();
                let _ = reply.send(explain::report(judge, &self.history, &name, now));
            }
            Question::Zones(reply) => {
                let nodes = self.aggregator.nodes();
                let zones = nodes.map(|it| (it.node.name.clone(), it.zone.clone()));
                let _ = reply.send(zones.collect());
            }
        }
    }

    /// Tells people what comes in.
    fn tell(&mut self, input: &Input) {
        match input {
            Input::Member(Event::Mesh(event)) => {
                self.follow(|| Activity::Mesh(event.clone()));
            }
            Input::Edge(News::Leadership(leads)) => {
                info!(leader = leads, "leadership changed");
                self.follow(|| Activity::Leads(*leads));
                metrics::gauge!(catalogue::LEADER).set(f64::from(u8::from(*leads)));
            }
            Input::Edge(News::Written {
                node,
                episode,
                outcome,
            }) => {
                let decided = self.history.written(node, *episode, *outcome);
                if let (Some(at), WriteOutcome::Written) = (decided, outcome) {
                    let took = self.clock.now().since(at);
                    metrics::histogram!(catalogue::WRITE_TIME).record(took.as_secs_f64());
                }
            }
            _ => {}
        }
    }

    /// Does everything the aggregator wants, without waiting for anybody: time that passes
    /// between two looks is then time in which this process did not run.
    fn act(&mut self) {
        while let Some(output) = self.aggregator.poll() {
            match output {
                Output::Member(order) => self.orders.push(order),
                Output::Decide(decision) => self.decide(*decision),
                Output::ReadLease(node) => {
                    if let Err(failed) = self.edge.read_lease(node) {
                        self.feed(Input::Edge(*failed));
                    }
                }
                Output::RequestHeartbeat(request) => {
                    if let Err(failed) = self.edge.request_heartbeat(request) {
                        self.feed(Input::Edge(*failed));
                    }
                }
                Output::StepDown(reason) => {
                    log::step_down(reason);
                    self.edge.step_down();
                }
                Output::Stand(may_stand) => {
                    self.edge.stand(may_stand);
                    view::show_gauges(self.aggregator.judge());
                    view::show_doubts(self.aggregator.judge());
                    view::show_edge(self.edge.stats());
                    view::show_pods_pending(&self.edge);
                    view::show_regime(&self.edge.regime().borrow());
                    view::show_drops(&self.aggregator, self.orders.dropped);
                }
                Output::Suspects(aggregators) => self.edge.suspect(aggregators),
                Output::Round {
                    subjects,
                    verifiers,
                } => self.follow(|| Activity::Round {
                    subjects,
                    verifiers,
                }),
                Output::Notice(notice) => {
                    log::notice(&notice);
                    view::count(&notice);
                    self.edge.notice(&notice);
                }
            }
        }
    }

    fn decide(&mut self, decision: Decision) {
        let Decision {
            node,
            verdict,
            rule,
            evidence,
            ..
        } = &decision;
        // An alert expects each counted decision to mark a node to end in a write to its Node.
        if decision.node_mark_in.is_none() {
            metrics::counter!(catalogue::DECISIONS, "verdict" => verdict.as_str()).increment(1);
        }
        if verdict.reason().is_some() {
            // A failure is detected once, although its pods and its Node need a decision each.
            let standing = self.aggregator.judge().standing(&node.name);
            if standing.is_none_or(|it| it.node_mark_in.is_none()) {
                metrics::histogram!(catalogue::DETECTION, "verdict" => verdict.as_str())
                    .record(evidence.stood.as_secs_f64());
            }
            info!(node = %node.name, %verdict, %rule, evidence = decision.summary(), "node failure detected");
        } else {
            debug!(node = %node.name, %verdict, %rule, "verdict changed");
        }
        self.history.decided(self.clock.now(), &decision);
        self.follow(|| Activity::Decided(Box::new(decision.clone())));
        let policy = self.aggregator.judge().policy(node).cloned();
        if let Err(failed) = self.edge.decide_with_policy(decision, policy) {
            self.feed(Input::Edge(*failed));
        }
    }

    fn follow(&self, what: impl FnOnce() -> Activity) {
        self.subscriber.notify(self.member.key(), what);
    }
}

impl Orders {
    fn push(&mut self, order: member::Input) {
        if self.waiting.len() < ORDERS_MAX {
            self.waiting.push_back(order);
        } else {
            self.dropped += 1;
        }
    }

    fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

/// What comes next, in fair turns: a list of all Nodes must not keep the mesh's word from
/// the judge, nor a storm of the mesh the Nodes'. Waits for ever when all have ended.
async fn heard(
    edge: &mut mpsc::Receiver<News>,
    member: &mut mpsc::Receiver<Event>,
    questions: &mut mpsc::Receiver<Question>,
) -> Next {
    tokio::select! {
        Some(news) = edge.recv() => Next::Take(Input::Edge(news)),
        Some(event) = member.recv() => Next::Take(Input::Member(event)),
        Some(question) = questions.recv() => Next::Question(question),
        else => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
