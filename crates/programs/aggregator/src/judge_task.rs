//! The task that drives the judge. It passes in evidence from the mesh and the API server, executes
//! the judge's requests and decisions, and serves queries from `/v1`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swimlet_api::v1::backstop::Backstop;
use swimlet_api::v1::delays;
use swimlet_api::v1::reverts::Reverts;
use swimlet_judge::{
    Decision, Input as JudgeInput, Profile, ReadyStatus, UNREPORTED_AFTER, WriteOutcome,
};
use swimlet_kube_io::KubeClientHandle;
use swimlet_process::{Clock, catalogue, thread_cpu_time};
use swimlet_protocol::{Moment, lock};
use swimlet_roles::{
    Aggregator, AggregatorConfig, AggregatorInput, AggregatorOutput, MemberEvent, MemberInput,
};
use swimlet_transport::DroppedSignsOfLife;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::accounts::Accounts;
use super::history::History;
use super::incident_report::{Mark, Marker, Report};
use super::incidents::Recorder;
use super::overdue::{self, OverdueGauge};
use super::problems::Problems;
use super::query::JudgeQuery;
use super::reverts::Marks;
use super::sample::Sample;
use super::suspect::Suspect;
use super::view;
use super::{explain, http, log};
use swimlet_member::{Activity, Handle, Subscriber};

/// The time that the member's driver needs after a stall to read the packets in the kernel's queue.
const CATCH_UP: Duration = Duration::from_millis(100);

/// How often the gauges are refreshed. A refresh reads the state of every Node.
const GAUGES_EVERY: Duration = Duration::from_secs(5);

/// Four verification rounds of 16,384 inputs, the limit of the aggregator role's own queue. The
/// judge repeats a dropped request in its next round.
const MEMBER_QUEUE_MAX: usize = 65_536;

/// The arguments of [`JudgeTask::new`].
pub(crate) struct Parts {
    pub(crate) config: AggregatorConfig,
    pub(crate) member: Handle,
    pub(crate) member_events: mpsc::Receiver<MemberEvent>,
    pub(crate) dropped_signs_of_life: DroppedSignsOfLife,
    pub(crate) kube: KubeClientHandle,
    pub(crate) kube_events: mpsc::Receiver<JudgeInput>,
    pub(crate) queries: mpsc::Receiver<JudgeQuery>,
    pub(crate) subscriber: Subscriber,
    pub(crate) recorder: Arc<Mutex<Recorder>>,
}

pub(crate) struct JudgeTask {
    aggregator: Aggregator,
    member: Handle,
    member_events: mpsc::Receiver<MemberEvent>,
    dropped_signs_of_life: DroppedSignsOfLife,
    kube: KubeClientHandle,
    kube_events: mpsc::Receiver<JudgeInput>,
    holders: watch::Receiver<Option<Arc<str>>>,
    queries: mpsc::Receiver<JudgeQuery>,
    subscriber: Subscriber,
    clock: Clock,
    member_queue: MemberQueue,
    history: History,
    /// The marks that the recorder of incidents has not fetched yet.
    report: Report,
    next_gauges: Moment,
    marks: Marks,
    overdue: OverdueGauge,
    /// The judge's counts at the last refresh of the gauges.
    transient_outages: [u64; Profile::ALL.len()],
    /// Only read here.
    recorder: Arc<Mutex<Recorder>>,
}

/// Inputs for the member that its driver has not accepted yet. This task must never wait for the
/// driver: the judge takes a late wake-up for a stall of the process, and discards its evidence.
#[derive(Default)]
struct MemberQueue {
    waiting: VecDeque<MemberInput>,
    dropped: u64,
}

/// The event that ended a wait.
enum Next {
    Stop,
    /// Nothing to handle: inputs were sent to the member, or periodic work is due.
    Continue,
    Input(AggregatorInput),
    Query(JudgeQuery),
}

