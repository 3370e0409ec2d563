//! Summarizes one `NodeFence`, and describes its proof and its next step.

use jiff::Timestamp;
use kube::ResourceExt;
use serde::Serialize;
use swimlet_fence::{OPERATOR, Reason};
use swimlet_policy::{ConditionStatus, NodeFence, NodeFenceStatus, Phase};

use crate::text::age;

/// The latest fence of a node.
#[derive(Debug, Serialize)]
pub(crate) struct Fence {
    pub(crate) node: String,
    pub(crate) phase: Phase,
    /// How long it has been in this phase, the fencer's clock against the API server's.
    pub(crate) since_s: Option<u64>,
    pub(crate) reason: String,
    pub(crate) message: String,
    /// Whether it is unlikely to continue without an operator.
    pub(crate) stalled: bool,
    pub(crate) policy: Option<String>,
    pub(crate) method: Option<String>,
    /// What showed that the machine is off; `None` if nothing has.
    pub(crate) proof: Option<String>,
    /// What the fencer or an operator does next; `None` once the fence has ended.
    pub(crate) next: Option<String>,
}

impl Fence {
    /// Returns `None` if the object has no status yet.
    pub(crate) fn of(object: &NodeFence, now: Timestamp) -> Option<Self> {
        let status = object.status.as_ref()?;
        let node = object.name_any();
        let since = status.phase_time.as_ref();
        let since = since.map(|time| now.duration_since(time.0).as_secs());
        let mut conditions = status.conditions.iter();
        Some(Self {
            phase: status.phase,
            since_s: since.map(|seconds| seconds.try_into().unwrap_or_default()),
            reason: status.reason.clone(),
            message: status.message.clone(),
            stalled: conditions.any(|condition| {
                condition.type_ == "Stalled" && condition.status == ConditionStatus::True
            }),
            policy: status.policy.clone(),
            method: status.method.clone(),
            proof: proof(status),
            next: next_step(status).map(|next| next.replace("NODE", &node)),
            node,
        })
    }

    pub(crate) fn has_ended(&self) -> bool {
        crate::fence::has_ended(self.phase)
    }

    /// Whether the node should have the fencer's taint.
    pub(crate) fn allows_taint(&self) -> bool {
        matches!(
            self.phase,
            Phase::Releasing | Phase::Released | Phase::Returning
        )
    }

    /// Returns the time in this phase, in words.
    pub(crate) fn age(&self) -> String {
        let ms = self.since_s.map(|seconds| seconds.saturating_mul(1_000));
        ms.map_or_else(|| "-".to_owned(), age)
    }
}

fn proof(status: &NodeFenceStatus) -> Option<String> {
    let is_proven = matches!(
        status.phase,
        Phase::Releasing | Phase::Released | Phase::Returning | Phase::Completed
    );
    let method = status.method.as_deref().filter(|_| is_proven)?;
    Some(match (method, &status.power_off_time) {
        (OPERATOR, _) => "an operator confirmed that the machine was off".to_owned(),
        (_, Some(_)) => format!("{method} reported the machine off after a power-off command"),
        (_, None) => format!("{method} reported the machine off without a power-off command"),
    })
}

/// Returns the next step, with `NODE` for the node's name. An unknown reason gets that of its phase.
fn next_step(status: &NodeFenceStatus) -> Option<&'static str> {
    let by_phase = match status.phase {
        Phase::Completed | Phase::Aborted => return None,
        Phase::Pending => "the fence continues once this reason no longer applies",
        Phase::Admitted => "the fencer cuts the power, or releases the pods if the machine is off",
        Phase::PoweringOff => "the fencer releases the pods once a method reports the machine off",
        Phase::Releasing => "the fencer taints the node and deletes its pods",
        Phase::Released | Phase::Returning => {
            "the fencer removes its taint when the node is Ready with a new boot ID"
        }
    };
    let by_reason = Reason::parse(&status.reason).and_then(next_step_for);
    Some(by_reason.unwrap_or(by_phase))
}

