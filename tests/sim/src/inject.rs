//! The fault injector: it begins, advances and ends faults.

mod paths;
mod shutdown;
mod targets;

use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::env::Env;
use crate::event::{Event, FaultEvent, ProcessEvent};
use crate::machines::Machines;
use crate::record::{FaultId, NodeId, What};
use swimlet_scenario::{Fault, KubeletState, Part, Ppm, Span};
use targets::Targets;

/// Every fault of a run.
pub(crate) struct Injector {
    seed: u64,
    faults: Vec<Injected>,
    targets: Targets,
}

#[derive(Clone)]
struct Injected {
    fault: Fault,
    lasts: Option<Span>,
    state: State,
    nodes: Vec<NodeId>,
    /// The number of steps taken. An alternating fault is in effect after an odd number.
    steps: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Scheduled,
    Active,
    Ended,
}

impl Injector {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            faults: Vec::new(),
            targets: Targets::default(),
        }
    }

    /// Registers a fault, which waits for [`FaultEvent::Begin`].
    pub(crate) fn add(&mut self, fault: Fault, lasts: Option<Span>) -> FaultId {
        let id = FaultId(u32::try_from(self.faults.len()).unwrap_or(u32::MAX));
        self.faults.push(Injected {
            fault,
            lasts,
            state: State::Scheduled,
            nodes: Vec::new(),
            steps: 0,
        });
        id
    }

    /// Advances a fault. An event that does not fit its state is ignored, as is an unknown ID.
    pub(crate) fn handle(&mut self, machines: &mut Machines<'_>, id: FaultId, event: FaultEvent) {
        let Some(it) = self.faults.get_mut(id.0 as usize) else {
            return;
        };
        match (event, it.state) {
            (FaultEvent::Begin, State::Scheduled) => self.begin(machines, id),
            (FaultEvent::Step, State::Active) => self.step(machines, id),
            (FaultEvent::ReachNode(index), State::Active) => apply_to_node(machines, it, index),
            (FaultEvent::End, State::Active) => self.end(machines, id),
            (FaultEvent::End, _) => it.state = State::Ended,
            _ => {}
        }
    }

    fn begin(&mut self, machines: &mut Machines<'_>, id: FaultId) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ (u64::from(id.0) << 32));
        let it = &mut self.faults[id.0 as usize];
        it.state = State::Active;
        if let Some(target) = it.fault.target() {
            it.nodes = self
                .targets
                .draw(machines.env, machines.api, target, &mut rng);
        }
        if matches!(it.fault, Fault::Hold { .. }) {
            // A host that has not registered yet has no Node to annotate.
            let store = machines.api.store();
            it.nodes.retain(|node| store.get(*node).is_some());
        }
        let Injected {
            fault,
            lasts,
            nodes,
            ..
        } = it.clone();
        self.targets.record_targeted(&nodes);
        machines.env.record(What::FaultBegan {
            id,
            fault: fault.clone(),
            nodes: nodes.clone(),
        });
        if let Some(lasts) = lasts {
            schedule(machines.env, lasts, id, FaultEvent::End);
        }
        let env = &mut *machines.env;
        match &fault {
            Fault::Crash { .. } => nodes.iter().for_each(|node| machines.power_off(*node)),
            Fault::Sick { .. }
            | Fault::RestartLoop { .. }
            | Fault::Roll { .. }
            | Fault::Shutdown { .. } => {
                self.step(machines, id);
            }
            Fault::Kubelet { state, .. } => {
                for node in nodes {
                    machines.kubelets.set_state(node, *state);
                }
            }
            Fault::Stop { over, .. } => spread(env, id, nodes.len(), *over, &mut rng),
            Fault::Join { count, over, .. } => spread(env, id, *count as usize, *over, &mut rng),
            Fault::Cut { to, .. } | Fault::Loss { to, .. } => {
                let to = self.targets.draw(env, machines.api, to, &mut rng);
                paths::add_rules(env, id, &fault, &nodes, &to);
            }
            Fault::Partition { .. } | Fault::Mtu { .. } => {
                paths::add_rules(env, id, &fault, &nodes, &[]);
            }
            Fault::Remove { grace, .. } => {
                for node in nodes {
                    machines.api.taint_for_deletion(env, node);
                }
                schedule(env, *grace, id, FaultEvent::Step);
            }
            _ => self.toggle(machines, &fault, &nodes, true),
        }
        machines.update_ground_truth();
    }

    fn end(&mut self, machines: &mut Machines<'_>, id: FaultId) {
        let it = &mut self.faults[id.0 as usize];
        it.state = State::Ended;
        let Injected {
            fault,
            nodes,
            steps,
            ..
        } = it.clone();
        machines.env.record(What::FaultEnded { id });
        match fault {
            Fault::Crash { returns, .. } => {
                nodes.iter().for_each(|node| machines.boot(*node, returns));
            }
            Fault::Shutdown { .. } => shutdown::end(machines, &nodes, steps),
            Fault::Sick { .. } if steps % 2 == 1 => set_stalled(machines, &nodes, false),
            Fault::RestartLoop { .. } => machines.start_on(&nodes, Part::Agent),
            Fault::Kubelet { drops_healthz, .. } => {
                for node in nodes {
                    restore_kubelet(machines, node, drops_healthz);
                }
            }
            Fault::Stop { part, .. } => machines.start_on(&nodes, part),
            Fault::Cut { .. }
            | Fault::Partition { .. }
            | Fault::Loss { .. }
            | Fault::Mtu { .. } => machines.env.net.remove(id),
            _ => self.toggle(machines, &fault, &nodes, false),
        }
        machines.update_ground_truth();
    }

    /// Begins or ends a fault whose end simply reverses its beginning.
    fn toggle(&self, machines: &mut Machines<'_>, fault: &Fault, nodes: &[NodeId], on: bool) {
        match *fault {
            Fault::Freeze { part, .. } => set_frozen(machines, nodes, part, on),
            Fault::Slow { per_packet, .. } => {
                let cost = if on { per_packet } else { Span::ZERO }.duration();
                machines.change_on(nodes, Part::Host, |it| it.cpu().set_packet_cost(cost));
            }
            Fault::Starve { quota, .. } => {
                let quota = on.then_some(quota);
                machines.change_on(nodes, Part::Host, |it| it.cpu().set_quota(quota));
            }
            Fault::Liar { .. } if on => {
                for member in machines.members_on(nodes, Part::Agent) {
                    machines.processes.get_mut(member).set_lies(true);
                    let env = &mut *machines.env;
                    env.set_timer(member, Duration::ZERO, ProcessEvent::SendFalseReports);
                }
            }
            Fault::Liar { .. } => machines.change_on(nodes, Part::Agent, |it| it.set_lies(false)),
            Fault::ClockStep { by, back, .. } => {
                let ms = i64::try_from(by.as_micros() / 1_000).unwrap_or(i64::MAX / 4);
                // The end of the fault reverses the step.
                let ms = if back == on { -ms } else { ms };
                for node in nodes {
                    machines.env.hosts.step_clock(*node, ms);
                }
            }
            Fault::Weather { .. } | Fault::ApiSlow { .. } | Fault::WatchLag { .. } => {
                self.apply_worst(machines);
            }
            Fault::ApiDown => machines.api.set_down(on),
            Fault::Pause => machines.api.set_paused(on),
            Fault::RequestsDenied => machines.api.set_requests_denied(on),
            Fault::DeafWatch { .. } => {
                let now = machines.env.now();
                for node in nodes {
                    machines.kubelets.set_watch_stalled(now, *node, on);
                }
            }
            Fault::TokenRejected { .. } => {
                for node in nodes {
                    machines.kubelets.set_token_rejected(*node, on);
                }
            }
            Fault::Hold { .. } => {
                for node in nodes {
                    machines.api.set_hold(machines.env, *node, on);
                }
            }
            // `begin` and `end` handle these. A roll, a join and a removal are not undone.
            Fault::Crash { .. }
            | Fault::Sick { .. }
            | Fault::Kubelet { .. }
            | Fault::Stop { .. }
            | Fault::Shutdown { .. }
            | Fault::RestartLoop { .. }
            | Fault::Cut { .. }
            | Fault::Partition { .. }
            | Fault::Loss { .. }
            | Fault::Mtu { .. }
            | Fault::Roll { .. }
            | Fault::Join { .. }
            | Fault::Remove { .. } => {}
        }
    }

    /// Sets each cluster-wide rate and delay to the worst value among the active faults.
    fn apply_worst(&self, machines: &mut Machines<'_>) {
        let [mut lost, mut duplicated, mut reordered] = [Ppm::ZERO; 3];
        let [mut latency, mut watch_lag] = [Duration::ZERO; 2];
        for it in self.faults.iter().filter(|it| it.state == State::Active) {
            match it.fault {
                Fault::Weather {
                    loss,
                    duplicate,
                    reorder,
                } => {
                    lost = lost.max(loss);
                    duplicated = duplicated.max(duplicate);
                    reordered = reordered.max(reorder);
                }
                Fault::ApiSlow { by } => latency = latency.max(by.duration()),
                Fault::WatchLag { by } => watch_lag = watch_lag.max(by.duration()),
                _ => {}
            }
        }
        machines
            .env
            .net
            .set_impairments(lost, duplicated, reordered);
        machines.api.set_delays(latency, watch_lag);
    }

    fn step(&mut self, machines: &mut Machines<'_>, id: FaultId) {
        let it = &mut self.faults[id.0 as usize];
        let (nodes, step) = (&it.nodes, it.steps);
        it.steps += 1;
        let on = step.is_multiple_of(2);
        let wait = match it.fault {
            Fault::Sick { held, free, .. } => {
                set_stalled(machines, nodes, on);
                if held == Span::ZERO {
                    return;
                }
                if on { held } else { free }
            }
            Fault::RestartLoop { every, up, .. } if on => {
                machines.stop_on(nodes, Part::Agent, false);
                Span::from_micros(every.as_micros().saturating_sub(up.as_micros()))
            }
            Fault::RestartLoop { up, .. } => {
                machines.start_on(nodes, Part::Agent);
                up
            }
            Fault::Roll { at_once, down } => {
                if !roll(machines, step, at_once) {
                    return self.end(machines, id);
                }
                down
            }
            Fault::Shutdown { grace, halt, .. } => {
                match shutdown::step(machines, nodes, step, grace, halt) {
                    Some(wait) => wait,
                    None => return machines.update_ground_truth(),
                }
            }
            Fault::Remove { .. } => {
                for node in nodes {
                    machines.power_off(*node);
                    machines.delete_node(*node);
                }
                return;
            }
            _ => return,
        };
        machines.update_ground_truth();
        schedule(machines.env, wait, id, FaultEvent::Step);
    }
}

