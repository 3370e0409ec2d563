//! Connects the production pod marker to simulated API calls.
//!
//! A call takes effect when it is sent, and its reply comes after the server's latency. A stalled host
//! delays both. These calls use no random number, connection or CPU time, so they change nothing else
//! in a run. Workloads are not read: a replica's always keeps a Ready pod on another host.

use std::time::Duration;

use swimlet_client::{
    Begun, MarkedPod, NODE_READ_AGE_MAX, Outage, PODS_AT_ONCE, PassEnd, PodCheck, PodMarks,
    PodsNow, WriteEnd,
};
use swimlet_judge::{LeaseRead, Mode};
use swimlet_protocol::{Moment, NodeName};

use super::restores::Restoring;
use super::{CALL_TIMEOUT, KubeClient};
use crate::api::{ApiServer, Pod};
use crate::env::Env;
use crate::event::Event;
use crate::host::Stalled;
use crate::record::NodeId;

pub(super) struct PodMarker {
    pub(super) marks: PodMarks,
    passes: Vec<Pass>,
    restores: Vec<Restoring>,
    next_tick: Moment,
    next_poll: Moment,
}

struct Pass {
    outage: Outage,
    node: NodeId,
    next: Step,
    /// When the call in flight ends.
    resumes_at: Moment,
    /// The listed pods that it has yet to patch.
    listed: Vec<Pod>,
    patched: usize,
    /// When the age of the latest Node read begins, and how many pods were patched by then.
    read_at: Moment,
    patched_before_read: usize,
}

enum Step {
    List,
    ReadNode,
    /// With the fingerprint of an earlier read.
    ReadLease(u64),
    Patch,
    End(PassEnd),
}

impl PodMarker {
    pub(super) fn new(now: Moment, seed: u64) -> Self {
        Self {
            marks: PodMarks::new(seed),
            passes: Vec::new(),
            restores: Vec::new(),
            next_tick: now,
            next_poll: now,
        }
    }
}

impl KubeClient {
    /// Gives the machine an input, and polls it.
    pub(super) fn update_pods(&mut self, env: &mut Env, input: impl FnOnce(&mut PodMarks, Moment)) {
        let now = self.now(env);
        input(&mut self.pods.marks, now);
        self.poll_pods_at(env, now);
    }

    /// Polls the machine once a second, for changes of leadership, pauses, modes and the writer's backlog.
    pub(crate) fn tick_pods(&mut self, env: &mut Env) {
        let now = self.now(env);
        if now >= self.pods.next_tick {
            self.pods.next_tick = now + Duration::from_secs(1);
            self.poll_pods_at(env, now);
        }
    }

    pub(super) fn pass_to_pod_marker(
        &mut self,
        env: &mut Env,
        api: &ApiServer,
        begun: &Begun,
        end: &WriteEnd,
    ) {
        let now = self.now(env);
        let node = &begun.decision.node;
        let marks = &mut self.pods.marks;
        match end {
            WriteEnd::Written(..) => {
                // The simulated API server sets the transition time itself.
                let stored = env
                    .hosts
                    .named(&node.name)
                    .and_then(|id| api.store().ready(id));
                marks.node_marked(now, node, stored.and_then(|ready| ready.transition));
            }
            WriteEnd::PodsOnly(Mode::Enforce) => {
                marks.pods_only(now, &begun.decision, begun.is_withdrawn())
            }
            _ => {}
        }
        self.poll_pods_at(env, now);
    }

    /// Continues the passes whose calls have ended, and begins those that are due.
    pub(crate) fn poll_pods(&mut self, env: &mut Env, api: &mut ApiServer) {
        let host = env.members.host(self.me);
        if env.hosts.is_stalled(host) {
            return env.hosts.stall(host, Stalled::PodCalls(self.me));
        }
        let moment = self.now(env);
        let mode_of = |name: &NodeName| match env.hosts.named(name) {
            Some(node) if env.settings.is_observed(node, env.now()) => Mode::Observe,
            _ => Mode::Enforce,
        };
        let now = PodsNow {
            moment,
            may_act: self.elector.may_act(moment),
            mode_of: &mode_of,
        };
        let latency = round_trip(env, api);
        let calls_work = self.is_connected(env, api) && latency < CALL_TIMEOUT;
        let PodMarker {
            marks,
            passes,
            restores,
            ..
        } = &mut self.pods;
        passes.retain_mut(|pass| {
            if pass.resumes_at > moment {
                return true;
            }
            pass.check_before_patch(now, marks);
            if let Step::End(end) = pass.next {
                marks.ended(moment, &pass.outage, end);
                return false;
            }
            (pass.next, pass.resumes_at) = if calls_work {
                (pass.call(env, api, now, marks), moment + latency)
            } else {
                (Step::End(PassEnd::Failed(None)), moment + CALL_TIMEOUT)
            };
            true
        });
        for mut restoring in restores
            .extract_if(.., |it| it.resumes_at <= moment)
            .collect::<Vec<_>>()
        {
            if calls_work && restoring.continues(now, marks) {
                restoring.call(env, api, now);
                restoring.resumes_at = moment + latency;
                restores.push(restoring);
            } else {
                marks.restore_ended(moment, restoring.restore, None);
            }
        }
        let (leads, backlog) = (self.elector.leads(moment), self.writes.len());
        let (due, wake) = marks.due(now, leads, backlog);
        passes.extend(
            due.into_iter()
                .filter_map(|outage| Pass::new(env, moment, outage)),
        );
        let due = marks.restores_due(now, backlog).into_iter();
        restores.extend(due.map(|restore| Restoring::new(moment, restore)));
        let calls = passes.iter().map(|pass| pass.resumes_at);
        let calls = calls.chain(restores.iter().map(|restoring| restoring.resumes_at));
        if let Some(wake) = calls.chain(wake).min() {
            self.poll_pods_at(env, wake);
        }
    }

