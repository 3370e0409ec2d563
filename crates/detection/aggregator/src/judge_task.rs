//! The task that drives the judge. It passes in evidence from the mesh and the API server, executes
//! the judge's requests and decisions, and serves queries from `/v1`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use swimlet_api::v1::backstop::Backstop;
use swimlet_api::v1::delays;
use swimlet_api::v1::reverts::Reverts;
use swimlet_cluster::KubeClientHandle;
use swimlet_cluster::writes::pods::OBSERVE_EVERY;
use swimlet_cluster::writes::writer::schedule::Submission;
use swimlet_protocol::{Moment, NodeName};
use swimlet_roles::Aggregator;
use swimlet_roles::aggregator::{Config, Input, Output};
use swimlet_roles::member::{self, Event};
use swimlet_telemetry::{Clock, catalogue, clock};
use swimlet_transport::DroppedSignsOfLife;
use swimlet_verdict::constants::UNREPORTED_AFTER;
use swimlet_verdict::{
    Decision, Input as JudgeInput, NodeRef, ReadyStatus, WaitingPods, WriteOutcome,
};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::history::History;
use super::incident_report::{Mark, Marker, Report};
use super::overdue::{self, OverdueGauge};
use super::problems::Problems;
use super::problems::diagnosis::Examiner;
use super::query::JudgeQuery;
use super::reverts::Marks;
use super::sample::Sample;
use super::suspect::Suspect;
use super::view;
use super::{explain, http, log, unreachable};
use swimlet_member::activity::{Activity, Subscriber};
use swimlet_member::handle::Handle;

/// The time that the member's driver needs after a stall to read the packets in the kernel's queue.
const CATCH_UP: Duration = Duration::from_millis(100);

/// How often the pod marker is sent the failed nodes whose Node swimlet has not marked.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);

/// How often the gauges are refreshed. A refresh reads the state of every Node.
const GAUGES_EVERY: Duration = Duration::from_secs(5);

/// Four verification rounds of 16,384 inputs, the limit of the aggregator role's own queue. The
/// judge repeats a dropped request in its next round.
const MEMBER_QUEUE_MAX: usize = 65_536;

/// The arguments of [`JudgeTask::new`].
pub(crate) struct Parts {
    /// The default mode, if observe mode sends no heartbeat requests.
    pub(crate) mode_without_requests: Option<swimlet_verdict::Mode>,
    pub(crate) restores_pods: bool,
    pub(crate) config: Config,
    pub(crate) member: Handle,
    pub(crate) member_events: mpsc::Receiver<Event>,
    pub(crate) dropped_signs_of_life: DroppedSignsOfLife,
    pub(crate) kube: KubeClientHandle,
    pub(crate) kube_events: mpsc::Receiver<JudgeInput>,
    pub(crate) waiting_pods: watch::Receiver<Arc<WaitingPods>>,
    pub(crate) queries: mpsc::Receiver<JudgeQuery>,
    pub(crate) subscriber: Subscriber,
}

pub(crate) struct JudgeTask {
    aggregator: Aggregator,
    member: Handle,
    member_events: mpsc::Receiver<Event>,
    dropped_signs_of_life: DroppedSignsOfLife,
    kube: KubeClientHandle,
    kube_events: mpsc::Receiver<JudgeInput>,
    waiting_pods: watch::Receiver<Arc<WaitingPods>>,
    queries: mpsc::Receiver<JudgeQuery>,
    subscriber: Subscriber,
    clock: Clock,
    member_queue: MemberQueue,
    history: History,
    /// The marks that the recorder of incidents has not fetched yet.
    report: Report,
    next_confirmation: Moment,
    restores_pods: bool,
    next_observation: Moment,
    /// Whether the pod marker needed signs of life the last time, so that this task wakes for the next.
    has_absent_nodes: bool,
    next_gauges: Moment,
    marks: Marks,
    overdue: OverdueGauge,
    problems: Problems,
}

/// Inputs for the member that its driver has not accepted yet. This task must never wait for the
/// driver: the judge takes a late wake-up for a stall of the process, and discards its evidence.
#[derive(Default)]
struct MemberQueue {
    waiting: VecDeque<member::Input>,
    dropped: u64,
}

/// The event that ended a wait.
enum Next {
    Stop,
    /// Nothing to handle: inputs were sent to the member, or periodic work is due.
    Continue,
    Input(Input),
    Query(JudgeQuery),
}

