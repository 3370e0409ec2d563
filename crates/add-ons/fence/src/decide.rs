//! Decides the next action of one fence. Start at [`decide`].
//!
//! | module | decides |
//! | --- | --- |
//! | `delay` | how long a silent machine stays on |
//! | `repair` | when the power of a host that answers may be cut |
//! | `deletion` | when a released Node is deleted |
//! | `early` | when proof ends a node mark delay |

mod delay;
mod deletion;
pub(crate) mod early;
pub(crate) mod repair;

use std::time::Duration;

use crate::{
    Device, Facts, Fence, OFF_MUST_LAST, OPERATOR, Other, Phase, Policy, Power, PowerOn, Ready,
    Reason, Repair, Verdict, budget,
};

/// How long a power reading is proof, counted from its request. A machine that is powered on right
/// after the reading needs longer than this to boot and start a pod.
pub const PROOF_MAX_AGE: Duration = Duration::from_secs(15);
/// How long an operator's confirmation is proof, in seconds. It cannot be read again.
pub const CONFIRMATION_MAX_AGE_S: i64 = 300;
/// The minimum time between two power commands. Some BMCs reject a command that follows another.
pub const COMMAND_INTERVAL: Duration = Duration::from_secs(5);
/// The longest time from a command that works to its proof: a slow reading, and one more after
/// `Off` has lasted.
const PROOF_EXPECTED_WITHIN: Duration = OFF_MUST_LAST.saturating_add(Duration::from_secs(30));
/// How long after the end of an attempt a device may still cut the power, in seconds.
const LATE_POWER_OFF_S: i64 = 60;
/// How many start times are kept: the largest `repeatLimit`.
const START_TIMES_MAX: usize = 32;

/// What the caller does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Nothing, until the Node, its fence or a policy changes.
    Idle,
    /// Nothing now; decide again soon.
    Wait,
    /// Store this state, unless the stored one has changed since it was read.
    Save(Fence),
    /// Read the power state from every method, and then the other facts again.
    ReadPower,
    /// Cut the power with this method.
    PowerOff(String),
    /// Power the machine on with this method.
    PowerOn(String),
    /// Add swimlet's taint, unless the Node has changed since it was read.
    Taint,
    /// Delete the pods that were read, by UID.
    ReleasePods,
    /// Remove swimlet's taint, and no other.
    Untaint,
    /// Record in the policy that the Node is deleted now, unless the policy has changed since it
    /// was read.
    ReserveDeletion,
    /// Delete the Node by UID, unless it has changed since it was read.
    DeleteNode,
}

/// Returns the next action for a node. `fence` is `None` if the node has no stored fence. Store
/// [`Facts::record_for`] with each [`Action::Save`].
#[must_use]
pub fn decide(fence: Option<&Fence>, facts: &Facts) -> Action {
    // One rule removes the taint, however the fence ended and even if its object was deleted.
    if facts.node.taint.ours && !fence.is_some_and(|fence| fence.phase.allows_taint()) {
        return Action::Untaint;
    }
    let Some(fence) = fence.filter(|fence| !fence.phase.has_ended()) else {
        return begin_episode(fence, facts);
    };
    let step = Step { fence, facts };
    let released = matches!(fence.phase, Phase::Released | Phase::Returning);
    if facts.unfence == Some(fence.episode) {
        return step.unfence(if released {
            Phase::Completed
        } else {
            Phase::Aborted
        });
    }
    if released {
        return step.await_return();
    }
    if fence.is_repairing() {
        return step.repair();
    }
    if let Some(action) = step.on_sign_of_life() {
        return action;
    }
    if !fence.phase.is_acting()
        && facts.circumstances.has_nothing_to_release()
        && !step.has_operator_confirmation()
    {
        return step.wait(Reason::NothingToRelease);
    }
    let next = step.check_blockers().and_then(|policy| match fence.phase {
        Phase::PoweringOff => step.power_off(policy),
        Phase::Releasing => step.release(),
        _ => step.admit(policy),
    });
    next.unwrap_or_else(|reason| step.wait(reason))
}

