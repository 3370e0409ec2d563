//! Connects the production pod marker to simulated API calls.
//!
//! A call takes effect when it is sent, and its reply comes after the server's latency. A stalled host
//! delays both. These calls use no random number, connection or CPU time, so they change nothing else
//! in a run.

use std::time::Duration;

use swimlet_cluster::writes::pods::PODS_AT_ONCE;
use swimlet_cluster::writes::pods::machine::{
    Check, MarkedPod, NODE_READ_AGE_MAX, Now, OBSERVE_EVERY, Outage, PassEnd, PodMarks,
};
use swimlet_cluster::writes::writer::machine::End;
use swimlet_cluster::writes::writer::schedule::Begun;
use swimlet_protocol::{Moment, NodeName};
use swimlet_roles::Aggregator;
use swimlet_verdict::{Judge, LeaseRead, Mode, NodeRef, Verdict};

use super::restores::Restoring;
use super::{CALL_TIMEOUT, KubeClient};
use crate::api::ApiServer;
use crate::env::Env;
use crate::event::Event;
use crate::host::Stalled;
use crate::record::NodeId;

/// As in the aggregator's judge task.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);

pub(super) struct PodMarker {
    pub(super) marks: PodMarks,
    passes: Vec<Pass>,
    restores: Vec<Restoring>,
    next_confirmation: Moment,
    next_observation: Moment,
    has_absent_nodes: bool,
    next_poll: Moment,
}

struct Pass {
    outage: Outage,
    node: NodeId,
    next: Step,
    /// When the call in flight ends.
    resumes_at: Moment,
    listed: usize,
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
    /// After the host's return.
    ReadLeaseAgain,
    Patch,
    End(PassEnd),
}

impl PodMarker {
    pub(super) fn new(now: Moment, seed: u64) -> Self {
        Self {
            marks: PodMarks::new(seed),
            passes: Vec::new(),
            restores: Vec::new(),
            next_confirmation: now,
            next_observation: now,
            has_absent_nodes: false,
            next_poll: now,
        }
    }
}

impl KubeClient {
    /// Passes the judge's confirmations to the machine, and polls it for whatever else has changed.
    pub(crate) fn confirm_pods(&mut self, env: &mut Env, judge: &Judge) {
        let now = self.now(env);
        if now < self.pods.next_confirmation {
            return;
        }
        self.pods.next_confirmation = now + CONFIRM_EVERY;
        let marks = &mut self.pods.marks;
        let mut nodes = marks.awaiting_verdict();
        // The only other writer here is Kubernetes, whose Unknown no circuit breaker restricts.
        nodes.retain(|node| {
            judge
                .explain(&node.name)
                .is_some_and(|found| found.is_confirmed_unreachable())
        });
        marks.confirm_unreachable(now, &nodes);
        for node in marks.decisions() {
            marks.confirm_decision(now, &node, judge.confirms_pod_mark(&node));
        }
        self.poll_pods_at(env, now);
    }

    /// When the process must wake to call [`Self::observe_absent_nodes`].
    pub(crate) fn next_observation(&self) -> Option<Moment> {
        (self.pods.has_absent_nodes).then_some(self.pods.next_observation)
    }

    pub(crate) fn observe_absent_nodes(&mut self, env: &mut Env, aggregator: &Aggregator) {
        let now = self.now(env);
        if now >= self.pods.next_observation {
            self.pods.next_observation = now + OBSERVE_EVERY;
            let nodes = self.pods.marks.absent_nodes(now);
            self.pods.has_absent_nodes = !nodes.is_empty();
            for node in &nodes {
                self.observe(env, aggregator, node);
            }
            if self.pods.has_absent_nodes {
                self.poll_pods_at(env, now);
            }
        }
    }

    pub(crate) fn observe(&mut self, env: &Env, aggregator: &Aggregator, node: &NodeRef) {
        let now = self.now(env);
        let signs = aggregator.signs_of_life(now, node);
        (self.pods.marks).observe(now, node, signs.unwrap_or_default());
    }

    pub(super) fn pass_to_pod_marker(
        &mut self,
        env: &mut Env,
        api: &ApiServer,
        begun: &Begun,
        end: &End,
    ) {
        let now = self.now(env);
        let node = &begun.decision.node;
        let marks = &mut self.pods.marks;
        match end {
            End::Written(..) => {
                // The simulated API server sets the transition time itself.
                let stored = env
                    .hosts
                    .named(&node.name)
                    .and_then(|id| api.store().ready(id));
                marks.node_marked(now, node, stored.and_then(|ready| ready.transition));
                if begun.is_found_alive() {
                    marks.verdict_reached(now, node, Verdict::Alive);
                }
            }
            End::PodsOnly(Mode::Enforce) => {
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
        let now = Now {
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
        let due = marks.restores_due(now, leads, backlog).into_iter();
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
            listed: 0,
            patched: 0,
            read_at: now,
            patched_before_read: 0,
        })
    }

    fn check_before_patch(&mut self, now: Now, marks: &PodMarks) {
        if !matches!(self.next, Step::Patch) {
            return;
        }
        let is_first_since_read = self.patched == self.patched_before_read;
        self.next = if self.patched == self.listed {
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
    fn call(&mut self, env: &Env, api: &mut ApiServer, now: Now, marks: &mut PodMarks) -> Step {
        match &self.next {
            Step::List => {
                self.listed = api.workloads.ready(self.node);
                match self.listed {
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
                let check = live.map_or(Check::Failed, |(live, _)| self.outage.check(&live, mode));
                let lease = match check {
                    Check::Passed if marks.needs_lease_read(&self.outage.node) => {
                        return Step::ReadLeaseAgain;
                    }
                    Check::Passed => None,
                    Check::ReadLease(decision) => decision.evidence.lease,
                    Check::Failed => return Step::End(PassEnd::Interrupted),
                };
                lease.map_or(Step::Patch, Step::ReadLease)
            }
            Step::ReadLease(before) => match api.store().lease(self.node) {
                LeaseRead::Renewed { fingerprint, .. } if fingerprint != *before => {
                    Step::End(PassEnd::Interrupted)
                }
                _ => Step::Patch,
            },
            Step::ReadLeaseAgain => {
                let read = api.store().lease(self.node);
                if marks.lease_read(now.moment, &self.outage.node, read) {
                    Step::End(PassEnd::Interrupted)
                } else {
                    Step::Patch
                }
            }
            Step::Patch => {
                for _ in 0..PODS_AT_ONCE.min(self.listed - self.patched) {
                    if let Some(version) = api.workloads.patch(env.now(), self.node) {
                        let version = version.to_string();
                        let pod = MarkedPod {
                            version,
                            ..MarkedPod::default()
                        };
                        marks.pod_marked(&self.outage.node, pod);
                    }
                    self.patched += 1;
                }
                Step::Patch
            }
            Step::End(end) => Step::End(*end),
        }
    }
}
