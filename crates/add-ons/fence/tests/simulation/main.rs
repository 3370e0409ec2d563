//! Drives the fencing rules through random schedules, and checks invariants against the true state
//! of the machines.
//!
//! Two fencers run at once, as if the election had failed. Each acts on facts that are up to two
//! seconds old, loses writes, stalls and is killed at random. A failure prints its seed.

mod faults;
mod repair;
mod routine;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use swimlet_fence::{
    Action, Evidence, Fence, Memory, Phase, PowerOn, Ready, Reason, Record, decide,
};
use world::{Bmc, World};

/// With the system's allocator, building the facts takes half of the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The longest patience of a reason, and time for the steps before it.
const STALLED_WITHIN_S: i64 = 1100;

/// What a fencer keeps in memory about one node.
#[derive(Default)]
struct Worker {
    busy_until: i64,
    memory: Memory,
    next: Option<Decided>,
    /// From when until when its readings show that the machine was on.
    known_on: Option<(i64, i64)>,
}

/// An action, and the versions of the objects that it was decided on.
struct Decided {
    action: Action,
    record: Record,
    node_uid: u64,
    node_version: u64,
    fence_version: u64,
    pod: Option<u64>,
    policy_version: u64,
}

/// What the schedules reached, so that the test cannot pass by doing nothing.
#[derive(Default)]
struct Coverage {
    reasons: BTreeSet<Reason>,
    killed_in: BTreeSet<Phase>,
    recreated_in: BTreeSet<Phase>,
    releases: u32,
    /// The releases that followed a power cut of a host that answered.
    repairs: u32,
    deletions: u32,
    /// The reasons with which the fences of dead nodes were stalled when the faults had settled.
    stalled: BTreeSet<Reason>,
}

struct Run<'a> {
    seed: u64,
    world: World,
    /// Each fencer's workers, by node.
    fencers: [Vec<Worker>; 2],
    /// Whether fencers stall and lose writes.
    faulty: bool,
    /// When each node's fence entered its phase.
    phase_times: Vec<i64>,
    coverage: &'a mut Coverage,
}

fn seconds(count: i64) -> Duration {
    Duration::from_secs(count as u64)
}