impl JudgeTask {
    pub(crate) fn new(parts: Parts) -> Self {
        let clock = parts.member.clock();
        let mut holders = parts.kube.holders();
        holders.mark_changed();
        Self {
            aggregator: Aggregator::new(clock.now(), parts.config),
            member: parts.member,
            member_events: parts.member_events,
            dropped_signs_of_life: parts.dropped_signs_of_life,
            kube: parts.kube,
            kube_events: parts.kube_events,
            holders,
            queries: parts.queries,
            subscriber: parts.subscriber,
            clock,
            member_queue: MemberQueue::default(),
            history: History::default(),
            report: Report::default(),
            next_gauges: clock.now(),
            marks: Marks::default(),
            overdue: OverdueGauge::default(),
            transient_outages: Default::default(),
            recorder: parts.recorder,
        }
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        // Nothing is awaited between an event and the end of the work that it causes, so the
        // difference is this task's own CPU time.
        let mut busy_before = thread_cpu_time();
        loop {
            // Before the outputs, so that a decision that a drop has overtaken is withdrawn at once.
            self.restart_evidence_after_drops();
            self.drain_outputs();
            self.refresh_gauges();
            self.feed(AggregatorInput::Worked(
                thread_cpu_time().saturating_sub(busy_before),
            ));
            let next = self.next(self.aggregator.next_wake(), &stop).await;
            self.catch_up().await;
            busy_before = thread_cpu_time();
            match next {
                Next::Stop => return,
                Next::Continue => {}
                Next::Input(input) => {
                    self.record(&input);
                    self.feed(AggregatorInput::MemberDelay(self.member.delay().recent()));
                    self.feed(input);
                }
                Next::Query(query) => self.answer(query),
            }
        }
    }

    async fn next(&mut self, wake: Moment, stop: &CancellationToken) -> Next {
        tokio::select! {
            biased;
            () = stop.cancelled() => Next::Stop,
            () = self.member.feed_first(&mut self.member_queue.waiting), if !self.member_queue.is_empty() => {
                Next::Continue
            }
            Ok(()) = self.holders.changed() => {
                let holder = self.holders.borrow().as_deref().unwrap_or_default().to_owned();
                Next::Input(AggregatorInput::LeaseHolder(holder))
            }
            next = receive(
                &mut self.kube_events,
                &mut self.member_events,
                &mut self.queries,
            ) => next,
            () = sleep_until(self.clock.instant(wake)) => Next::Input(AggregatorInput::Wake),
            () = sleep_until(self.clock.instant(self.next_gauges)) => Next::Continue,
        }
    }

    /// After a stall, wakes the judge before any other input. Silence while this process did not
    /// run is no evidence, and responses may be waiting in the socket.
    async fn catch_up(&mut self) {
        if self.aggregator.is_late(self.clock.now()) {
            warn!(
                "the aggregator was stalled (CPU starvation or suspend); collecting evidence again"
            );
            self.feed(AggregatorInput::Wake);
            sleep(CATCH_UP).await;
        }
    }

    fn restart_evidence_after_drops(&mut self) {
        match self.dropped_signs_of_life.take() {
            Some(agents) => {
                for agent in agents {
                    let name = || self.aggregator.nodes().find(|node| node.key == agent);
                    debug!(
                        node = name().map(|seen| seen.node.name.as_str()),
                        "dropped a sign of life; collecting evidence again"
                    );
                    self.feed(AggregatorInput::Client(JudgeInput::SignOfLifeDropped(
                        agent,
                    )));
                }
            }
            None => self.feed(AggregatorInput::Client(JudgeInput::Suspended {
                missed: Duration::ZERO,
            })),
        }
    }