pub(super) const fn next_step_for(reason: Reason) -> Option<&'static str> {
    Some(match reason {
        Reason::NoProof => {
            "fix the device, or make sure that the machine is off and run `kubectl swimlet fence NODE`"
        }
        Reason::StillOn | Reason::PowerOffTimedOut => "cut the machine's power yourself",
        Reason::PoweringOff => "wait for the power cut; if it stalls, cut the power yourself",
        Reason::BudgetExhausted => "repair or delete a fenced node, or raise maxFenced",
        Reason::ControlPlaneBusy => "repair or delete the fenced control-plane node",
        Reason::QuorumAtRisk => "restore the other control-plane nodes",
        Reason::CircuitBreaker => "find the cause of the circuit breaker with `swimlet status`",
        Reason::RepeatLimit => "repair the node, then run `kubectl delete nodefence NODE`",
        Reason::NoPolicy | Reason::OverlappingPolicies => {
            "fix the policies' selectors, or run `kubectl swimlet unfence NODE`"
        }
        Reason::CannotPowerOn => "power the machine on yourself",
        Reason::NotRebooted => {
            "check the data and the method, then run `kubectl swimlet unfence NODE`"
        }
        Reason::PowerOffDelay | Reason::PlannedPowerOffDelay => {
            "the fencer cuts the power, unless the node recovers"
        }
        Reason::NothingToRelease => "the fence ends when the node returns or is deleted",
        Reason::LeftOff => "power the machine on when you need it again, or delete the Node",
        Reason::NodeAlive => "the fence ends once the power-off command can no longer take effect",
        Reason::Observing => {
            "set the fencing mode to Enforce, or run `kubectl swimlet unfence NODE`"
        }
        Reason::WouldPowerOff | Reason::WouldRelease => {
            "nothing, until the policy's fencing mode is Enforce"
        }
        Reason::NotConfirmed => {
            "restore the leading aggregator, or make sure that the machine is off and run `kubectl swimlet fence NODE`"
        }
        Reason::Paused => "to continue, run `kubectl swimlet resume`",
        Reason::Held => "to continue, run `kubectl swimlet resume --node NODE`",
        Reason::Maintenance => "finish the maintenance and clear its condition, or delete the Node",
        Reason::ForeignTaint => {
            "Kubernetes releases the pods for that taint; remove it to let the fencer continue"
        }
        Reason::Admitted => {
            "the fencer continues, unless another fence stays Admitted; unfence that one"
        }
        Reason::ProvenOff => {
            "the fencer taints the node and deletes its pods; if that fails, check admission webhooks and RBAC"
        }
        Reason::AwaitingDetach => {
            "the fencer continues once the node's pods and volume attachments are gone; check their finalizers and the CSI driver"
        }
        Reason::Unhealthy => {
            "the fencer cuts the power, unless the node recovers; to stop it, run `kubectl swimlet unfence NODE`"
        }
        Reason::OthersUnhealthy => {
            "look for a common cause, such as a roll-out, and repair the nodes yourself"
        }
        Reason::NotDiagnosed => "restore the leading aggregator, or reboot the node yourself",
        Reason::FencerHost => "delete the fencer's pod on this node, so that the standby continues",
        Reason::AwaitingSilence => {
            "if the node still runs, check which machine the method controls"
        }
        Reason::AwaitingReady => "if the node does not become Ready, repair it yourself",
        Reason::NotDeleted => "check the Node's finalizers, and admission webhooks",
        Reason::CannotDelete => {
            "set the Helm value fencer.deleteNodes, or run `kubectl delete node NODE`"
        }
        Reason::DeletionRateLimited => "the fencer deletes the Node, unless the node returns",
        Reason::DeletingNode => "the Node goes once its finalizers are done, and its fence with it",
        _ => return None,
    })
}