impl Run<'_> {
    #[track_caller]
    fn require(&self, holds: bool, node: usize, invariant: &str) {
        let World {
            now, hosts, api, ..
        } = &self.world;
        let (seed, host, api) = (self.seed, &hosts[node], &api[node]);
        assert!(
            holds,
            "seed {seed}, {now} s: {invariant}\n{host:?}\n{api:#?}"
        );
    }

    fn phase(&self, node: usize) -> Option<Phase> {
        self.world.api[node].fence.as_ref().map(|fence| fence.phase)
    }

    fn second(&mut self) {
        self.world.tick();
        let nodes = 0..self.world.hosts.len();
        self.world.tick_repairs(self.faulty);
        let calm_s = self
            .world
            .repairs
            .as_ref()
            .map_or(3, |repairs| repairs.calm_s);
        if self.faulty && self.world.random.one_in(calm_s) {
            let before: Vec<_> = (nodes.clone())
                .map(|n| (self.world.api[n].uid, self.phase(n)))
                .collect();
            self.world.disturb();
            for (api, (uid, phase)) in self.world.api.iter().zip(before) {
                self.coverage
                    .recreated_in
                    .extend(phase.filter(|_| api.uid != uid));
            }
        }
        if self.faulty && self.world.has_routine_work && self.world.random.one_in(20 + calm_s) {
            self.world.do_routine_work();
        }
        for fencer in 0..2 {
            let killed = self.faulty && self.world.random.one_in(50 * calm_s);
            let back_at = self.world.now + self.world.random.below(60);
            for node in nodes.clone() {
                if !killed && self.world.now < self.fencers[fencer][node].busy_until {
                    continue;
                }
                let mut worker = std::mem::take(&mut self.fencers[fencer][node]);
                if killed {
                    self.coverage.killed_in.extend(self.phase(node));
                    worker = Worker::default();
                    worker.busy_until = back_at;
                }
                self.work(fencer, &mut worker, node);
                self.fencers[fencer][node] = worker;
            }
        }
    }

    fn work(&mut self, fencer: usize, worker: &mut Worker, node: usize) {
        let now = self.world.now;
        if now < worker.busy_until {
            return;
        }
        if let Some(decided) = worker.next.take() {
            self.perform(worker, node, decided);
            let stalls = self
                .world
                .repairs
                .as_ref()
                .map_or(8, |repairs| 8 * repairs.calm_s);
            if self.faulty && self.world.random.one_in(stalls) {
                worker.busy_until = now + self.world.random.below(60);
                return;
            }
        }
        let api = &self.world.api[node];
        let episode = (api.fence.as_ref()).map(|fence| (api.fence_uid.to_string(), fence.episode));
        let mut facts = self.world.facts(node);
        facts.drop_repaired_symptoms();
        worker.memory.recall(seconds(now), episode, &mut facts);
        (worker.memory).recall_repair(seconds(now), api.fence.as_ref(), &mut facts);
        facts.health.runs_this_fencer = node == faults::FENCER_HOSTS[fencer];
        facts.deletion.released_for_s = now - self.phase_times[node];
        let action = decide(api.fence.as_ref(), &facts);
        let record = match &action {
            Action::Save(next) => facts.record_for(api.fence.as_ref(), next),
            _ => Record::default(),
        };
        self.check_routine_decision(worker, node, &action);
        self.check_repair_decision(fencer, node, &action);
        self.check_decision(node, &action);
        worker.next = Some(Decided {
            action,
            record,
            node_uid: api.uid,
            node_version: api.node_version,
            fence_version: api.fence_version,
            pod: api.pod,
            policy_version: self.world.policy_version(node),
        });
        worker.busy_until = now + 1 + self.world.random.below(2);
    }

    /// The invariants about what was true when an action was decided.
    fn check_decision(&self, node: usize, action: &Action) {
        let world = &self.world;
        let (api, policy) = (&world.api[node], &world.policies[node % 2]);
        let silent = seconds(world.now - world.hosts[node].last_answer);
        let require = |holds, invariant| self.require(holds, node, invariant);
        // `check_repair_decision` has the invariants that replace those about silence.
        let repairs = matches!(action, Action::PowerOff(_))
            && api.fence.as_ref().is_some_and(Fence::is_repairing);
        match action {
            Action::PowerOff(_) => {
                require(
                    repairs || silent >= policy.power_off_delay,
                    "the power is cut only after the delay",
                );
                require(
                    node >= 3 || world.quorum_without(node),
                    "etcd keeps its quorum",
                );
                require(!world.read_only, "a read-only method sends no command");
            }
            Action::PowerOn(_) => {
                let drained = api.pod.is_none() && world.now >= api.attached_until;
                require(
                    drained,
                    "a machine is powered on only without pods and volumes",
                );
                require(
                    policy.power_on != PowerOn::Never,
                    "the policy allows the power-on",
                );
                require(!world.read_only, "a read-only method sends no command");
            }
            Action::ReleasePods => require(api.node.taint.ours, "the taint comes before the pods"),
            Action::Taint | Action::DeleteNode => {}
            _ => return,
        }
        require(policy.enforce, "observe mode changes nothing");
        let confirmed = silent >= seconds(5) && !world.leader_down && !world.undecided;
        let by_operator =
            world.facts(node).confirmed_off.is_some() && !matches!(action, Action::PowerOff(_));
        require(
            repairs || confirmed || by_operator,
            "the leader or an operator has confirmed the failure",
        );
        require(
            repairs || matches!(api.node.ready, Ready::Marked | Ready::Unknown),
            "the node is Unknown",
        );
        let held = api.node.held || api.node.in_maintenance || api.node.taint.foreign;
        require(
            !held && (world.leader_down || !(world.paused || world.circuit_breaker)),
            "nothing blocks the fence",
        );
        require(
            self.phase(node).is_some_and(Phase::is_acting),
            "the fence is in the budget",
        );
    }

    fn perform(&mut self, worker: &mut Worker, node: usize, decided: Decided) {
        let now = self.world.now;
        let lost = self.faulty && self.world.random.one_in(10);
        worker.memory.attempted(seconds(now), &decided.action);
        if decided.action == Action::ReadPower {
            worker.read_power(&self.world, node);
            return;
        }
        if !lost {
            self.perform_repair(node, &decided);
        }
        let is_hypervisor = self.world.evidence != Evidence::Machine;
        let delay = 1 + self.world.random.below(15);
        let (host, api) = (&mut self.world.hosts[node], &mut self.world.api[node]);
        let (runs, obeys) = (host.runs(now), host.bmc == Bmc::Working);
        let is_up = host.on_since.is_some() && !host.suspended;
        let node_is_current = api.node_version == decided.node_version;
        match decided.action {
            _ if lost => {}
            Action::Save(fence) if api.fence_version == decided.fence_version => {
                self.world.api[node].record = decided.record;
                self.save(node, fence);
            }
            Action::PowerOff(_) if is_hypervisor && !(obeys && is_up) => {}
            Action::PowerOff(method) if is_hypervisor => {
                host.power_off();
                worker.memory.cut(&method);
            }
            Action::PowerOff(_) => {
                host.off_at = host.off_at.or(obeys.then_some(now + delay));
            }
            Action::PowerOn(_) if obeys => host.power_on(now),
            Action::Taint | Action::Untaint if node_is_current => {
                api.node.taint.ours = decided.action == Action::Taint;
                api.node_version += 1;
                let tainted = api.node.taint.ours;
                self.require(!(tainted && runs), node, "a running host is never tainted");
            }
            Action::ReleasePods if api.uid == decided.node_uid && api.pod == decided.pod => {
                let double_run = host.runs_pod.is_some();
                (api.pod, api.attached_until) = (None, now + delay);
                self.coverage.releases += 1;
                self.coverage.repairs += u32::from(api.repaired_at.is_some());
                self.require(
                    !double_run,
                    node,
                    "a pod and its replacement never run at once",
                );
                self.require(!runs, node, "nothing is released while the host runs");
            }
            _ => {}
        }
    }

    fn save(&mut self, node: usize, fence: Fence) {
        self.coverage.reasons.insert(fence.reason);
        let starts = self.phase(node) == Some(Phase::Admitted) && fence.phase.is_acting();
        let was_cutting = self.phase(node) == Some(Phase::PoweringOff);
        if self.phase(node) != Some(fence.phase) {
            self.phase_times[node] = self.world.now;
        }
        let api = &mut self.world.api[node];
        let earlier = api
            .fence
            .replace(fence.clone())
            .map(|fence| fence.start_times);
        api.fence_version += 1;

        let world = &self.world;
        let policy = &world.policies[node % 2];
        let require = |holds, invariant| self.require(holds, node, invariant);
        let acting = |n: &usize| self.phase(*n).is_some_and(Phase::is_acting);
        let pool = (node % 2..world.api.len()).step_by(2);
        require(
            pool.clone().filter(acting).count() <= policy.max_fenced,
            "the budget holds",
        );
        require(
            (0..3).filter(acting).count() <= 1,
            "one control-plane node at a time",
        );
        if fence.phase == Phase::Aborted && fence.reason != Reason::Unfenced {
            require(
                world.hosts[node].off_at.is_none() || !was_cutting,
                "a fence keeps its place while its power command is in flight",
            );
        }
        if let (true, Some(start)) = (starts, fence.start_times.last()) {
            let others = pool
                .filter(|n| *n != node)
                .filter_map(|n| world.api[n].fence.as_ref());
            let mut starts = others.flat_map(|other| &other.start_times);
            require(
                starts.all(|other| (start - other).abs() >= policy.cooldown_s),
                "the cool-down holds",
            );
            let earlier = earlier.unwrap_or_default();
            let repeats = earlier.iter().filter(|other| start - **other < 600).count();
            let allowed =
                repeats < policy.repeat_limit || world.facts(node).confirmed_off.is_some();
            require(allowed, "repeated fences stop");
        }
    }

    /// Repairs and deletions free a place in the budget at any time, so a fence may just be under way.
    fn let_finish(&mut self, node: usize) {
        for _ in 0..200 {
            let reason = self.world.api[node]
                .fence
                .as_ref()
                .map(|fence| fence.reason);
            let is_under_way = matches!(
                reason,
                Some(Reason::NotConfirmed | Reason::CoolingDown | Reason::PowerOffDelay)
            ) || matches!(
                self.phase(node),
                Some(Phase::Admitted | Phase::PoweringOff | Phase::Releasing)
            );
            if self.world.repairs.is_none() || !is_under_way {
                return;
            }
            self.second();
        }
    }

    /// Whatever faults remain, a dead node is released, or its fence is stalled.
    fn check_no_dead_end(&mut self, node: usize) {
        self.let_finish(node);
        let world = &self.world;
        if world.hosts[node].on_since.is_some() || !world.policies[node % 2].enforce {
            return;
        }
        let fence = world.api[node].fence.as_ref();
        let in_phase = seconds(world.now - self.phase_times[node]);
        let stalled = fence.filter(|fence| fence.reason.is_stalled_after(in_phase));
        let released = world.api[node].pod.is_none()
            && matches!(self.phase(node), Some(Phase::Released | Phase::Returning));
        let unfenced = fence.is_some_and(|fence| fence.reason == Reason::Unfenced);
        let is_idle = fence.is_some_and(|fence| fence.reason == Reason::NothingToRelease);
        self.coverage
            .stalled
            .extend(stalled.map(|fence| fence.reason));
        self.require(
            released || unfenced || (is_idle && world.is_empty(node)) || stalled.is_some(),
            node,
            "a dead node is released, or its fence is stalled",
        );
    }

    /// Once the faults end, a failed node is released unless a limit or its policy prevents that.
    fn check_progress(&mut self, node: usize) {
        self.let_finish(node);
        let Some(fence) = &self.world.api[node].fence else {
            return;
        };
        // Nothing proves that a suspended machine is off, and observe mode stops no machine.
        let (host, policy) = (&self.world.hosts[node], &self.world.policies[node % 2]);
        let maybe_suspended = self.world.evidence != Evidence::Machine && !policy.enforce;
        let explained = match fence.phase {
            _ if fence.is_repairing() && !fence.phase.has_ended() => return,
            _ if fence.reason == Reason::NoProof => host.suspended || maybe_suspended,
            Phase::Pending if fence.reason == Reason::NothingToRelease => self.world.is_empty(node),
            Phase::Pending => matches!(
                fence.reason,
                Reason::BudgetExhausted
                    | Reason::ControlPlaneBusy
                    | Reason::QuorumAtRisk
                    | Reason::RepeatLimit
                    | Reason::StillOn
                    | Reason::WouldPowerOff
                    | Reason::WouldRelease
            ),
            Phase::PoweringOff => fence.reason == Reason::QuorumAtRisk,
            Phase::Admitted | Phase::Releasing => false,
            Phase::Released | Phase::Returning | Phase::Completed | Phase::Aborted => true,
        };
        self.require(explained, node, "every fence makes progress");
    }
}

