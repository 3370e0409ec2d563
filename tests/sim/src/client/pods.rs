//! Connects the production pod controller to simulated API calls.
//!
//! A call takes effect when it is sent, or when a webhook has let it pass, and its reply comes after the server's
//! latency. A stalled host delays both. These calls use no random number, connection or CPU time. Boot IDs and
//! `NodeFence`s are not modelled, so the judge alone must rule out a restore after a reboot or a proof.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swimlet_judge::{Input, LeaseRead, Mode, NodeRef};
use swimlet_kube_logic::{
    AlsoRead, CallId, Fault, LiveNode, NODE_READ_AGE_MAX, Pod, PodAction, PodAnswer, PodChange,
    PodContext, PodController, PodsNow, Service,
};
use swimlet_protocol::{Moment, NodeName};

use super::{CALL_TIMEOUT, KubeClient};
use crate::api::ApiServer;
use crate::env::Env;
use crate::event::{ClientEvent, Event, ProcessEvent};
use crate::host::Stalled;
use crate::record::NodeId;

/// How long failed nodes share a read of the Service of all replicas.
const SHARED_FOR: Duration = Duration::from_secs(1);

pub(super) struct PodDriver {
    controller: PodController,
    calls: BTreeMap<CallId, Call>,
    /// The nodes that the watch shows on hold.
    held: BTreeSet<NodeName>,
    common_service: Option<(Moment, Arc<Service>)>,
    next_tick: Moment,
    next_poll: Moment,
}

struct Call {
    node: NodeId,
    sent_at: Moment,
    /// When its stage ends.
    due: Moment,
    stage: Stage,
}

enum Stage {
    /// A webhook holds this patch.
    Admission(Box<Pod>, PodChange),
    Reply(PodAnswer),
}

impl PodDriver {
    pub(super) fn new(now: Moment, seed: u64) -> Self {
        Self {
            controller: PodController::new(seed),
            calls: BTreeMap::new(),
            held: BTreeSet::new(),
            common_service: None,
            next_tick: now,
            next_poll: now,
        }
    }

    /// Follows the Node watch.
    pub(super) fn observe(&mut self, now: Moment, input: &Input) {
        match input {
            Input::Node(seen) if seen.hold => drop(self.held.insert(seen.node.name.clone())),
            Input::Node(seen) => drop(self.held.remove(&seen.node.name)),
            Input::NodeGone(node) => self.controller.remove_node(now, node),
            _ => {}
        }
    }
}

impl KubeClient {
    /// Gives the controller an input, and polls it.
    pub(super) fn update_pods(
        &mut self,
        env: &mut Env,
        input: impl FnOnce(&mut PodController, Moment),
    ) {
        let now = self.now(env);
        input(&mut self.pods.controller, now);
        self.poll_pods_at(env, now);
    }

    /// Polls the controller once a second, for changes of leadership, pauses, holds and modes.
    pub(crate) fn tick_pods(&mut self, env: &mut Env) {
        let now = self.now(env);
        if now >= self.pods.next_tick {
            self.pods.next_tick = now + Duration::from_secs(1);
            self.poll_pods_at(env, now);
        }
    }

    /// Answers the calls that have ended, and makes those that are due.
    pub(crate) fn poll_pods(&mut self, env: &mut Env, api: &mut ApiServer) {
        let host = env.members.host(self.me);
        if env.hosts.is_stalled(host) {
            return env.hosts.stall(host, Stalled::PodCalls(self.me));
        }
        let moment = self.now(env);
        let ended = self.pods.calls.extract_if(.., |_, call| call.due <= moment);
        for (id, call) in Vec::from_iter(ended) {
            self.continue_pod_call(env, api, id, call);
        }
        let may_act = self.elector.may_act(moment);
        let may_write = |name: &NodeName| {
            may_act && !self.pods.held.contains(name) && mode_of(env, name) == Mode::Enforce
        };
        let now = PodsNow {
            moment,
            leads: self.elector.leads(moment),
            may_write: &may_write,
        };
        for action in self.pods.controller.poll(now) {
            self.begin_pod_action(env, api, action);
        }
        let calls = self.pods.calls.values().map(|call| call.due);
        if let Some(wake) = calls.chain(self.pods.controller.next_wake()).min() {
            self.poll_pods_at(env, wake);
        }
    }

    fn continue_pod_call(&mut self, env: &Env, api: &mut ApiServer, id: CallId, mut call: Call) {
        let now = self.now(env);
        match call.stage {
            Stage::Admission(pod, change) => {
                // The simulator cannot apply a patch while its sender is frozen, so that one is lost.
                let has_expired = now.since(call.sent_at) >= change.timeout()
                    || now.since(call.due) > CALL_TIMEOUT;
                let result = if has_expired || !self.calls_work(env, api) {
                    Err(Fault::Timeout(change.timeout()))
                } else if env.settings.pod_admission(call.node, env.now()).1 {
                    let message = "denied".to_owned();
                    Err(Fault::Forbidden { message })
                } else {
                    (api.patch_pod(env, call.node, &pod.source, change)).ok_or(Fault::Conflict)
                };
                (call.due, call.stage) = (
                    now + round_trip(env, api),
                    Stage::Reply(PodAnswer::Patched(result)),
                );
                self.pods.calls.insert(id, call);
            }
            Stage::Reply(answer) => {
                let has_failed = matches!(
                    answer,
                    PodAnswer::Listed(Err(_))
                        | PodAnswer::Checked(Err(_))
                        | PodAnswer::Patched(Err(_))
                );
                if has_failed || now.since(call.sent_at) > NODE_READ_AGE_MAX {
                    api.obstruct_pods(env.now(), call.node);
                }
                self.pods.controller.answer(now, id, answer);
            }
        }
    }

