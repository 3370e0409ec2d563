//! Routine work, such as drains, reboots and removals, and the invariants about it.

use swimlet_fence::{Action, Circumstances, Evidence, Leader, Phase, Power, Ready, Reason};

use crate::world::World;
use crate::{Run, Worker, seconds};

const PLANNED_DELAY_S: i64 = 150;

#[derive(Clone, Copy)]
enum Work {
    Drain,
    Uncordon,
    ShutDown,
    Remove,
    /// High availability restarts the machine between two readings.
    Restart,
}

/// Some kinds are twice as likely as the others.
const WORK: [Work; 8] = [
    Work::Drain,
    Work::Drain,
    Work::Uncordon,
    Work::ShutDown,
    Work::ShutDown,
    Work::Remove,
    Work::Restart,
    Work::Restart,
];

impl World {
    /// Lets an operator, an autoscaler or a hypervisor work on one node.
    pub(crate) fn do_routine_work(&mut self) {
        let (now, random) = (self.now, &mut self.random);
        let index = random.below(self.hosts.len() as i64) as usize;
        let (host, api) = (&mut self.hosts[index], &mut self.api[index]);
        let is_in_service = host.last_answer == now
            && host.runs(now)
            && api.node.ready == Ready::True
            && api
                .fence
                .as_ref()
                .is_none_or(|fence| fence.phase.has_ended());
        match random.pick(&WORK) {
            Work::Drain if is_in_service => {
                api.cordoned = true;
                // The pod that will reboot the node survives the drain.
                if random.one_in(2) {
                    (api.pod, host.runs_pod) = (None, None);
                }
                api.node.heartbeat = format!("drain at {now}");
                api.node_version += 1;
                api.attached_until = now + random.pick(&[5, 400]);
            }
            Work::Uncordon if is_in_service => api.cordoned = false,
            Work::ShutDown if is_in_service => {
                host.power_off();
                // Without graceful node shutdown, only the cordon announces it.
                if !api.cordoned || random.one_in(2) {
                    host.shut_down_at = Some(now);
                    api.node.heartbeat = format!("shutdown at {now}");
                    api.node_version += 1;
                }
                // A reboot, which may hang in the firmware.
                if random.one_in(2) {
                    host.power_on(now);
                    host.cut_off = random.one_in(2);
                }
            }
            Work::Remove => api.being_removed = random.one_in(3),
            Work::Restart if host.cut_off && host.runs(now) => {
                host.power_off();
                host.power_on(now);
            }
            _ => {}
        }
    }

    pub(crate) fn circumstances(&self, index: usize) -> Circumstances {
        let api = &self.api[index];
        // The signs of a shutdown are lost as soon as the fence has stored it.
        let is_stored = api.record.planned
            && (api.fence.as_ref()).is_some_and(|fence| fence.heartbeat == api.node.heartbeat);
        Circumstances {
            shut_down: self.hosts[index].shut_down_at.is_some() && !is_stored,
            cordoned: api.cordoned,
            being_removed: api.being_removed,
            without_workload: api.pod.is_none(),
            has_volumes: self.now < api.attached_until,
            planned_power_off_delay: seconds(PLANNED_DELAY_S),
            record: api.record.clone(),
            ..Circumstances::default()
        }
    }

    /// During routine work, agents have left and a third pool has reached its `maxMarked`. That
    /// never ends, so a fence that it blocked would make no progress.
    pub(crate) fn breaker_blocks(&self) -> bool {
        let breakers = [
            ("minority", self.circuit_breaker),
            ("covered-by-none", self.has_routine_work),
            ("share", self.has_routine_work),
        ];
        (breakers.iter()).any(|(label, tripped)| *tripped && Leader::breaker_blocks(label, false))
    }

    /// Whether routine work explains the node's conditions.
    pub(crate) fn is_excused(&self, index: usize) -> bool {
        let node = &self.api[index].node;
        node.held || node.in_maintenance || self.hosts[index].shut_down_at.is_some()
    }

