//! The kubelets: Lease renewals, status reports, reverts of pods, and echoes of heartbeat requests.
//!
//! The times are those of real kubelets: an echo takes 50 ms in the median and 200 ms at most, or up
//! to 1.2 s while the pod's container is crash-looping.

mod watch;

use std::cell::Cell;
use std::time::Duration;

use swimlet_protocol::Moment;

use crate::api::ApiServer;
use crate::env::Env;
use crate::event::{Event, KubeletJob, KubeletTask};
use crate::fault_count::FaultCount;
use crate::host::Stalled;
use crate::record::NodeId;
use crate::trace::Trace;
use crate::truth::{last_held, runs};
use swimlet_scenario::{KubeletState, Span};
use watch::PodWatch;

/// The least time from a host's boot until its API server has clients.
const API_SERVER_START: Duration = Duration::from_secs(10);
/// How often a kubelet computes its status.
const STATUS_PERIOD: Duration = Duration::from_secs(10);
/// How often a kubelet compares the statuses of its pods with those in its watch.
const POD_PERIOD: Duration = Duration::from_secs(10);
/// Renewals per Lease duration.
const RENEWALS: u32 = 4;
/// The longest pause between two attempts to renew a Lease.
const RENEW_RETRY: Duration = Duration::from_secs(7);
/// The time from a kubelet's start to its first report.
const FIRST_REPORT: Duration = Duration::from_millis(100);
/// How often a frozen kubelet's timers are retried.
const FROZEN_RETRY: Duration = Duration::from_millis(500);
/// How soon a kubelet tries again while its pod's status is out of date.
const SYNC_RETRY: Duration = Duration::from_secs(1);
/// The kubelet's `authorization.webhook.cacheUnauthorizedTTL`.
const DENIAL_CACHED: Duration = Duration::from_secs(30);
const ECHO_USUAL_MAX: Duration = Duration::from_millis(80);
const ECHO_SLOW_MAX: Duration = Duration::from_millis(200);
const ECHO_CRASH_LOOP_MAX: Duration = Duration::from_millis(1_150);

/// The kubelet of every node.
#[derive(Default)]
pub(crate) struct Kubelets {
    kubelets: Vec<Kubelet>,
    /// Whether a kubelet creates its Lease together with its Node, instead of at its first renewal.
    registers_with_lease: bool,
}

struct Kubelet {
    state: KubeletState,
    frozen: FaultCount,
    /// The number of times it has started.
    start: u32,
    report_due: Moment,
    /// Whether it serves `:10248/healthz`.
    healthz: bool,
    /// Whether it creates a Node object with its next report.
    needs_registration: bool,
    /// The number of Node objects of this name, including one that it has yet to create.
    node_objects: u32,
    agentless: bool,
    watch: PodWatch,
    /// When its cached denial of the agent's token expires.
    denied_until: Cell<Moment>,
    token_rejected: FaultCount,
    /// Whether it reports `Ready=False` and starts no pod, because its node is shutting down.
    shutting_down: bool,
}

// State and faults.
impl Kubelets {
    /// Adds the kubelet of the newest host. It does nothing until it is started.
    pub(crate) fn add(&mut self, env: &Env, agentless: bool) {
        self.kubelets.push(Kubelet {
            state: KubeletState::Running,
            frozen: FaultCount::default(),
            start: 0,
            report_due: env.now(),
            healthz: env.topology().healthz,
            needs_registration: true,
            node_objects: 1,
            agentless,
            watch: PodWatch::default(),
            denied_until: Cell::default(),
            token_rejected: FaultCount::default(),
            shutting_down: false,
        });
    }

    fn get(&self, node: NodeId) -> &Kubelet {
        &self.kubelets[node.0 as usize]
    }

    fn get_mut(&mut self, node: NodeId) -> &mut Kubelet {
        &mut self.kubelets[node.0 as usize]
    }

    /// Enabled while a formed cluster is set up, because every node of a long-running cluster has a
    /// Lease.
    pub(crate) fn set_registers_with_lease(&mut self, on: bool) {
        self.registers_with_lease = on;
    }

    pub(crate) fn state(&self, node: NodeId) -> KubeletState {
        self.get(node).state
    }