    fn begin_pod_action(&mut self, env: &mut Env, api: &mut ApiServer, action: PodAction) {
        let (now, works) = (self.now(env), self.calls_work(env, api));
        let named = |node: &NodeRef| env.hosts.named(&node.name).expect("a simulated node");
        let timeout = Fault::Timeout(CALL_TIMEOUT);
        let (id, node, answer) = match action {
            PodAction::List { id, node, .. } => {
                let list = works.then(|| api.list_pods(env.now(), named(&node)));
                (id, named(&node), PodAnswer::Listed(list.ok_or(timeout)))
            }
            PodAction::ReadContexts { id, mut pods } => {
                let node = NodeId(pods[0].name.namespace.parse().expect("a node's number"));
                for pod in pods.iter_mut().filter(|_| works) {
                    self.read_context(env, api, node, pod);
                }
                let fault = (!works).then_some(timeout);
                (id, node, PodAnswer::Contexts(pods, fault))
            }
            PodAction::Check { id, node, also } => {
                let live = works.then(|| check(env, api, named(&node), also));
                (id, named(&node), PodAnswer::Checked(live.ok_or(timeout)))
            }
            PodAction::Patch {
                id,
                node,
                pod,
                change,
            } => {
                let stage = Stage::Admission(pod, change);
                return self.send_pod_patch(env, api, id, named(&node), stage);
            }
            PodAction::Cancel(id) => {
                let call = self.pods.calls.get_mut(&id);
                if let Some(call) = call.filter(|it| matches!(it.stage, Stage::Admission(..))) {
                    call.due = now + round_trip(env, api).min(CALL_TIMEOUT);
                    call.stage = Stage::Reply(PodAnswer::Patched(Err(timeout)));
                }
                return;
            }
            PodAction::Report(node, report) => {
                let event = ProcessEvent::Client(ClientEvent::PodReport(Box::new(node), report));
                return env.set_timer(self.me, Duration::ZERO, event);
            }
            PodAction::Refused(node, _) => return api.obstruct_pods(env.now(), named(&node)),
            PodAction::Ended(_) => return,
        };
        let takes = if works {
            round_trip(env, api)
        } else {
            CALL_TIMEOUT
        };
        let call = Call {
            node,
            sent_at: now,
            due: now + takes,
            stage: Stage::Reply(answer),
        };
        self.pods.calls.insert(id, call);
    }

    fn send_pod_patch(
        &mut self,
        env: &Env,
        api: &mut ApiServer,
        id: CallId,
        node: NodeId,
        stage: Stage,
    ) {
        let (now, latency) = (self.now(env), env.settings.pod_admission(node, env.now()).0);
        let call = Call {
            node,
            sent_at: now,
            due: now + latency,
            stage,
        };
        if latency.is_zero() {
            return self.continue_pod_call(env, api, id, call);
        }
        api.obstruct_pods(env.now(), node);
        self.pods.calls.insert(id, call);
    }

    fn read_context(&mut self, env: &Env, api: &ApiServer, node: NodeId, pod: &mut Pod) {
        let (now, common) = (env.now(), &mut self.pods.common_service);
        common.take_if(|(read_at, _)| now.since(*read_at) >= SHARED_FOR);
        let (_, common) = common.get_or_insert_with(|| (now, Arc::new(api.common_service(env))));
        let index = pod.source.uid.parse().expect("a pod's index");
        let further = api
            .further_services(env, node, index)
            .into_iter()
            .map(Arc::new);
        pod.facts.context = Some(PodContext {
            services: further.chain([Arc::clone(common)]).collect(),
            is_outdated: false,
        });
    }

    fn calls_work(&self, env: &Env, api: &ApiServer) -> bool {
        self.is_connected(env, api) && round_trip(env, api) < CALL_TIMEOUT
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

fn mode_of(env: &Env, name: &NodeName) -> Mode {
    match env.hosts.named(name) {
        Some(node) if env.settings.is_observed(node, env.now()) => Mode::Observe,
        _ => Mode::Enforce,
    }
}

fn check(env: &Env, api: &ApiServer, node: NodeId, also: AlsoRead) -> Option<Box<LiveNode>> {
    let (seen, _) = api.store().get(node)?;
    Some(Box::new(LiveNode {
        mode: mode_of(env, &seen.node.name),
        seen: *seen,
        boot_id: String::new(),
        lease: match also {
            AlsoRead::Lease => api.store().lease(node),
            _ => LeaseRead::None,
        },
        is_fenced: false,
    }))
}