impl JudgeTask {
    pub(crate) fn new(parts: Parts) -> Self {
        let clock = parts.member.clock();
        let mut aggregator = Aggregator::new(clock.now(), parts.config);
        if let Some(default) = parts.mode_without_requests {
            aggregator.observe_without_requests(default);
        }
        Self {
            aggregator,
            member: parts.member,
            member_events: parts.member_events,
            dropped_signs_of_life: parts.dropped_signs_of_life,
            kube: parts.kube,
            kube_events: parts.kube_events,
            waiting_pods: parts.waiting_pods,
            queries: parts.queries,
            subscriber: parts.subscriber,
            clock,
            member_queue: MemberQueue::default(),
            history: History::default(),
            report: Report::default(),
            next_confirmation: clock.now(),
            restores_pods: parts.restores_pods,
            next_observation: clock.now(),
            has_absent_nodes: false,
            next_gauges: clock.now(),
            marks: Marks::default(),
            overdue: OverdueGauge::default(),
            problems: Problems::default(),
        }
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        // Nothing is awaited between an event and the end of the work that it causes, so the
        // difference is this task's own CPU time.
        let mut busy_before = clock::busy();
        loop {
            for node in self.kube.take_policy_changes() {
                // The routes go first, because a change to enforce mode can cause a mark at once.
                self.copy_routes(&node.name);
                self.copy_policy(&node);
            }
            self.copy_waiting_pods();
            // Before the outputs, so that a decision that a drop has overtaken is withdrawn at once.
            self.restart_evidence_after_drops();
            self.drain_outputs();
            self.sync_with_client();
            self.observe_absent_nodes();
            self.refresh_gauges();
            self.aggregator
                .worked(clock::busy().saturating_sub(busy_before));
            let next = self.next(self.aggregator.next_wake(), &stop).await;
            self.catch_up().await;
            busy_before = clock::busy();
            match next {
                Next::Stop => return,
                Next::Continue => {}
                Next::Input(input) => {
                    self.record(&input);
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
            next = receive(
                &mut self.kube_events,
                &mut self.member_events,
                &mut self.queries,
            ) => next,
            () = sleep_until(self.clock.instant(wake)) => Next::Input(Input::Wake),
            () = sleep_until(self.clock.instant(self.next_gauges)) => Next::Continue,
            () = sleep_until(self.clock.instant(self.next_observation)), if self.has_absent_nodes => {
                Next::Continue
            }
        }
    }

    /// After a stall, wakes the judge before any other input. Silence while this process did not
    /// run is no evidence, and responses may be waiting in the socket.
    async fn catch_up(&mut self) {
        if self.aggregator.is_late(self.clock.now()) {
            warn!(
                "the aggregator was stalled (CPU starvation or suspend); collecting evidence again"
            );
            self.feed(Input::Wake);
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
                    self.aggregator.restart_evidence(self.clock.now(), agent);
                }
            }
            None => self.feed(Input::Edge(JudgeInput::Suspended {
                missed: Duration::ZERO,
            })),
        }
    }

    fn sync_with_client(&mut self) {
        let now = self.clock.now();
        if now >= self.next_confirmation {
            self.next_confirmation = now + CONFIRM_EVERY;
            self.aggregator
                .set_lease_holder(&self.kube.holder().unwrap_or_default());
            let judge = self.aggregator.judge();
            self.kube
                .confirm_unreachable(|node| unreachable::is_confirmed(judge, node));
            self.kube
                .confirm_pod_marks(|node| judge.confirms_pod_mark(node));
        }
    }

    fn observe_absent_nodes(&mut self) {
        let now = self.clock.now();
        if now >= self.next_observation {
            self.next_observation = now + OBSERVE_EVERY;
            let nodes = self.kube.absent_nodes();
            self.has_absent_nodes = !nodes.is_empty();
            self.observe(&nodes);
        }
    }

    fn observe(&self, nodes: &[NodeRef]) {
        if self.restores_pods && !nodes.is_empty() {
            let (aggregator, now) = (&self.aggregator, self.clock.now());
            let signs_of = |node: &NodeRef| aggregator.signs_of_life(now, node).unwrap_or_default();
            self.kube.observe(nodes, signs_of);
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
            view::export_unreported_and_transient(self.aggregator.judge());
            view::export_client_stats(self.kube.stats());
            view::export_pods_pending(&self.kube);
            view::export_endpoints(&self.kube);
            self.refresh_marks(now);
            let regime = Arc::clone(&self.kube.regime().borrow());
            let backstop = http::regime(&regime).backstop();
            view::export_regime(&regime);
            view::export_backstop(backstop);
            view::export_modes(&self.aggregator, &self.kube);
            self.refresh_problems(backstop, now);
            let judge = self.aggregator.judge();
            self.kube
                .set_answering_agents(|node| judge.is_answering(node));
            view::export_drops(&self.aggregator, self.member_queue.dropped);
        }
    }