    fn refresh_gauges(&mut self) {
        let now = self.clock.now();
        if now >= self.next_gauges {
            self.next_gauges = now + GAUGES_EVERY;
            let [of_member, of_judge] = [self.member.delay(), self.aggregator.timer_delay()];
            metrics::gauge!(catalogue::LATE_RATIO)
                .set(of_member.late_ratio().max(of_judge.late_ratio()));
            view::export_verdicts(self.aggregator.judge());
            let (judge, leads) = (self.aggregator.judge(), self.kube.leadership().leads());
            view::export_unreported_and_transient(judge, leads, &mut self.transient_outages);
            view::export_client_stats(self.kube.stats());
            view::export_pods_pending(&self.kube);
            crate::refusals::export(&self.kube);
            view::export_endpoints(&self.kube);
            self.refresh_marks(now);
            let regime = Arc::clone(&self.kube.regime().borrow());
            let backstop = http::regime(&regime).backstop();
            view::export_regime(&regime);
            view::export_backstop(backstop);
            view::export_modes(&self.aggregator, &self.kube);
            self.refresh_problems(backstop);
            view::export_drops(&self.aggregator, self.member_queue.dropped);
        }
    }

    fn refresh_marks(&mut self, now: Moment) {
        if self.kube.leadership().leads() && self.kube.readiness().is_ready() {
            self.marks.refresh(&self.aggregator, now);
            let regime = Arc::clone(&self.kube.regime().borrow());
            self.overdue
                .export(overdue::nodes(&self.aggregator, &regime, now));
        } else {
            self.overdue.export([]);
            self.marks = Marks::default();
        }
        metrics::gauge!(catalogue::MARK_NOT_REVERTED).set(self.marks.overdue(now).count() as f64);
        metrics::gauge!(catalogue::ETCD_ROLLED_BACK).set(f64::from(self.kube.is_rolled_back()));
    }

    fn refresh_problems(&self, backstop: Backstop) {
        let Some(pods_pending) = self.kube.pods_pending() else {
            // Only the leader names nodes.
            return Problems::default().export();
        };
        let mut problems = self.with_accounts(|it| Problems::of(it, &self.kube, backstop));
        let (judge, now) = (self.aggregator.judge(), self.clock.now());
        let unreported = self.aggregator.nodes().filter(|seen| {
            (seen.ready.as_ref()).is_some_and(|ready| ready.status != ReadyStatus::Unknown)
                && judge.unreported_for(&seen.node.name) >= Some(UNREPORTED_AFTER)
        });
        (problems.findings).extend(unreported.map(|seen| (seen.node.name.clone(), "unreported")));
        let pods_pending = pods_pending.iter().map(|node| (&node.name, "pods_pending"));
        let not_reverted = self.marks.overdue(now).map(|name| (name, "not_reverted"));
        problems.add_unless_excused(pods_pending.chain(not_reverted));
        problems.export();
    }