    pub(crate) fn set_state(&mut self, node: NodeId, state: KubeletState) {
        self.get_mut(node).state = state;
    }

    pub(crate) fn is_frozen(&self, node: NodeId) -> bool {
        self.get(node).frozen.is_active()
    }

    pub(crate) fn set_frozen(&mut self, node: NodeId, on: bool) {
        self.get_mut(node).frozen.set(on);
    }

    pub(crate) fn is_shutting_down(&self, node: NodeId) -> bool {
        self.get(node).shutting_down
    }

    /// A working kubelet announces the shutdown at once.
    pub(crate) fn begin_shutdown(&mut self, env: &mut Env, api: &ApiServer, node: NodeId) {
        if self.works(env, node) {
            self.get_mut(node).shutting_down = true;
            Self::send(env, api, self.job(node, KubeletTask::ReportStatus));
        }
    }

    /// The Node shows a cancellation only with the next periodic status report.
    pub(crate) fn cancel_shutdown(&mut self, node: NodeId) {
        self.get_mut(node).shutting_down = false;
    }

    pub(crate) fn works(&self, env: &Env, node: NodeId) -> bool {
        self.state(node) == KubeletState::Running && !self.is_frozen(node) && env.hosts.runs(node)
    }

    /// Whether `/healthz` answers that the kubelet is healthy.
    pub(crate) fn healthz(&self, env: &Env, node: NodeId) -> bool {
        self.works(env, node) && self.get(node).healthz
    }

    pub(crate) fn disable_healthz(&mut self, node: NodeId) {
        self.get_mut(node).healthz = false;
    }

    /// Makes the kubelet create a Node object with a new UID.
    pub(crate) fn register_again(&mut self, node: NodeId) {
        let kubelet = self.get_mut(node);
        kubelet.needs_registration = true;
        kubelet.node_objects += 1;
    }

    pub(crate) fn set_watch_stalled(&mut self, now: Moment, node: NodeId, on: bool) {
        self.get_mut(node).watch.set_stalled(now, on);
    }

    /// Interrupts the watches that go through the API server on `lost`, if it has one.
    pub(crate) fn lose_api_server(&mut self, env: &mut Env, lost: NodeId) {
        if !env.is_control_plane(lost) {
            return;
        }
        let servers = env.api_servers() as usize;
        // Clients leave a server that has stopped answering, and none uses one that is still starting.
        let served_until = last_held(env.truth.history(lost), env.now(), API_SERVER_START, runs);
        let Some(lost_at) = served_until else {
            return;
        };
        // Node `i` uses API server `i % servers`. The first of these is the lost node itself.
        let clients = self.kubelets[lost.0 as usize..].iter_mut().step_by(servers);
        for kubelet in clients.skip(1) {
            kubelet.watch.lose_server(lost_at, &mut env.net);
        }
    }

    /// Since when a node has had a running agent pod and a live watch.
    pub(crate) fn echoes_since(&self, env: &Env, api: &ApiServer, node: NodeId) -> Option<Moment> {
        let live = self.get(node).watch.live_since(env.now())?;
        let running = api.pods().running_since(node)?;
        env.topology().kubelets_echo.then(|| running.max(live))
    }

    pub(crate) fn watches_since(&self, now: Moment, node: NodeId) -> Option<Moment> {
        self.get(node).watch.live_since(now)
    }

    pub(crate) fn set_token_rejected(&mut self, node: NodeId, on: bool) {
        self.get_mut(node).token_rejected.set(on);
    }

    /// Runs the agent's proof check, which passes on a 403. The kubelet answers 403 while it has a
    /// cached denial, or can get one from the API server within `timeout`.
    ///
    /// The error is the time until the check fails. A 401 takes one TokenReview; any other failure takes
    /// the whole timeout, which is the worst case.
    pub(crate) fn check_proof(
        &self,
        env: &Env,
        api: &ApiServer,
        node: NodeId,
        timeout: Duration,
    ) -> Result<(), Duration> {
        let (kubelet, now) = (self.get(node), env.now());
        if !self.works(env, node) {
            return Err(timeout);
        }
        let reaches_api_server = api.is_reachable(env, node)
            && !env.hosts.is_stalled(node)
            && api.latency() < timeout
            && !env.settings.is_throttled(node, now);
        if kubelet.token_rejected.is_active() {
            return Err(if reaches_api_server {
                api.latency()
            } else {
                timeout
            });
        }
        if kubelet.denied_until.get() <= now && reaches_api_server {
            kubelet.denied_until.set(now + DENIAL_CACHED);
        }
        let is_denied = kubelet.denied_until.get() > now;
        is_denied.then_some(()).ok_or(timeout)
    }
}

