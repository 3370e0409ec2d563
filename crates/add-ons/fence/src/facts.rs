//! Defines the facts: everything about the cluster and the devices that a decision depends on.

use std::time::Duration;

use crate::{Circumstances, Fence, Health, Host, Phase, Reason, Record};

/// The state of one node and its surroundings. The caller reads all of it after `readings`, so
/// that a sign of life is always newer than the proof that it refutes.
#[derive(Clone, Debug)]
pub struct Facts {
    /// Unix time in seconds.
    pub now: i64,
    /// How long this process has known the current episode, on a monotonic clock.
    pub watched: Duration,
    /// The time since this process last sent a power command for the node.
    pub since_command: Option<Duration>,
    /// The Node.
    pub node: Node,
    /// The node's policy, or why it has none that fences.
    pub policy: Result<Policy, Reason>,
    /// The leading aggregator's view of the node; `None` if it did not answer.
    pub leader: Option<Leader>,
    /// The fences of all other nodes, read after this node's own.
    pub others: Vec<Other>,
    /// The power state; `None` if it must be read again, as after a release step or command.
    pub readings: Option<Readings>,
    /// The episode and the Unix time of an operator's confirmation that the machine is off.
    pub confirmed_off: Option<(i64, i64)>,
    /// The episode that an operator has asked to end.
    pub unfence: Option<i64>,
    /// Whether the node left on purpose.
    pub circumstances: Circumstances,
    /// What a repair depends on.
    pub health: Health,
    /// What the deletion of the Node depends on.
    pub deletion: Deletion,
}

/// The settings and the state of Node deletions. The default deletes nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Deletion {
    /// How long after its release the Node is deleted, in seconds; `None` for never.
    pub after_s: Option<i64>,
    /// The minimum time between two deletions in the pool, in seconds.
    pub interval_s: i64,
    /// How long the fence has been in the phase `Released`, in seconds.
    pub released_for_s: i64,
    /// Whether the fencer may delete Nodes. Read only in the phase `Released`.
    pub permitted: bool,
    /// Whether the Node is deleted already, and waits for a finalizer.
    pub has_begun: bool,
    /// The latest deletion that was reserved in the pool.
    pub last: Option<Reservation>,
}

/// A deletion that a policy records.
#[derive(Clone, Copy, Debug)]
pub struct Reservation {
    /// When it was reserved, as Unix time.
    pub time: i64,
    /// Whether it was reserved for the Node with this UID.
    pub of_this_node: bool,
}

/// The Node and the objects that belong to it.
#[derive(Clone, Debug)]
pub struct Node {
    /// The Node's name.
    pub name: String,
    /// Its Ready condition.
    pub ready: Ready,
    /// A value that changes whenever the kubelet writes the Node or renews its Lease.
    pub heartbeat: String,
    /// The boot ID that the kubelet reported last.
    pub boot_id: String,
    /// Whether it has the `out-of-service` taint.
    pub taint: Taint,
    /// Whether an operator has put it on hold.
    pub held: bool,
    /// Whether a condition announces maintenance, other than a drain.
    pub in_maintenance: bool,
    /// Whether it is a control-plane node.
    pub control_plane: bool,
    /// Whether the other Ready control-plane nodes are a majority of all control-plane nodes.
    pub quorum_without_it: bool,
    /// Whether it has pods to release. Read only in the phases that allow the taint.
    pub has_pods: bool,
    /// Whether volumes are attached to it. Read only in the phase `Released`.
    pub has_attachments: bool,
}

/// A Node's Ready condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ready {
    /// `True`.
    True,
    /// `False`, or no condition yet.
    False,
    /// `Unknown`, with the reason `NodeUnreachableFromPeers`. A kubelet can write that too.
    Marked,
    /// `Unknown`, with another reason. The rules treat it like `Marked`.
    Unknown,
}

/// Who has set the `out-of-service` taint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Taint {
    /// The fencer.
    pub ours: bool,
    /// An operator or another controller.
    pub foreign: bool,
}

/// The fencing settings of a pool.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The policy's name.
    pub name: String,
    /// False in observe mode.
    pub enforce: bool,
    /// How many nodes of the pool may be fenced at once.
    pub max_fenced: usize,
    /// The minimum time between the starts of two fences in the pool, in seconds.
    pub cooldown_s: i64,
    /// How long a node must be silent and on before its power is cut.
    pub power_off_delay: Duration,
    /// The longest [`Device::timeout_s`] of the policy's methods.
    pub longest_timeout_s: i64,
    /// When a released machine is powered on.
    pub power_on: PowerOn,
    /// How often one node may be fenced within `repeat_window_s`.
    pub repeat_limit: usize,
    /// The period over which `repeat_limit` counts, in seconds.
    pub repeat_window_s: i64,
}