    fn with_accounts<T>(&self, read: impl FnOnce(Accounts<'_>) -> T) -> T {
        let recorder = lock(&self.recorder);
        read(Accounts::new(
            self.aggregator.judge(),
            &recorder,
            self.clock.now(),
        ))
    }

    fn feed(&mut self, input: AggregatorInput) {
        self.aggregator.handle(self.clock.now(), input);
    }

    /// Replies to a query. The HTTP client may have disconnected meanwhile.
    fn answer(&mut self, query: JudgeQuery) {
        let now = self.clock.now();
        match query {
            JudgeQuery::Verdicts(reply) => {
                let _ = reply.send(self.with_accounts(|it| view::verdicts(it, &self.kube)));
            }
            JudgeQuery::Summary(reply) => {
                let _ = reply.send(view::summary(&self.aggregator, now));
            }
            JudgeQuery::Live(reply) => {
                let _ = reply.send(self.with_accounts(Sample::take));
            }
            JudgeQuery::Node(name, reply) => {
                let mut report = self.with_accounts(|it| explain::report(it, &self.history, &name));
                self.marks.explain(&name, &mut report, now);
                let _ = reply.send(report);
            }
            JudgeQuery::Reverts(reply) => {
                let _ = reply.send(Reverts {
                    etcd_rolled_back: self.kube.is_rolled_back(),
                    overdue: self.marks.overdue(now).map(ToString::to_string).collect(),
                });
            }
            JudgeQuery::Suspects(reply) => {
                let _ = reply.send(Suspect::all(self.aggregator.judge()));
            }
            JudgeQuery::Incidents(nodes, reply) => {
                let _ = reply.send(self.report.take(nodes, self.aggregator.judge(), &self.kube));
            }
            JudgeQuery::Delayed(reply) => {
                let names = self
                    .aggregator
                    .judge()
                    .delayed_nodes()
                    .take(delays::NODES_MAX);
                let _ = reply.send(names.map(ToString::to_string).collect());
            }
            JudgeQuery::ProvenOff(node, read_at, reply) => {
                let is_new = !self.aggregator.judge().is_proven_off(&node);
                let proof = JudgeInput::ProvenOff {
                    node: node.clone(),
                    age: now.since(read_at),
                };
                self.feed(AggregatorInput::Client(proof));
                let is_accepted =
                    self.kube.leadership().leads() && self.aggregator.judge().is_proven_off(&node);
                if is_new && is_accepted {
                    info!(node = %node.name, "the fencer has proven the machine off; no node mark delay applies");
                }
                let _ = reply.send(is_accepted);
            }
            JudgeQuery::Zones(reply) => {
                let nodes = self.aggregator.nodes();
                let zones = nodes.map(|seen| (seen.node.name.clone(), seen.zone.clone()));
                let _ = reply.send(zones.collect());
            }
        }
    }

    /// Logs and counts an input, and passes it to the subscriber.
    fn record(&mut self, input: &AggregatorInput) {
        match input {
            AggregatorInput::Member(MemberEvent::Members(_)) => {
                warn!("the aggregator fell behind and dropped messages; collecting evidence again");
            }
            AggregatorInput::Member(MemberEvent::Mesh(event)) => {
                self.notify(|| Activity::Mesh(event.clone()));
            }
            AggregatorInput::Client(JudgeInput::Leadership(leads)) => {
                info!(leader = leads, "leadership changed");
                self.notify(|| Activity::Leads(*leads));
                metrics::gauge!(catalogue::LEADER).set(f64::from(u8::from(*leads)));
            }
            AggregatorInput::Client(JudgeInput::Written {
                node,
                decision_id,
                outcome,
            }) => {
                // An alert compares these with the decisions, which are counted at once too.
                view::export_writes(self.kube.stats());
                let Some(decision) = self.history.record_outcome(node, *decision_id, *outcome)
                else {
                    return;
                };
                let mark = Mark {
                    node: node.clone(),
                    began: decision.began,
                    at: self.clock.now(),
                    by: Marker::Swimlet(decision.verdict, *outcome),
                };
                if *outcome == WriteOutcome::Written {
                    let took = mark.at.since(decision.at);
                    metrics::histogram!(catalogue::WRITE_TIME).record(took.as_secs_f64());
                }
                let (rule, judge) = (Some(decision.rule), self.aggregator.judge());
                self.report.push(mark, rule, judge, &self.kube);
            }
            AggregatorInput::Client(JudgeInput::Node(update)) if self.kube.leadership().leads() => {
                let judge = self.aggregator.judge();
                if let Some(mark) = Mark::by_kubernetes(judge, update, self.clock.now()) {
                    self.report.push(mark, None, judge, &self.kube);
                }
            }
            _ => {}
        }
    }

    /// Executes all pending outputs without blocking, so that a late wake-up can only mean that the
    /// process was stalled.
    fn drain_outputs(&mut self) {
        while let Some(output) = self.aggregator.poll() {
            match output {
                AggregatorOutput::Member(input) => self.member_queue.push(input),
                AggregatorOutput::Decide(decision) => self.decide(*decision),
                AggregatorOutput::Pods(node, order, basis) => {
                    debug!(node = %node.name, ?order, "the order for the node's pods changed");
                    self.kube.order_pods(&node, order, *basis);
                }
                AggregatorOutput::SuspectedNodes(nodes) => self.kube.set_suspects(nodes),
                AggregatorOutput::ReadLease(node) => {
                    if let Err(failed) = self.kube.read_lease(node) {
                        self.feed(AggregatorInput::Client(*failed));
                    }
                }
                AggregatorOutput::RequestHeartbeat(request) => {
                    if let Err(failed) = self.kube.request_heartbeat(request) {
                        self.feed(AggregatorInput::Client(*failed));
                    }
                }
                AggregatorOutput::RequestThroughNode(node) => {
                    if let Err(failed) = self.kube.request_through_node(node) {
                        self.feed(AggregatorInput::Client(*failed));
                    }
                }
                AggregatorOutput::LeaveApiServer(host) => self.kube.leave_api_server(&host),
                AggregatorOutput::Answering(nodes) => self.kube.set_answering_agents(&nodes),
                AggregatorOutput::StepDown(reason) => {
                    log::step_down(reason);
                    self.kube.step_down();
                }
                AggregatorOutput::Stand(is_candidate) => self.kube.stand(is_candidate),
                AggregatorOutput::Suspects(aggregators) => self.kube.suspect(aggregators),
                AggregatorOutput::Round {
                    subjects,
                    verifiers,
                } => self.notify(|| Activity::Round {
                    subjects,
                    verifiers,
                }),
                AggregatorOutput::Notice(notice) => {
                    log::notice(&notice);
                    view::count(&notice);
                    self.kube.notice(&notice);
                }
            }
        }
    }

    fn decide(&mut self, decision: Decision) {
        let Decision {
            node,
            verdict,
            rule,
            ..
        } = &decision;
        // An alert expects each counted decision to mark a node to end in a write to its Node.
        if decision.node_mark_in.is_none() {
            metrics::counter!(catalogue::DECISIONS, "verdict" => verdict.as_str()).increment(1);
        }
        if verdict.reason().is_some() {
            info!(node = %node.name, %verdict, %rule, evidence = decision.summary(), "node failure detected");
        } else {
            debug!(node = %node.name, %verdict, %rule, "verdict changed");
        }
        let judge = self.aggregator.judge();
        if let Some(mark) = Mark::suppressed(judge, &decision, self.clock.now()) {
            self.report.push(mark, Some(*rule), judge, &self.kube);
        }
        self.history.record_decision(self.clock.now(), &decision);
        self.notify(|| Activity::Decided(Box::new(decision.clone())));
        if let Err(failed) = self.kube.submit(decision) {
            self.feed(AggregatorInput::Client(*failed));
        }
    }

    fn notify(&self, what: impl FnOnce() -> Activity) {
        self.subscriber.notify(self.member.key(), what);
    }
}

impl MemberQueue {
    fn push(&mut self, input: MemberInput) {
        if self.waiting.len() < MEMBER_QUEUE_MAX {
            self.waiting.push_back(input);
        } else {
            self.dropped += 1;
        }
    }

    fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

/// Receives from the three channels fairly, so that neither a list of all Nodes nor a burst of mesh
/// events starves the others. Never returns once all are closed.
async fn receive(
    kube: &mut mpsc::Receiver<JudgeInput>,
    member: &mut mpsc::Receiver<MemberEvent>,
    queries: &mut mpsc::Receiver<JudgeQuery>,
) -> Next {
    tokio::select! {
        Some(input) = kube.recv() => Next::Input(AggregatorInput::Client(input)),
        Some(event) = member.recv() => Next::Input(AggregatorInput::Member(event)),
        Some(query) = queries.recv() => Next::Query(query),
        else => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