// Periodic work.
impl Kubelets {
    pub(crate) fn start(&mut self, env: &mut Env, api: &ApiServer, node: NodeId) {
        let kubelet = self.get_mut(node);
        kubelet.start += 1;
        kubelet.shutting_down = false;
        kubelet.denied_until.take();
        kubelet.state = KubeletState::Running;
        kubelet.report_due = env.now();
        kubelet.watch.open(env.now());
        self.schedule(env, node, KubeletTask::ReportStatus, FIRST_REPORT);
        let lease = env.topology().lease.duration();
        if !lease.is_zero() {
            let phase = env.net.random(lease / RENEWALS);
            self.schedule(env, node, KubeletTask::RenewLease, phase);
        }
        self.schedule(env, node, KubeletTask::RevertPods, pod_phase(env.now()));
        self.pod_changed(env, api, node);
    }

    fn job(&self, node: NodeId, task: KubeletTask) -> KubeletJob {
        let start = self.get(node).start;
        KubeletJob { node, start, task }
    }

    fn schedule(&self, env: &mut Env, node: NodeId, task: KubeletTask, delay: Duration) {
        let timer = Event::KubeletTimer(self.job(node, task));
        env.scheduler.after(delay, timer);
    }

    /// Schedules the kubelet's sync of its agent pod.
    pub(crate) fn pod_changed(&self, env: &mut Env, api: &ApiServer, node: NodeId) {
        let Some(agent) = env.members.agent_on(node) else {
            return;
        };
        let longest = if !env.members.is_up(agent) {
            ECHO_CRASH_LOOP_MAX
        } else if env.net.number().is_multiple_of(10) {
            ECHO_SLOW_MAX
        } else {
            ECHO_USUAL_MAX
        };
        let delay = env.net.random(longest) + api.kubelet_lag(env, node);
        self.schedule(env, node, KubeletTask::SyncPod, delay);
    }

    pub(crate) fn handle_timer(&self, env: &mut Env, api: &mut ApiServer, job: KubeletJob) {
        let KubeletJob { node, start, task } = job;
        let is_running = env.hosts.has_power(node) && self.state(node) == KubeletState::Running;
        if !is_running || self.get(node).start != start {
            return;
        }
        let period = match task {
            KubeletTask::RevertPods => return self.revert_pods(env, api, node),
            _ if !self.works(env, node) => return self.schedule(env, node, task, FROZEN_RETRY),
            KubeletTask::RenewLease => env.topology().lease.duration() / RENEWALS,
            KubeletTask::ReportStatus => {
                (env.settings.status_loop(node, env.now())).unwrap_or(STATUS_PERIOD)
            }
            KubeletTask::SyncPod | KubeletTask::Echo(_) => {
                return self.sync_pod(env, api, node);
            }
        };
        let jitter = env.net.random(period / 25);
        let renews = task == KubeletTask::RenewLease;
        let delay = if renews && !api.is_reachable(env, node) {
            RENEW_RETRY.min(period)
        } else {
            period + jitter
        };
        self.schedule(env, node, task, delay);
        // A stalled host always sends, because the status may change before the request arrives.
        if renews || env.hosts.is_stalled(node) || self.needs_report(env, api, node) {
            Self::send(env, api, job);
        }
    }

    /// Runs the loop of the kubelet's status manager. It is independent of the Node's loop, so either can
    /// revert first. Like the pod controller's calls, its writes take no time and use no random number.
    fn revert_pods(&self, env: &mut Env, api: &mut ApiServer, node: NodeId) {
        let (kubelet, now) = (self.get(node), env.now());
        let period = env.settings.pod_loop(node, now).unwrap_or(POD_PERIOD);
        self.schedule(env, node, KubeletTask::RevertPods, period);
        let can_write = api.is_reachable(env, node)
            && !env.hosts.is_stalled(node)
            && !env.settings.is_throttled(node, now);
        let sees_marks = self.works(env, node) && kubelet.watch.is_live(now);
        if can_write && sees_marks && !kubelet.shutting_down {
            api.sync_pods(env, node);
        }
    }