fn simulate(seed: u64, world: World, coverage: &mut Coverage) {
    let nodes = 0..world.hosts.len();
    let mut run = Run {
        seed,
        fencers: [(); 2].map(|()| nodes.clone().map(|_| Worker::default()).collect()),
        world,
        faulty: true,
        phase_times: vec![0; nodes.len()],
        coverage,
    };
    (0..1200).for_each(|_| run.second());

    run.faulty = false;
    // In a third of the schedules, whatever is broken now stays so for a long time.
    if seed.is_multiple_of(3) {
        (0..STALLED_WITHIN_S).for_each(|_| run.second());
        nodes.clone().for_each(|node| run.check_no_dead_end(node));
        nodes
            .clone()
            .for_each(|node| run.check_no_endless_repair(node));
    }

    run.world.calm();
    for _ in 0..10 {
        for node in nodes.clone() {
            let reason = run.world.api[node].fence.as_ref().map(|fence| fence.reason);
            let is_off = run.world.hosts[node].on_since.is_none();
            if is_off && reason == Some(Reason::NoProof) && run.world.evidence != Evidence::Machine
            {
                run.world.confirm_off(node);
            }
        }
        (0..100).for_each(|_| run.second());
    }
    nodes.clone().for_each(|node| run.check_progress(node));

    // A fence that is cutting the power goes on, so a machine may need another repair.
    for _ in 0..4 {
        run.world.repair_machines();
        (0..100).for_each(|_| run.second());
    }
    for node in nodes {
        run.require(
            !run.world.api[node].node.taint.ours,
            node,
            "no taint is stuck",
        );
        run.require(
            run.phase(node).is_none_or(Phase::has_ended),
            node,
            "every fence ends",
        );
    }
}