    fn refresh_marks(&mut self, now: Moment) {
        if self.kube.leadership().leads() && self.kube.readiness().is_ready() {
            self.marks.refresh(&self.aggregator, now);
            let regime = Arc::clone(&self.kube.regime().borrow());
            let grace = regime.rule.grace_s.map(Duration::try_from_secs_f64);
            self.aggregator
                .set_in_tree_grace(grace.and_then(Result::ok));
            self.overdue
                .export(overdue::nodes(&self.aggregator, &regime, now));
        } else {
            self.overdue.export([]);
            self.marks = Marks::default();
        }
        metrics::gauge!(catalogue::MARK_NOT_REVERTED).set(self.marks.overdue(now).count() as f64);
        metrics::gauge!(catalogue::ETCD_ROLLED_BACK).set(f64::from(self.kube.is_rolled_back()));
    }

    fn refresh_problems(&mut self, backstop: Backstop, now: Moment) {
        let (judge, kube, wall) = (self.aggregator.judge(), &self.kube, Timestamp::now());
        let examiner = Examiner {
            judge,
            backstop,
            now,
            wall,
        };
        let nodes = self.aggregator.nodes();
        let nodes = nodes.map(|seen| {
            (
                &seen.node,
                examiner.diagnose(seen, kube.mode(&seen.node.name)),
            )
        });
        self.problems
            .refresh(nodes, |node| kube.boot_id(node), (now, wall));
        let Some(pods_pending) = kube.pods_pending() else {
            // Only the leader names nodes.
            return Problems::default().export([], now);
        };
        let unreported = self.aggregator.nodes().filter(|seen| {
            (seen.ready.as_ref()).is_some_and(|ready| ready.status != ReadyStatus::Unknown)
                && judge.unreported_for(&seen.node.name) >= Some(UNREPORTED_AFTER)
        });
        let findings = (unreported.map(|seen| (&seen.node.name, "unreported")))
            .chain(pods_pending.iter().map(|node| (&node.name, "pods_pending")))
            .chain(self.marks.overdue(now).map(|name| (name, "not_reverted")));
        self.problems.export(findings, now);
    }

    fn feed(&mut self, input: Input) {
        let node = match &input {
            Input::Edge(JudgeInput::Node(seen)) => Some(seen.node.clone()),
            _ => None,
        };
        let rerouted = match &input {
            Input::Edge(input) => input.rerouted_node().cloned(),
            _ => None,
        };
        self.aggregator
            .set_request_backlog(self.kube.has_request_backlog());
        self.aggregator
            .record_delay(self.clock.now(), self.member.delay().recent());
        self.aggregator.handle(self.clock.now(), input);
        if let Some(name) = rerouted {
            self.copy_routes(&name);
        }
        if let Some(node) = node {
            self.copy_policy(&node);
        }
    }

    fn copy_routes(&mut self, node: &NodeName) {
        let routes = self.kube.router().routes(node);
        self.aggregator.set_routes(self.clock.now(), node, routes);
    }

    /// Gives the judge the policy that the Node store has resolved for a node.
    fn copy_policy(&mut self, node: &NodeRef) {
        let policy = self.kube.policy(node);
        if self.aggregator.judge().policy(node) != policy.as_ref() {
            // Decisions that are still queued were made under the old policy.
            self.drain_outputs();
            self.aggregator.set_policy(self.clock.now(), node, policy);
        }
    }

    fn copy_waiting_pods(&mut self) {
        if self.waiting_pods.has_changed().unwrap_or(false) {
            let pods = Arc::clone(&self.waiting_pods.borrow_and_update());
            self.aggregator.set_waiting_pods(self.clock.now(), pods);
        }
    }