    fn needs_report(&self, env: &Env, api: &ApiServer, node: NodeId) -> bool {
        let kubelet = self.get(node);
        kubelet.needs_registration
            || kubelet.report_due <= env.now()
            || self.sees_request(env, api, node)
            || api
                .store()
                .differs(node, env.hosts.address(node), kubelet.shutting_down)
    }

    /// Whether the Node in the kubelet's watch cache has a heartbeat request.
    fn sees_request(&self, env: &Env, api: &ApiServer, node: NodeId) -> bool {
        let visible_at = api.store().request_visible_at(node);
        visible_at.is_some_and(|at| at <= env.now()) && self.get(node).watch.is_live(env.now())
    }

    /// Reports the agent pod's status, and retries until the API server has stored it. A kubelet reports
    /// that the container has stopped before it pulls the image.
    fn sync_pod(&self, env: &mut Env, api: &ApiServer, node: NodeId) {
        let is_down = |agent| !env.members.is_up(agent);
        let pull = env.settings.failing_pull(node, env.now());
        let pull = pull.filter(|_| env.members.agent_on(node).is_some_and(is_down));
        let Some(status) = api.pods().unreported(node, pull.is_some()) else {
            return;
        };
        self.schedule(env, node, KubeletTask::SyncPod, SYNC_RETRY);
        let is_blocked = pull == Some(true) && api.pods().is_stopped(node);
        if self.get(node).watch.is_live(env.now()) && !env.hosts.is_stalled(node) && !is_blocked {
            Self::send(env, api, self.job(node, KubeletTask::Echo(status)));
        }
    }

    /// Sends a request to the API server. A stalled host queues one request of each kind.
    pub(crate) fn send(env: &mut Env, api: &ApiServer, job: KubeletJob) {
        if !env.hosts.is_stalled(job.node) {
            return api.send_from(env, job.node, Event::KubeletRequest(job));
        }
        let is_same =
            |it: &Stalled| matches!(it, Stalled::KubeletRequest(it) if it.task == job.task);
        if !env.hosts.backlog(job.node).stalled.iter().any(is_same) {
            env.hosts.stall(job.node, Stalled::KubeletRequest(job));
        }
    }

    /// Applies a request that has reached the API server. Returns whether it created the Node.
    pub(crate) fn apply(&mut self, env: &mut Env, api: &mut ApiServer, job: KubeletJob) -> bool {
        let KubeletJob { node, start, task } = job;
        if api.is_down() || self.get(node).start != start {
            return false;
        }
        match task {
            KubeletTask::RenewLease => api.renew_lease(env, node),
            KubeletTask::Echo(_) if env.settings.is_throttled(node, env.now()) => {}
            KubeletTask::Echo(status) => api.report_pod(env, node, status),
            KubeletTask::ReportStatus if self.needs_report(env, api, node) => {
                return self.report_status(env, api, node);
            }
            KubeletTask::ReportStatus | KubeletTask::RevertPods | KubeletTask::SyncPod => {}
        }
        false
    }

    fn report_status(&mut self, env: &mut Env, api: &mut ApiServer, node: NodeId) -> bool {
        if self.sees_request(env, api, node) {
            api.reset_request(env, node);
        }
        let with_lease = self.registers_with_lease && env.topology().lease != Span::ZERO;
        let kubelet = self.get_mut(node);
        let registers = std::mem::take(&mut kubelet.needs_registration);
        if registers {
            api.create_node(env, node, kubelet.node_objects, kubelet.agentless);
            if with_lease {
                api.renew_lease(env, node);
            }
        }
        let period = env.topology().status_report.duration();
        kubelet.report_due = env.now() + period / 2 + env.net.random(period);
        api.report_status(env, node, kubelet.shutting_down);
        registers
    }
}

/// The time from a kubelet's start to the first run of its pod loop, scattered over the period.
fn pod_phase(started: Moment) -> Duration {
    let scattered = Trace::new(started.as_micros()).value();
    POD_PERIOD * (scattered % 1_000) as u32 / 1_000
}
