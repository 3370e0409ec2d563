//! Builds a world's cluster and brings it to its initial state.

use std::time::Duration;

use swimlet_protocol::Role;

use super::World;
use crate::api::ApiServer;
use crate::env::Env;
use crate::event::Event;
use crate::machines::Machines;
use crate::process::Processes;
use crate::record::{NodeId, What};
use swimlet_scenario::Start;

/// Members that are given the member table start within one probe period.
const PRELOADED_WITHIN: Duration = Duration::from_secs(1);
/// Other members start within this time, or at [`STARTS_PER_SECOND`] if that takes longer.
const STARTED_WITHIN: Duration = Duration::from_secs(3);
/// The rate of handshakes that three aggregators can sustain.
const STARTS_PER_SECOND: u32 = 250;
/// How often a forming cluster is checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A new leader decides nothing for one failure threshold; this is longer than that of `cautious`.
const LED_FOR: Duration = Duration::from_secs(20);
/// A cluster that has not formed by then is used as it is, and its scenario shows why.
const FORMED_WITHIN: Duration = Duration::from_secs(300);
/// The run begins at a random time within this, so that faults meet timers at any phase.
const PHASE: Duration = Duration::from_secs(10);

pub(super) fn set_up(world: &mut World) {
    build(&mut world.parts().0);
    let start = world.topology().start;
    // A member needs another one to join through.
    let preload = start == Start::Formed && world.topology().aggregators > 1;
    schedule_starts(&mut world.env, preload);
    if start == Start::Cold {
        return;
    }
    world.record_views(false);
    world.kubelets.set_registers_with_lease(true);
    if preload {
        let table = world.processes.preload(&world.env);
        world.links.set_instant_join(Some(table));
        world.run_for(PRELOADED_WITHIN);
        world.links.set_instant_join(None);
        world.processes.end_preload();
    }
    run_until_formed(world);
    let phase = world.env.net.random(PHASE);
    world.run_for(phase);
    world.kubelets.set_registers_with_lease(false);
    world.record_views(true);
    world.began = world.now();
    world.take_records();
    if let Some(member) = world.leader() {
        world.env.record(What::Leads { member });
    }
}

fn build(machines: &mut Machines<'_>) {
    let topology = machines.env.topology().clone();
    let agents = topology.nodes - topology.agentless;
    for index in 0..topology.nodes {
        machines.add_host(None, index >= agents);
    }
    for node in (0..agents).map(NodeId) {
        machines.add_member(node, Role::Agent);
    }
    for node in (0..u32::from(topology.aggregators)).map(NodeId) {
        machines.add_member(node, Role::Aggregator);
    }
    machines.processes.share_names(machines.env);
    machines.update_ground_truth();
}

fn schedule_starts(env: &mut Env, preload: bool) {
    let within = if preload {
        PRELOADED_WITHIN
    } else {
        let paced = u64::from(env.members.count() / STARTS_PER_SECOND);
        Duration::from_secs(paced).max(STARTED_WITHIN)
    };
    for node in env.hosts.ids() {
        let start = Event::StartKubelet { node, boot: 0 };
        env.scheduler.after(env.net.random(within), start);
    }
    for member in env.members.ids() {
        // Preloaded agents link to an aggregator at once, so those start first.
        let delay = if preload && env.members.role(member) == Role::Aggregator {
            Duration::ZERO
        } else {
            env.net.random(within)
        };
        let start = Event::StartProcess { member, boot: 0 };
        env.scheduler.after(delay, start);
    }
    ApiServer::schedule_monitor(env);
}

fn run_until_formed(world: &mut World) {
    let end = world.now() + FORMED_WITHIN;
    let mut led_since = None;
    while world.now() < end {
        world.run_for(CHECK_EVERY);
        let (now, leader) = (world.now(), world.leader());
        if led_since.is_none_or(|(who, _)| Some(who) != leader) {
            led_since = leader.map(|leader| (leader, now));
        }
        let is_led = led_since.is_some_and(|(_, since)| now.since(since) >= LED_FOR)
            || world.topology().aggregators == 0;
        if is_led && is_formed(&world.env, &world.processes) {
            return;
        }
    }
}

/// Whether every member knows all others and has its baselines, and every judge sees every agent.
fn is_formed(env: &Env, processes: &Processes) -> bool {
    let others = env.members.count() as usize - 1;
    let agents = env.topology().nodes - env.topology().agentless;
    env.members.ids().all(|member| {
        let Some(instance) = processes.instance(member) else {
            return false;
        };
        let stats = instance.mesh().stats();
        let knows_all = stats.members as usize == others && stats.members_alive as usize == others;
        let seen = instance.judge().map(|judge| judge.seen());
        let ports = if seen.is_some() { agents } else { 1 };
        knows_all
            && seen.is_none_or(|seen| seen.alive == agents && seen.of == agents)
            && instance.baselines(env.now()) >= ports as usize
    })
}