/// Returns whether the node is Unknown and is not known to run. It does not matter who marked the
/// node, or why: only the leader's live verdict counts.
fn is_silent(facts: &Facts) -> bool {
    matches!(facts.node.ready, Ready::Marked | Ready::Unknown)
        && facts.leader.map(|leader| leader.verdict) != Some(Verdict::Running)
}

/// Returns whether the leading aggregator confirms that the host sends no packets.
fn is_unreachable(facts: &Facts) -> bool {
    facts.leader.map(|leader| leader.verdict) == Some(Verdict::Unreachable)
}

/// Opens a new episode if the node is silent or unhealthy, and its policy has fencing.
fn begin_episode(previous: Option<&Fence>, facts: &Facts) -> Action {
    let node = &facts.node;
    let is_unfenced_in_this_silence = |previous: &Fence| {
        previous.reason == Reason::Unfenced && previous.heartbeat == node.heartbeat
    };
    // Overlapping policies open a fence too, which stalls. Otherwise no alert would name the dead node.
    let policy = match &facts.policy {
        Ok(policy) => Some(policy.name.clone()),
        Err(Reason::OverlappingPolicies) => None,
        Err(_) => return Action::Idle,
    };
    if previous.is_some_and(is_unfenced_in_this_silence) {
        return Action::Idle;
    }
    let symptom = match repair::symptom_to_repair(previous, facts) {
        // A dead kubelet looks silent whenever the leader does not answer. A new fence would
        // forget that an operator has ended the repair.
        _ if is_silent(facts) && repair::is_unfenced(previous, facts) && !is_unreachable(facts) => {
            return Action::Wait;
        }
        _ if is_silent(facts) => None,
        Some(symptom) => Some(symptom),
        None if matches!(node.ready, Ready::True | Ready::False) => return Action::Idle,
        // The leader's verdict can change without a change of the Node.
        None => return Action::Wait,
    };
    Action::Save(Fence {
        phase: Phase::Pending,
        reason: symptom.map_or(Reason::NotConfirmed, |_| Reason::Unhealthy),
        episode: previous.map_or(1, |previous| previous.episode.saturating_add(1)),
        heartbeat: symptom
            .map_or(&node.heartbeat, |symptom| &symptom.onset)
            .clone(),
        boot_id: node.boot_id.clone(),
        policy,
        method: None,
        power_off_time: None,
        start_times: previous
            .map(|previous| previous.start_times.clone())
            .unwrap_or_default(),
        repair: symptom.map(|symptom| Repair {
            condition: symptom.condition.clone(),
            silent_time: None,
        }),
        last_repair_time: previous.and_then(|previous| previous.last_repair_time),
    })
}

/// The power state, according to all methods and an operator's confirmation.
enum Proof<'a> {
    /// There is no reading that is recent enough.
    NeedsReading,
    /// The machine is off, according to this method.
    Off(&'a str),
    /// At least one of these devices reports that the machine is on.
    On(&'a [Device]),
    /// No method reports a power state that counts.
    Missing,
}

/// One decision about a fence that has not ended.
struct Step<'a> {
    fence: &'a Fence,
    facts: &'a Facts,
}

impl<'a> Step<'a> {
    /// Stores the changed fence, or waits if `change` changes nothing.
    fn save(&self, change: impl FnOnce(&mut Fence)) -> Action {
        let mut next = self.fence.clone();
        change(&mut next);
        if next == *self.fence {
            Action::Wait
        } else {
            Action::Save(next)
        }
    }

    /// Stores a phase and its reason. The end of a repair that has acted is recorded too.
    fn enter(&self, phase: Phase, reason: Reason) -> Action {
        self.save(|next| {
            if next.repair.is_some() && next.phase.is_acting() && phase.has_ended() {
                next.last_repair_time = Some(self.facts.now);
            }
            (next.phase, next.reason) = (phase, reason);
        })
    }