/// Runs the seeds on two threads, so that the longer test does not leave a core idle.
#[expect(clippy::disallowed_methods, reason = "a thread of a test")]
fn simulate_a_thousand(world: fn(u64) -> World) -> Coverage {
    let threads = [0..500, 500..1000].map(|seeds| {
        std::thread::spawn(move || {
            let mut coverage = Coverage::default();
            seeds.for_each(|seed| simulate(seed, world(seed), &mut coverage));
            coverage
        })
    });
    let [a, b] = threads.map(|thread| {
        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    Coverage {
        reasons: &a.reasons | &b.reasons,
        killed_in: &a.killed_in | &b.killed_in,
        recreated_in: &a.recreated_in | &b.recreated_in,
        releases: a.releases + b.releases,
        repairs: a.repairs + b.repairs,
        deletions: a.deletions + b.deletions,
        stalled: &a.stalled | &b.stalled,
    }
}

#[test]
#[ignore = "a long simulation; .ci/run runs it"]
fn a_thousand_random_schedules_keep_the_invariants() {
    let coverage = simulate_a_thousand(World::new);
    assert!(coverage.releases > 1000, "{} releases", coverage.releases);
    assert_eq!(coverage.killed_in.len(), 8, "{:?}", coverage.killed_in);
    assert_eq!(
        coverage.recreated_in.len(),
        8,
        "{:?}",
        coverage.recreated_in
    );
    for reason in [Reason::NotConfirmed, Reason::Held, Reason::Paused] {
        assert!(coverage.stalled.contains(&reason), "{reason:?}");
    }
    let unseen = Reason::ALL
        .iter()
        .filter(|reason| !coverage.reasons.contains(reason) && !repair::REASONS.contains(reason));
    // These need a changed policy or a false proof.
    let expected = [
        "NoPolicy",
        "OverlappingPolicies",
        "Observing",
        "NotRebooted",
    ];
    assert_eq!(
        unseen.map(|reason| reason.as_str()).collect::<Vec<_>>(),
        expected
    );
}