    /// Replies to a query. The HTTP client may have disconnected meanwhile.
    fn answer(&mut self, query: JudgeQuery) {
        let now = self.clock.now();
        match query {
            JudgeQuery::Verdicts(reply) => {
                let _ = reply.send(view::verdicts(self.aggregator.judge(), &self.kube, now));
            }
            JudgeQuery::Summary(reply) => {
                let _ = reply.send(view::summary(&self.aggregator, now));
            }
            JudgeQuery::Live(changes, reply) => {
                let _ = reply.send(Sample::take(&self.aggregator, &self.history, changes));
            }
            JudgeQuery::Node(name, reply) => {
                let judge = self.aggregator.judge();
                let mut report = explain::report(judge, &self.history, &name, now);
                self.marks.explain(&name, &mut report, now);
                let _ = reply.send(report);
            }
            JudgeQuery::Reverts(reply) => {
                let mut reverts = Reverts::default();
                reverts.etcd_rolled_back = self.kube.is_rolled_back();
                reverts.overdue = self.marks.overdue(now).map(ToString::to_string).collect();
                let _ = reply.send(reverts);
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
                let is_accepted = self.aggregator.prove_off(now, &node, read_at);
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
    fn record(&mut self, input: &Input) {
        match input {
            Input::Member(Event::Members(_)) => {
                warn!("the aggregator fell behind and dropped messages; collecting evidence again");
            }
            Input::Member(Event::Mesh(event)) => {
                self.notify(|| Activity::Mesh(event.clone()));
            }
            Input::Edge(JudgeInput::Leadership(leads)) => {
                info!(leader = leads, "leadership changed");
                self.notify(|| Activity::Leads(*leads));
                metrics::gauge!(catalogue::LEADER).set(f64::from(u8::from(*leads)));
            }
            Input::Edge(JudgeInput::Written {
                node,
                episode,
                outcome,
            }) => {
                let Some(decision) = self.history.record_outcome(node, *episode, *outcome) else {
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
                    self.problems
                        .record_mark(&node.name, mark.at, self.kube.boot_id(node));
                }
                self.report.push(mark, &self.kube);
            }
            Input::Edge(JudgeInput::Node(update)) if self.kube.leadership().leads() => {
                let judge = self.aggregator.judge();
                if let Some(mark) = Mark::by_kubernetes(judge, update, self.clock.now()) {
                    self.report.push(mark, &self.kube);
                }
            }
            _ => {}
        }
    }

    /// Executes all pending outputs without blocking, so that a late wake-up can only mean that the
    /// process was stalled.
    fn drain_outputs(&mut self) {
        if let Some(host) = self.aggregator.take_silent_api_host() {
            self.kube.leave_api_server(&host);
        }
        while let Some(output) = self.aggregator.poll() {
            match output {
                Output::Member(input) => self.member_queue.push(input),
                Output::Decide(decision) => self.decide(*decision),
                Output::ReadLease(node) => {
                    if let Err(failed) = self.kube.read_lease(node) {
                        self.feed(Input::Edge(*failed));
                    }
                }
                Output::RequestHeartbeat(request) => {
                    if let Err(failed) = self.kube.request_heartbeat(request) {
                        self.feed(Input::Edge(*failed));
                    }
                }
                Output::StepDown(reason) => {
                    log::step_down(reason);
                    self.kube.step_down();
                }
                Output::Stand(is_candidate) => self.kube.stand(is_candidate),
                Output::Suspects(aggregators) => self.kube.suspect(aggregators),
                Output::Round {
                    subjects,
                    verifiers,
                } => self.notify(|| Activity::Round {
                    subjects,
                    verifiers,
                }),
                Output::Notice(notice) => {
                    log::notice(&notice);
                    view::count(&notice);
                    self.problems.record_notice(&notice);
                    self.kube.notice(&notice);
                }
            }
        }
        let router = self.kube.router();
        for node in router.take_failed() {
            self.aggregator.fail_node_request(&node);
        }
        router.send_from(|| self.aggregator.take_node_request());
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
            if standing.is_none_or(|standing| standing.node_mark_in.is_none()) {
                metrics::histogram!(catalogue::DETECTION, "verdict" => verdict.as_str())
                    .record(evidence.stood.as_secs_f64());
            }
            self.problems.record_failure(&decision, Timestamp::now());
            info!(node = %node.name, %verdict, %rule, evidence = decision.summary(), "node failure detected");
        } else {
            debug!(node = %node.name, %verdict, %rule, "verdict changed");
        }
        self.observe(std::slice::from_ref(node));
        self.history.record_decision(self.clock.now(), &decision);
        self.notify(|| Activity::Decided(Box::new(decision.clone())));
        let submission = Submission::of(self.aggregator.judge(), decision);
        if let Err(failed) = self.kube.submit(submission) {
            self.feed(Input::Edge(*failed));
        }
    }

    fn notify(&self, what: impl FnOnce() -> Activity) {
        self.subscriber.notify(self.member.key(), what);
    }
}

impl MemberQueue {
    fn push(&mut self, input: member::Input) {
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
    member: &mut mpsc::Receiver<Event>,
    queries: &mut mpsc::Receiver<JudgeQuery>,
) -> Next {
    tokio::select! {
        Some(input) = kube.recv() => Next::Input(Input::Edge(input)),
        Some(event) = member.recv() => Next::Input(Input::Member(event)),
        Some(query) = queries.recv() => Next::Query(query),
        else => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