    /// Ends the fence for an operator. A node that has answered since may have another symptom by
    /// now, which must not begin a repair either.
    fn unfence(&self, phase: Phase) -> Action {
        let mut action = self.enter(phase, Reason::Unfenced);
        if let Action::Save(next) = &mut action
            && let Some(symptom) = self.facts.health.symptoms.first()
            && next.heartbeat != self.facts.node.heartbeat
        {
            next.heartbeat.clone_from(&symptom.onset);
        }
        action
    }

    /// Records why the fence cannot continue. If it has not acted yet, it leaves the budget.
    fn wait(&self, reason: Reason) -> Action {
        match self.fence.phase {
            Phase::Admitted => self.enter(Phase::Pending, reason),
            phase => self.enter(phase, reason),
        }
    }

    /// Enters `PoweringOff` or `Releasing` with a method. The first such step counts as the fence's
    /// start, for the cool-down and `repeatLimit`.
    fn act(&self, phase: Phase, reason: Reason, method: &str) -> Action {
        self.save(|next| {
            if next.phase == Phase::Admitted {
                next.start_times.push(self.facts.now);
                let excess = next.start_times.len().saturating_sub(START_TIMES_MAX);
                next.start_times.drain(..excess);
            }
            if phase == Phase::PoweringOff {
                next.power_off_time = Some(self.facts.now);
            }
            (next.phase, next.reason) = (phase, reason);
            next.method = Some(method.to_owned());
        })
    }

    /// Returns whether the node left on purpose.
    fn is_planned(&self) -> bool {
        self.facts
            .circumstances
            .is_planned(Some(self.fence), self.fence)
    }

    fn is_running(&self) -> bool {
        !is_silent(self.facts)
    }

    /// Returns whether a power-off command may still take effect. It cannot be cancelled, so the
    /// fence keeps its place in the budget until then.
    fn is_command_in_flight(&self) -> bool {
        let (fence, facts) = (self.fence, self.facts);
        let timeout = facts
            .policy
            .as_ref()
            .map_or(0, |policy| policy.longest_timeout_s);
        let in_flight = |began: i64| facts.now - began < timeout + LATE_POWER_OFF_S;
        fence.phase == Phase::PoweringOff && fence.power_off_time.is_some_and(in_flight)
    }

    /// Returns whether the node sent a heartbeat or answered a peer during this episode.
    fn has_answered(&self) -> bool {
        let last_answer = self.facts.leader.and_then(|leader| leader.last_answer);
        self.facts.node.heartbeat != self.fence.heartbeat
            || last_answer.is_some_and(|age| age < self.facts.watched)
    }

    /// Aborts the fence if the node has shown life; `None` if it has not. While a power-off command
    /// is in flight, the fence waits instead, and starts a new episode if the node is silent again.
    fn on_sign_of_life(&self) -> Option<Action> {
        let (fence, facts) = (self.fence, self.facts);
        let running = self.is_running();
        if !running && !self.has_answered() && fence.reason != Reason::NodeAlive {
            return None;
        }
        if !self.is_command_in_flight() {
            return Some(self.enter(Phase::Aborted, Reason::NodeAlive));
        }
        if running {
            return Some(self.wait(Reason::NodeAlive));
        }
        Some(self.save(|next| {
            next.reason = Reason::PoweringOff;
            next.episode = next.episode.saturating_add(1);
            next.heartbeat.clone_from(&facts.node.heartbeat);
            next.boot_id.clone_from(&facts.node.boot_id);
        }))
    }