    pub(crate) fn is_empty(&self, index: usize) -> bool {
        self.api[index].pod.is_none() && self.now >= self.api[index].attached_until
    }

    /// The onset of a condition that no reboot clears.
    pub(crate) fn stale_onset(&self, index: usize) -> Option<i64> {
        let host = &self.hosts[index];
        host.fault
            .filter(|_| host.keeps_condition)
            .map(|(_, onset)| onset)
    }
}

impl Worker {
    /// Reads the power. Only a hypervisor reports an uptime.
    pub(crate) fn read_power(&mut self, world: &World, node: usize) {
        let Some(fence) = &world.api[node].fence else {
            return;
        };
        let (now, readings) = (world.now, world.read_power(node));
        let is_on = readings
            .iter()
            .any(|(reading, ..)| reading.power == Power::On);
        self.memory.assess(seconds(now), fence, readings);
        let mut since = self.known_on.map_or(now, |(since, _)| since);
        let has_uptime = is_on && world.evidence != Evidence::Machine;
        if let Some(start) = world.hosts[node].on_since.filter(|_| has_uptime) {
            self.memory.started(seconds(start.max(0)));
            since = since.max(start);
        }
        self.known_on = is_on.then_some((since, now));
    }
}

impl Run<'_> {
    pub(crate) fn check_routine_decision(&self, worker: &Worker, node: usize, action: &Action) {
        let world = &self.world;
        let (host, api) = (&world.hosts[node], &world.api[node]);
        let require = |holds, invariant| self.require(holds, node, invariant);
        let Some(fence) = &api.fence else { return };
        let left = host.shut_down_at.is_some() || (api.cordoned && fence.repair.is_none());
        let is_idle = (left || api.being_removed)
            && world.is_empty(node)
            && fence.repair.is_none()
            && api.confirmed_off.is_none();
        match action {
            Action::PowerOff(_) if fence.is_repairing() => {
                let is_second = api.cut_for.is_some_and(|(onset, boots)| {
                    world.stale_onset(node) == Some(onset) && boots != host.boots
                });
                require(!is_second, "one onset gets one repair");
            }
            Action::PowerOff(_) => {
                let on_for = worker.known_on.map_or(0, |(since, until)| until - since);
                let delay = world.policies[node % 2].power_off_delay;
                require(
                    seconds(on_for) >= delay,
                    "it was known to be on for the delay",
                );
                require(
                    !left || on_for >= PLANNED_DELAY_S,
                    "a planned absence gets its delay",
                );
            }
            Action::PowerOn(_) => {
                require(!left, "a node that left on purpose stays off");
                require(!api.being_removed, "a node that is being removed stays off");
            }
            Action::Save(next) if next.phase == Phase::Admitted => {
                require(!is_idle, "an empty node that left takes no budget");
            }
            Action::Save(next) if next.reason == Reason::OthersUnhealthy => {
                require(
                    self.has_doubt_about_pool(node),
                    "routine work blocks no repair",
                );
            }
            Action::Wait if is_idle && fence.phase == Phase::Pending => {
                let stalls = fence.reason.is_stalled_after(seconds(i64::MAX));
                require(!stalls, "an empty node that left never stalls");
            }
            _ => {}
        }
    }

    fn has_doubt_about_pool(&self, node: usize) -> bool {
        let world = &self.world;
        let casts_doubt = |other: usize| {
            let fence = world.api[other].fence.as_ref();
            let repair = fence.filter(|fence| fence.repair.is_some() && !fence.phase.has_ended());
            let is_unhealthy = world.has_symptoms(other) || repair.is_some();
            (is_unhealthy && !world.is_excused(other))
                || repair.is_some_and(|fence| fence.phase != Phase::Pending)
                || fence.is_some_and(|fence| fence.last_repair_time.is_some())
        };
        world.peers(node).any(casts_doubt) || world.deletion(node).last.is_some()
    }
}