fn schedule(env: &mut Env, delay: Span, id: FaultId, event: FaultEvent) {
    let event = Event::Fault(id, event);
    env.scheduler.after(delay.duration(), event);
}

/// Schedules a [`FaultEvent::ReachNode`] for each of `count` nodes, at random times within `over`.
fn spread(env: &mut Env, id: FaultId, count: usize, over: Span, rng: &mut Xoshiro256PlusPlus) {
    for index in 0..count {
        let delay = match over.as_micros() {
            0 => 0,
            over => rng.random_range(0..over),
        };
        schedule(
            env,
            Span::from_micros(delay),
            id,
            FaultEvent::ReachNode(index),
        );
    }
}

fn apply_to_node(machines: &mut Machines<'_>, it: &Injected, index: usize) {
    match it.fault {
        Fault::Stop { part, goodbye, .. } => {
            let node = it.nodes.get(index).copied();
            machines.stop_on(node.as_slice(), part, goodbye);
        }
        Fault::Join { address_of, .. } => {
            let hosts = &machines.env.hosts;
            // An address that is in use is not given out again.
            let address = address_of
                .filter(|_| index == 0)
                .map(|node| hosts.address(NodeId(node)))
                .filter(|address| !hosts.is_in_use(*address));
            machines.join(address);
        }
        _ => {}
    }
}

