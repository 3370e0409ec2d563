//! Defines the state of a fence that its `NodeFence` stores.

use crate::Reason;

/// The method name of an operator's confirmation.
pub const OPERATOR: &str = "operator";

/// The status of a `NodeFence`. Times are Unix time in seconds.
///
/// A fence advances one [`Action`](crate::Action) at a time. Here a crashed node's BMC reports that it is off:
///
/// ```
/// # use std::time::Duration;
/// use swimlet_fence::*;
///
/// # let minute = Duration::from_secs(60);
/// # let node = Node {
/// #     name: "worker-1".into(), ready: Ready::Marked, heartbeat: "1".into(), boot_id: "1".into(),
/// #     taint: Taint::default(), held: false, in_maintenance: false, control_plane: false,
/// #     quorum_without_it: true, has_pods: true, has_attachments: false,
/// # };
/// # let policy = Ok(Policy {
/// #     name: "workers".into(), enforce: true, max_fenced: 1, cooldown_s: 0, power_off_delay: minute,
/// #     longest_timeout_s: 60, power_on: PowerOn::Never, repeat_limit: 3, repeat_window_s: 600,
/// # });
/// # let leader = Some(Leader {
/// #     verdict: Verdict::Unreachable, host: Host::Unknown, last_answer: None, paused: false, circuit_breaker: false,
/// # });
/// # let read_the_cluster = || Facts {
/// #     now: 1_000, watched: minute, since_command: None, node, policy, leader, others: vec![], readings: None,
/// #     circumstances: Circumstances::default(),
/// #     confirmed_off: None, unfence: None, health: Health::default(), deletion: Deletion::default(),
/// # };
/// let mut facts = read_the_cluster();
/// let (mut fence, mut memory) = (None::<Fence>, Memory::default());
/// let now = Duration::ZERO;
/// let action = loop {
///     let episode = fence.as_ref().map(|fence| ("uid".to_owned(), fence.episode));
///     memory.recall(now, episode, &mut facts);
///     let action = decide(fence.as_ref(), &facts);
///     memory.attempted(now, &action);
///     match action {
///         Action::Save(next) => {
///             facts.circumstances.record = facts.record_for(fence.as_ref(), &next);
///             fence = Some(next);
///         }
///         Action::ReadPower => {
///             let bmc = Device { method: "bmc".into(), power: Power::Off, can_switch: true, timeout_s: 60 };
///             memory.assess(now, fence.as_ref().unwrap(), vec![(bmc, Evidence::Machine)]);
///         }
///         other => break other,
///     }
/// };
/// assert_eq!(action, Action::Taint);
/// assert_eq!(fence.unwrap().phase, Phase::Releasing);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// How far the fence has got.
    pub phase: Phase,
    /// Why it is in that phase.
    pub reason: Reason,
    /// Identifies one uninterrupted silence or repair of the node.
    pub episode: i64,
    /// [`Node::heartbeat`](crate::Node::heartbeat) when the episode began. For a repair, the
    /// [`onset`](crate::Symptom::onset) of its symptom, until the node falls silent.
    pub heartbeat: String,
    /// The node's boot ID when the episode began.
    pub boot_id: String,
    /// The policy whose budget the fence uses.
    pub policy: Option<String>,
    /// The method that cuts the power or gave the proof.
    pub method: Option<String>,
    /// When the latest attempt to cut the power began.
    pub power_off_time: Option<i64>,
    /// When the latest fences of this node started, oldest first.
    pub start_times: Vec<i64>,
    /// Set if the fence began for an unhealthy condition of a node whose host answered.
    pub repair: Option<Repair>,
    /// When the latest repair of this node that had begun to act ended.
    pub last_repair_time: Option<i64>,
}

/// What a fence stores about a repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    /// The condition that the node matched first, as `TYPE=STATUS`.
    pub condition: String,
    /// When the node fell silent in the phase `PoweringOff`.
    pub silent_time: Option<i64>,
}

impl Fence {
    /// Returns whether this is a repair whose node has not fallen silent yet.
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        let repair = self.repair.as_ref();
        repair.is_some_and(|repair| repair.silent_time.is_none())
    }
}

/// How far a fence has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// Nothing has been done to the node.
    Pending,
    /// The fence has reserved a place in the budget, and has not acted yet.
    Admitted,
    /// The power is being cut.
    PoweringOff,
    /// The machine is off; the taint and the pod deletions are in progress.
    Releasing,
    /// The pods are released.
    Released,
    /// The machine is on again, and the node is not Ready yet.
    Returning,
    /// The fence has ended after a release.
    Completed,
    /// The fence has ended before its release was complete.
    Aborted,
}

impl Phase {
    /// Every phase.
    pub const ALL: [Self; 8] = [
        Self::Pending,
        Self::Admitted,
        Self::PoweringOff,
        Self::Releasing,
        Self::Released,
        Self::Returning,
        Self::Completed,
        Self::Aborted,
    ];

    /// Returns the name in status, Events and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Admitted => "Admitted",
            Self::PoweringOff => "PoweringOff",
            Self::Releasing => "Releasing",
            Self::Released => "Released",
            Self::Returning => "Returning",
            Self::Completed => "Completed",
            Self::Aborted => "Aborted",
        }
    }

    /// Returns whether the fence has ended.
    #[must_use]
    pub const fn has_ended(self) -> bool {
        matches!(self, Self::Completed | Self::Aborted)
    }

    /// Returns whether the node may have swimlet's taint.
    #[must_use]
    pub const fn allows_taint(self) -> bool {
        matches!(self, Self::Releasing | Self::Released | Self::Returning)
    }

    /// Returns whether the fence has started to act on the node and has not ended.
    #[must_use]
    pub const fn is_acting(self) -> bool {
        self.allows_taint() || matches!(self, Self::PoweringOff)
    }
}
