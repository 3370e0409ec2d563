//! The invariants of repairs and Node deletions.

use swimlet_fence::{Action, Fence, Phase, Power, PowerOn, Reason};

use crate::faults::{DELETE_AFTER_S, DELETE_INTERVAL_S, DURATION_S, FENCER_HOSTS, Fault};
use crate::world::{Bmc, World};
use crate::{Decided, Run, seconds, simulate_a_thousand};

/// The reasons that only repairs and deletions have.
pub(crate) const REASONS: [Reason; 12] = [
    Reason::Unhealthy,
    Reason::OthersUnhealthy,
    Reason::NotDiagnosed,
    Reason::FencerHost,
    Reason::AwaitingSilence,
    Reason::Recovered,
    Reason::Exempt,
    Reason::AwaitingReady,
    Reason::NotDeleted,
    Reason::CannotDelete,
    Reason::DeletionRateLimited,
    Reason::DeletingNode,
];

impl Run<'_> {
    fn is_repairing(&self, node: usize) -> bool {
        let fence = self.world.api[node].fence.as_ref();
        fence.is_some_and(Fence::is_repairing)
    }

    pub(crate) fn check_repair_decision(&self, fencer: usize, node: usize, action: &Action) {
        match action {
            Action::PowerOff(_) if self.is_repairing(node) => self.check_cut(fencer, node),
            Action::DeleteNode => self.check_deletion(node),
            _ => {}
        }
    }

    fn check_cut(&self, fencer: usize, node: usize) {
        let world = &self.world;
        let require = |holds, invariant| self.require(holds, node, invariant);
        let least = seconds(DURATION_S) + world.policies[node % 2].power_off_delay;
        let is_broken = world.hosts[node].fault.is_some_and(|(fault, since)| {
            !matches!(fault, Fault::NoApiServer | Fault::ShuttingDown)
                && seconds(world.now - since) >= least
        });
        require(is_broken, "the host is broken for the duration and delay");
        require(!world.leader_down, "the leader has seen the host");
        require(node != FENCER_HOSTS[fencer], "no fencer cuts its own power");
        let recent = |at: Option<i64>| at.is_some_and(|at| world.now - at < 500);
        for other in world.peers(node) {
            let matches = world.has_symptoms(other) && !world.is_excused(other);
            require(!matches, "no other node in service matches");
            let repaired = recent(world.api[other].repaired_at);
            require(!repaired, "no other node was just repaired");
        }
        let deleted_at = (world.repairs.as_ref()).and_then(|repairs| repairs.deleted_at[node % 2]);
        require(!recent(deleted_at), "no other node was just deleted");
    }

    fn check_deletion(&self, node: usize) {
        let world = &self.world;
        let (api, deletion) = (&world.api[node], world.deletion(node));
        let require = |holds, invariant| self.require(holds, node, invariant);
        let allowed = deletion.after_s.is_some() && deletion.permitted;
        require(allowed, "the policy and RBAC allow the deletion");
        require(node >= 3, "a control-plane Node stays");
        require(api.deleted_at.is_none(), "a Node is deleted once");
        let is_due = self.phase(node) == Some(Phase::Released)
            && world.now - self.phase_times[node] >= DELETE_AFTER_S;
        require(is_due && api.node.taint.ours, "the release is old enough");
        let drained = api.pod.is_none() && world.now >= api.attached_until;
        require(drained, "nothing is attached");
        let was_cut = (api.fence.as_ref()).is_some_and(|fence| fence.power_off_time.is_some());
        let stays_off = match world.policies[node % 2].power_on {
            PowerOn::Never => true,
            PowerOn::AfterPowerOff => !was_cut,
            PowerOn::Always => false,
        };
        require(stays_off, "the fencer would not power it on");
        let host = &world.hosts[node];
        let is_seen_on = world.read_power(node)[2].0.power == Power::On;
        let has_booted = is_seen_on && host.runs(world.now) && host.last_answer == world.now;
        require(!has_booted, "it has not returned");
    }

    pub(crate) fn perform_repair(&mut self, node: usize, decided: &Decided) {
        let (now, pool, is_repairing) = (self.world.now, node % 2, self.is_repairing(node));
        let host = &self.world.hosts[node];
        let onset = (self.world.stale_onset(node)).filter(|_| host.bmc == Bmc::Working);
        let cut_for = onset.map(|onset| (onset, host.boots));
        let (Some(repairs), api) = (&mut self.world.repairs, &mut self.world.api[node]) else {
            return;
        };
        match decided.action {
            Action::PowerOff(_) if is_repairing => {
                (api.repaired_at, api.cut_for) = (Some(now), cut_for.or(api.cut_for));
            }
            Action::ReserveDeletion if repairs.policy_versions[pool] == decided.policy_version => {
                repairs.reserved[pool] = Some((now, node, decided.node_uid));
                repairs.policy_versions[pool] += 1;
            }
            Action::DeleteNode if api.node_version == decided.node_version => {
                api.deleted_at = Some(now);
                api.node_version += 1;
                self.coverage.deletions += 1;
                let previous = repairs.deleted_at[pool].replace(now);
                let is_spaced = previous.is_none_or(|at| now - at >= DELETE_INTERVAL_S);
                self.require(is_spaced, node, "deletions keep their interval");
            }
            _ => {}
        }
    }

    /// Long after the last fault, a repair has acted or is stalled. One that a reboot does not help
    /// begins again, so it may be young.
    pub(crate) fn check_no_endless_repair(&self, node: usize) {
        let world = &self.world;
        let fence = world.api[node].fence.as_ref();
        let is_open = |fence: &&Fence| {
            let powers_on = world.policies[node % 2].power_on != PowerOn::Never;
            let is_booting = fence.phase == Phase::Returning
                || (fence.phase == Phase::Released && powers_on && fence.power_off_time.is_some());
            (fence.repair.is_some() && is_booting)
                || (fence.is_repairing() && !fence.phase.has_ended())
        };
        let Some(fence) = fence.filter(is_open) else {
            return;
        };
        let in_phase = seconds(world.now - self.phase_times[node]);
        // The wait for another node's recovery, the duration and the delay.
        // After the reboot, the node has 15 minutes.
        let is_young = in_phase < seconds(if fence.is_repairing() { 800 } else { 900 });
        let observes = fence.reason == Reason::WouldPowerOff;
        let holds = is_young || observes || fence.reason.is_stalled_after(in_phase);
        self.require(holds, node, "a repair acts, or is stalled");
    }
}

#[test]
#[ignore = "a long simulation; .ci/run runs it"]
fn a_thousand_random_schedules_with_repairs_and_deletions_keep_the_invariants() {
    let coverage = simulate_a_thousand(World::with_repairs);
    let (repairs, deletions) = (coverage.repairs, coverage.deletions);
    eprintln!("{repairs} repairs, {deletions} deletions");
    assert!(repairs > 100 && deletions > 100);
    for reason in REASONS {
        assert!(coverage.reasons.contains(&reason), "{reason:?}");
    }
}