fn set_frozen(machines: &mut Machines<'_>, nodes: &[NodeId], part: Part, on: bool) {
    for node in nodes {
        match part {
            Part::Host => machines.env.hosts.set_frozen(*node, on),
            Part::Kubelet => machines.kubelets.set_frozen(*node, on),
            Part::Agent | Part::Aggregator => {}
        }
    }
    machines.change_on(nodes, part, |process| {
        if part != Part::Host {
            process.set_frozen(on);
        }
    });
}

fn set_stalled(machines: &mut Machines<'_>, nodes: &[NodeId], on: bool) {
    for node in nodes {
        if on {
            machines.env.hosts.begin_stall(*node);
        } else {
            machines.end_stall(*node);
        }
    }
}

fn restore_kubelet(machines: &mut Machines<'_>, node: NodeId, drops_healthz: bool) {
    if drops_healthz {
        machines.kubelets.disable_healthz(node);
    }
    if machines.env.hosts.has_power(node) {
        machines.start_kubelet(node);
    } else {
        machines.kubelets.set_state(node, KubeletState::Running);
    }
}

/// Starts the previous batch of a rolling restart and stops the next. Returns `false` when done.
fn roll(machines: &mut Machines<'_>, step: usize, at_once: Ppm) -> bool {
    let env = &*machines.env;
    let has_agent =
        |node: &NodeId| env.hosts.has_power(*node) && env.members.agent_on(*node).is_some();
    let all: Vec<NodeId> = env.hosts.ids().filter(has_agent).collect();
    let size = at_once.of(all.len()).max(1);
    let batch = |index| all.chunks(size).nth(index).unwrap_or_default();
    let previous = step.checked_sub(1).map(batch);
    machines.start_on(previous.unwrap_or_default(), Part::Agent);
    for node in batch(step) {
        machines.api.delete_pod(machines.env, *node);
    }
    machines.stop_on(batch(step), Part::Agent, true);
    previous.is_none_or(|previous| !previous.is_empty())
}