    /// Returns the policy, unless something stops the fence. Every step of a release needs this
    /// check, and so do a power-on and a Node's deletion. The first blocker becomes the reason.
    fn check_blockers(&self) -> Result<&'a Policy, Reason> {
        let node = &self.facts.node;
        let policy = self.facts.policy.as_ref().map_err(|reason| *reason)?;
        let leader = self.facts.leader;
        // An operator's confirmation does not need the leader's verdict. A repair checks the
        // leader's verdict before each command, in `check_repair_power_off`.
        let is_failure_confirmed = is_unreachable(self.facts)
            || self.has_operator_confirmation()
            || self.fence.is_repairing();
        let blockers = [
            (node.held, Reason::Held),
            (leader.is_some_and(|leader| leader.paused), Reason::Paused),
            (node.in_maintenance, Reason::Maintenance),
            (
                leader.is_some_and(|leader| leader.circuit_breaker),
                Reason::CircuitBreaker,
            ),
            (node.taint.foreign, Reason::ForeignTaint),
            (!is_failure_confirmed, Reason::NotConfirmed),
            (
                !policy.enforce && self.fence.phase != Phase::Pending,
                Reason::Observing,
            ),
        ];
        let blocker = blockers.into_iter().find(|(applies, _)| *applies);
        blocker.map_or(Ok(policy), |(_, reason)| Err(reason))
    }

    /// Blocks power commands and the Node's deletion during a drain, because an operator may be
    /// working on the machine.
    fn check_drain(&self) -> Result<(), Reason> {
        if self.facts.circumstances.has_drain_condition {
            return Err(Reason::Maintenance);
        }
        Ok(())
    }

    /// Returns whether an operator has recently confirmed, for this episode, that the machine is off.
    fn has_operator_confirmation(&self) -> bool {
        // In a repair, a confirmation from before the silence is wrong: the host has answered since.
        let follows_silence = |time| {
            let repair = self.fence.repair.as_ref();
            repair.is_none_or(|repair| repair.silent_time.is_some_and(|silent| silent <= time))
        };
        self.facts.confirmed_off.is_some_and(|(episode, time)| {
            episode == self.fence.episode
                && follows_silence(time)
                && (self.facts.now - time).abs() <= CONFIRMATION_MAX_AGE_S
        })
    }

    /// Returns each method's reading, unless they are too old to be proof.
    fn fresh_readings(&self) -> Option<&'a [Device]> {
        let readings = self.facts.readings.as_ref()?;
        (readings.age <= PROOF_MAX_AGE).then_some(&readings.devices[..])
    }

    /// Combines the readings. An operator's confirmation counts only if no method reports a state.
    fn proof(&self) -> Proof<'a> {
        let Some(devices) = self.fresh_readings() else {
            return Proof::NeedsReading;
        };
        let reporting = |power| devices.iter().find(|device| device.power == power);
        // `On` wins: a machine with two power supplies runs while one outlet is off.
        match (reporting(Power::On), reporting(Power::Off)) {
            (Some(_), _) if self.delay_ended_after_reading() => Proof::NeedsReading,
            (Some(_), _) => Proof::On(devices),
            (None, Some(device)) => Proof::Off(&device.method),
            (None, None) if self.has_operator_confirmation() => Proof::Off(OPERATOR),
            (None, None) => Proof::Missing,
        }
    }

    /// Runs the last checks before a power cut, and returns the device to use. The search starts at
    /// `first_index`, and wraps around. Every [`Action::PowerOff`] passes through here.
    fn choose_device_to_cut(
        &self,
        policy: &Policy,
        devices: &'a [Device],
        first_index: usize,
    ) -> Result<&'a Device, Reason> {
        self.check_drain()?;
        let mut candidates = devices.iter().skip(first_index).chain(devices);
        let device = candidates.find(|device| device.can_switch && device.power == Power::On);
        let device = device.ok_or(Reason::StillOn)?;
        let repairing = self.fence.is_repairing();
        if !repairing && !is_unreachable(self.facts) {
            return Err(Reason::NotConfirmed);
        }
        if self.facts.node.control_plane && !self.facts.node.quorum_without_it {
            return Err(Reason::QuorumAtRisk);
        }
        if repairing {
            return self.check_repair_power_off(policy).map(|()| device);
        }
        self.check_delay(policy).map(|()| device)
    }

    /// Returns `command`, or waits if the last power command was within [`COMMAND_INTERVAL`].
    fn rate_limit(&self, command: Action) -> Action {
        let since = self.facts.since_command;
        if since.is_some_and(|since| since < COMMAND_INTERVAL) {
            Action::Wait
        } else {
            command
        }
    }

    /// The phases `Pending` and `Admitted`: checks the limits, reserves a place in the budget, checks
    /// the limits again, and only then starts to act.
    fn admit(&self, policy: &Policy) -> Result<Action, Reason> {
        let (fence, facts) = (self.fence, self.facts);
        // The delay is checked first, so that the fence of a rebooting node does not stall on a full
        // budget or a read-only method.
        let may_be_rebooting = self.is_planned() || self.facts.circumstances.has_drain_condition;
        match self.proof() {
            Proof::NeedsReading if may_be_rebooting => return Ok(Action::ReadPower),
            Proof::On(_) if may_be_rebooting => self.check_drain().and(self.check_delay(policy))?,
            _ => {}
        }
        let is_in_window = |start: &&i64| facts.now - **start < policy.repeat_window_s;
        let repeats = fence.start_times.iter().filter(is_in_window).count();
        if repeats >= policy.repeat_limit && !self.has_operator_confirmation() {
            return Err(Reason::RepeatLimit);
        }
        let is_admitted =
            fence.phase == Phase::Admitted && fence.policy.as_ref() == Some(&policy.name);
        // Before admission, every other fence counts against the limits. Afterwards only those count whose
        // node comes first in the alphabet, so that one of two competing fences keeps its place.
        let counts_against_this = |other: &Other| !is_admitted || other.name < facts.node.name;
        budget::check(facts, policy, counts_against_this)?;
        let (phase, reason, method) = match self.proof() {
            Proof::NeedsReading => return Ok(Action::ReadPower),
            Proof::Missing => return Err(Reason::NoProof),
            Proof::Off(_) if fence.is_repairing() => return Err(Reason::AwaitingSilence),
            Proof::Off(method) => (Phase::Releasing, Reason::ProvenOff, method),
            Proof::On(devices) => {
                let device = self.choose_device_to_cut(policy, devices, 0)?;
                (Phase::PoweringOff, Reason::PoweringOff, &*device.method)
            }
        };
        budget::check_cooldown(fence, facts, policy, counts_against_this)?;
        if !policy.enforce {
            let is_off = phase == Phase::Releasing;
            return Err(if is_off {
                Reason::WouldRelease
            } else {
                Reason::WouldPowerOff
            });
        }
        if !is_admitted {
            return Ok(self.save(|next| {
                (next.phase, next.reason) = (Phase::Admitted, Reason::Admitted);
                next.policy = Some(policy.name.clone());
            }));
        }
        // A competitor that comes later in the alphabet may not have seen this fence, and may be about to act.
        let limits_with_all_others = budget::check(facts, policy, |_| true)
            .and(budget::check_cooldown(fence, facts, policy, |_| true));
        if limits_with_all_others.is_err() {
            return Ok(Action::Wait);
        }
        Ok(self.act(phase, reason, method))
    }

    /// The phase `PoweringOff`. Each method has its timeout, and after the last comes the first.
    fn power_off(&self, policy: &Policy) -> Result<Action, Reason> {
        let (fence, facts) = (self.fence, self.facts);
        let elapsed = facts.now - fence.power_off_time.unwrap_or_default();
        let current_reason = if fence.reason == Reason::PowerOffTimedOut {
            Reason::PowerOffTimedOut
        } else {
            Reason::PoweringOff
        };
        let since_command = facts.since_command.unwrap_or(facts.watched);
        let devices = match self.proof() {
            // A repair's command takes running pods down, so the power is read again at once.
            Proof::NeedsReading if fence.repair.is_some() => return Ok(Action::ReadPower),
            // The device gets time to carry out the command, and the next one follows a new reading.
            Proof::NeedsReading => return Ok(self.rate_limit(Action::ReadPower)),
            Proof::Off(_) if fence.is_repairing() => return Err(Reason::AwaitingSilence),
            Proof::Off(method) => return Ok(self.act(Phase::Releasing, Reason::ProvenOff, method)),
            Proof::Missing if since_command < PROOF_EXPECTED_WITHIN => return Err(current_reason),
            Proof::Missing => return Err(Reason::NoProof),
            Proof::On(devices) => devices,
        };
        let is_current = |device: &Device| fence.method.as_ref() == Some(&device.method);
        let current = devices.iter().position(is_current).unwrap_or_default();
        let timed_out = elapsed >= devices[current].timeout_s;
        let device =
            self.choose_device_to_cut(policy, devices, current + usize::from(timed_out))?;
        let reason = if timed_out {
            Reason::PowerOffTimedOut
        } else {
            current_reason
        };
        if timed_out || !is_current(device) || fence.reason != reason {
            return Ok(self.act(Phase::PoweringOff, reason, &device.method));
        }
        Ok(self.rate_limit(Action::PowerOff(device.method.clone())))
    }

    /// The phase `Releasing`. The taint and the pod deletions each need their own fresh proof.
    fn release(&self) -> Result<Action, Reason> {
        let node = &self.facts.node;
        if node.taint.ours && !node.has_pods {
            return Ok(self.enter(Phase::Released, Reason::AwaitingReturn));
        }
        Ok(match self.proof() {
            Proof::NeedsReading => Action::ReadPower,
            Proof::Missing => return Err(Reason::NoProof),
            Proof::On(_) => self.enter(Phase::Aborted, Reason::ProofLost),
            Proof::Off(_) if node.taint.ours => Action::ReleasePods,
            Proof::Off(_) => Action::Taint,
        })
    }

    /// The phases `Released` and `Returning`.
    fn await_return(&self) -> Action {
        let (fence, node) = (self.fence, &self.facts.node);
        let rebooted = node.boot_id != fence.boot_id;
        // A node that has rebooted and is unreachable again may be running, so the proof is void.
        if rebooted && node.ready != Ready::False {
            return self.enter(Phase::Completed, Reason::Returned);
        }
        if !node.taint.ours {
            return self.unfence(Phase::Completed);
        }
        if !rebooted && node.ready == Ready::True {
            return self.wait(Reason::NotRebooted);
        }
        let wants_power_on = match self.facts.policy.as_ref().map(|policy| policy.power_on) {
            Ok(PowerOn::Always) => true,
            Ok(PowerOn::AfterPowerOff) => fence.power_off_time.is_some(),
            Ok(PowerOn::Never) | Err(_) => false,
        };
        if fence.phase == Phase::Returning || self.is_running() {
            return self.wait(self.awaiting_boot());
        }
        let next = if wants_power_on {
            self.power_on()
        } else {
            self.delete_node()
        };
        next.unwrap_or_else(|reason| self.wait(reason))
    }

    /// The reason while the machine boots. A repair that waits for long is stalled, because the
    /// fencer took the machine down and the pool's other repairs wait for it.
    fn awaiting_boot(&self) -> Reason {
        match self.fence.repair {
            Some(_) => Reason::AwaitingReady,
            None => Reason::AwaitingReturn,
        }
    }

    /// The phase `Released`, for a machine that the `powerOn` setting covers.
    fn power_on(&self) -> Result<Action, Reason> {
        if self.is_planned() || self.facts.circumstances.being_removed {
            return Err(Reason::LeftOff);
        }
        self.check_blockers()?;
        self.check_drain()?;
        if self.facts.node.has_pods || self.facts.node.has_attachments {
            return Err(Reason::AwaitingDetach);
        }
        let Some(devices) = self.fresh_readings() else {
            return Ok(Action::ReadPower);
        };
        // Every feed is switched on, also after the first has started the machine.
        let device = devices
            .iter()
            .find(|device| device.can_switch && device.power == Power::Off);
        if device.is_none() && devices.iter().any(|device| device.power == Power::On) {
            return Ok(self.enter(Phase::Returning, self.awaiting_boot()));
        }
        let device = device.ok_or(Reason::CannotPowerOn)?;
        // Only this reason shows the error of a failed command.
        if self.fence.reason != self.awaiting_boot() {
            return Err(self.awaiting_boot());
        }
        Ok(self.rate_limit(Action::PowerOn(device.method.clone())))
    }
}

#[cfg(test)]
mod tests;