/// When a released machine is powered on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerOn {
    /// It stays off.
    Never,
    /// Only if the fencer cut its power.
    AfterPowerOff,
    /// Also if the fencer found it off.
    Always,
}

/// The leading aggregator's view of one node, and whether it reports anything that stops a fence.
#[derive(Clone, Copy, Debug)]
pub struct Leader {
    /// Its verdict on the Node with this UID.
    pub verdict: Verdict,
    /// What it knows about the host and its kubelet.
    pub host: Host,
    /// The time since the node last answered a peer.
    pub last_answer: Option<Duration>,
    /// Whether an operator has paused swimlet.
    pub paused: bool,
    /// Whether a circuit breaker has tripped that [concerns the fence](Self::breaker_blocks).
    pub circuit_breaker: bool,
}

impl Leader {
    /// Returns whether the tripped circuit breaker with this label blocks a fence. `pool_is_limited`
    /// is whether `maxMarked` suppresses a mark in the node's own pool. An unknown label blocks.
    #[must_use]
    pub fn breaker_blocks(label: &str, pool_is_limited: bool) -> bool {
        match label {
            // A pause has its own reason, and agents that have left cast no doubt on a verdict.
            "paused" | "covered-by-none" => false,
            "share" => pool_is_limited,
            _ => true,
        }
    }
}

/// The leader's verdict, as far as fencing depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The host sends no packets.
    Unreachable,
    /// The host or its kubelet is known to run.
    Running,
    /// The leader cannot tell.
    Undecided,
}

/// The fence of another node.
#[derive(Clone, Debug)]
pub struct Other {
    /// That node's name.
    pub name: String,
    /// The fence's phase.
    pub phase: Phase,
    /// Whether the fence counts against this node's policy.
    pub same_pool: bool,
    /// Whether that node is a control-plane node.
    pub control_plane: bool,
    /// When that node's latest fence started, as Unix time.
    pub last_start: Option<i64>,
}

/// One reading of every method that applies to the node.
#[derive(Clone, Debug)]
pub struct Readings {
    /// The time since the first request was sent.
    pub age: Duration,
    /// The time since the machine was first read as on in an unbroken series of such readings.
    pub on_for: Duration,
    /// The results, in the policy's order.
    pub devices: Vec<Device>,
}

/// The result of one method.
#[derive(Clone, Debug)]
pub struct Device {
    /// The method's name.
    pub method: String,
    /// The power state that it reported.
    pub power: Power,
    /// Whether the method may change the power state.
    pub can_switch: bool,
    /// How long the machine may take to power off, in seconds.
    pub timeout_s: i64,
}

/// The power state of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// It is off. This is the only state that proves anything.
    Off,
    /// It is on, or between two states.
    On,
    /// The device failed, or belongs to another machine.
    Unknown,
}

impl Facts {
    /// Removes the symptoms that have had their repair, and forgets onsets that have ended. Call it
    /// before [`Memory::recall_repair`](crate::Memory::recall_repair).
    pub fn drop_repaired_symptoms(&mut self) {
        let (repaired, symptoms) = (
            &mut self.circumstances.record.repaired_onsets,
            &mut self.health.symptoms,
        );
        // Without a policy, no condition is read.
        if self.policy.is_ok() {
            repaired.retain(|onset| symptoms.iter().any(|symptom| symptom.onset == *onset));
        }
        symptoms.retain(|symptom| !repaired.contains(&symptom.onset));
    }

    /// Returns the record to store when `next` replaces the `stored` fence.
    #[must_use]
    pub fn record_for(&self, stored: Option<&Fence>, next: &Fence) -> Record {
        let mut repaired_onsets = self.circumstances.record.repaired_onsets.clone();
        let was_powering_off =
            |fence: &Fence| fence.is_repairing() && fence.phase == Phase::PoweringOff;
        // A repair whose command had no effect may be tried again.
        let may_have_lost_power = !next.is_repairing()
            || self.node.boot_id != next.boot_id
            || next.reason == Reason::Unfenced;
        if stored.is_some_and(was_powering_off) && may_have_lost_power {
            // `Ready=Unknown` is never recorded as repaired, because it cannot be stale. A dead kubelet also
            // looks silent while only the leader fails to answer.
            let repaired = (self.health.symptoms.iter())
                .filter(|symptom| symptom.condition != "Ready=Unknown");
            repaired_onsets.extend(repaired.map(|symptom| symptom.onset.clone()));
        }
        Record {
            planned: self.circumstances.is_planned(stored, next),
            repaired_onsets,
        }
    }
}