    fn poll_pods_at(&mut self, env: &mut Env, at: Moment) {
        let is_scheduled = self.now(env) < self.pods.next_poll && self.pods.next_poll <= at;
        if !is_scheduled {
            self.pods.next_poll = at;
            env.scheduler
                .at(self.clock.global(at), Event::PollPods(self.me));
        }
    }
}

fn round_trip(env: &Env, api: &ApiServer) -> Duration {
    2 * env.net.base().api.max.duration() + api.latency()
}

impl Pass {
    fn new(env: &Env, now: Moment, outage: Outage) -> Option<Self> {
        Some(Self {
            node: env.hosts.named(&outage.node.name)?,
            outage,
            next: Step::List,
            resumes_at: now,
            listed: Vec::new(),
            patched: 0,
            read_at: now,
            patched_before_read: 0,
        })
    }

    fn check_before_patch(&mut self, now: PodsNow, marks: &PodMarks) {
        if !matches!(self.next, Step::Patch) {
            return;
        }
        let is_first_since_read = self.patched == self.patched_before_read;
        self.next = if self.listed.is_empty() {
            Step::End(PassEnd::Done(self.patched))
        } else if !marks.may_mark(now, &self.outage) {
            Step::End(PassEnd::Interrupted)
        } else if now.moment.since(self.read_at) <= NODE_READ_AGE_MAX {
            Step::Patch
        } else if is_first_since_read {
            Step::End(PassEnd::Failed(None))
        } else {
            Step::ReadNode
        };
    }

    /// Makes the next call, and returns the step that follows its reply.
    fn call(&mut self, env: &Env, api: &mut ApiServer, now: PodsNow, marks: &mut PodMarks) -> Step {
        match &self.next {
            Step::List => {
                let is_covered = |pod: &Pod| pod.is_replica() || !self.outage.is_pods_only();
                self.listed = api.ready_pods(self.node).filter(is_covered).collect();
                let is_listed =
                    |marked: &MarkedPod| self.listed.iter().any(|pod| pod.name() == marked.name);
                marks.forget_marks(now.moment, &self.outage, is_listed);
                marks.found_ready_pods(now.moment, &self.outage, self.listed.len());
                match self.listed.len() {
                    0 => Step::End(PassEnd::Done(0)),
                    _ if marks.may_mark(now, &self.outage) => Step::ReadNode,
                    _ => Step::End(PassEnd::Blocked),
                }
            }
            Step::ReadNode => {
                let may_be_slow = marks.allows_slow_read(now, &self.outage);
                self.read_at = now.moment + round_trip(env, api) * u32::from(may_be_slow);
                self.patched_before_read = self.patched;
                let mode = (now.mode_of)(&self.outage.node.name);
                let live = api.store().get(self.node);
                let check =
                    live.map_or(PodCheck::Failed, |(live, _)| self.outage.check(&live, mode));
                let lease = match check {
                    PodCheck::Passed => None,
                    PodCheck::ReadLease(decision) => decision.evidence.lease,
                    PodCheck::Failed => return Step::End(PassEnd::Interrupted),
                };
                lease.map_or(Step::Patch, Step::ReadLease)
            }
            Step::ReadLease(before) => match api.store().lease(self.node) {
                LeaseRead::Renewed { fingerprint, .. } if fingerprint != *before => {
                    Step::End(PassEnd::Interrupted)
                }
                _ => Step::Patch,
            },
            Step::Patch => {
                for pod in self.listed.drain(..PODS_AT_ONCE.min(self.listed.len())) {
                    if let Some(version) = api.mark_pod(env.now(), self.node, pod) {
                        let version = version.to_string();
                        let pod = MarkedPod {
                            name: pod.name(),
                            version,
                            ..MarkedPod::default()
                        };
                        marks.pod_marked(&self.outage, Some(pod));
                    }
                    self.patched += 1;
                }
                Step::Patch
            }
            Step::End(end) => Step::End(*end),
        }
    }
}
