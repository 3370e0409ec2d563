//! Reads from a pod's status whether its kubelet has finished starting it. Until then, a volume mount, a
//! sandbox or an image pull can block the pod's worker for minutes, and a healthy kubelet echoes nothing.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::node::readable_time;

const SANDBOX_READY: &str = "PodReadyToStartContainers";
/// What containerd and the kubelet report for a container whose exit nobody saw, as after a power loss.
const LOST_REASONS: [&str; 2] = ["Unknown", "ContainerStatusUnknown"];
/// A running kubelet notices the end of a sandbox within about a second. A reboot takes longer than this.
const END_NOTICED_WITHIN: SignedDuration = SignedDuration::from_secs(10);

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Status {
    pub(super) phase: String,
    pub(super) observed_generation: i64,
    conditions: Vec<Condition>,
    container_statuses: Vec<Container>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Condition {
    r#type: String,
    status: String,
    #[serde(deserialize_with = "readable_time")]
    last_transition_time: Option<Time>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    state: State,
    last_state: State,
}

#[derive(Debug, Default, Deserialize)]
struct State {
    running: Option<IgnoredAny>,
    terminated: Option<Terminated>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Terminated {
    reason: String,
    #[serde(deserialize_with = "readable_time")]
    finished_at: Option<Time>,
}

impl Status {
    /// The phase does not show this, because it stays Running across a reboot. `always_pulls` says
    /// whether each restart of a container pulls its image.
    pub(super) fn has_started(&self, always_pulls: bool) -> bool {
        let mut conditions = self.conditions.iter();
        let Some(sandbox) = conditions.find(|condition| condition.r#type == SANDBOX_READY) else {
            return true;
        };
        let mut containers = self.container_statuses.iter();
        containers.all(|container| container.has_started(sandbox, always_pulls))
    }
}

impl Container {
    fn has_started(&self, sandbox: &Condition, always_pulls: bool) -> bool {
        if self.state.running.is_some() {
            return true;
        }
        let changed_at = sandbox.last_transition_time.as_ref().map(|time| time.0);
        let Some((exited_at, changed_at)) = self.exited_at().zip(changed_at) else {
            return false;
        };
        if sandbox.status == "True" {
            // The back-off after a crash does not block the pod's worker.
            exited_at >= changed_at && !always_pulls
        } else {
            // An unannounced shutdown ends the sandbox too, and only a request gets that node marked.
            changed_at.duration_since(exited_at) <= END_NOTICED_WITHIN
        }
    }

    /// When the container last exited, if the runtime saw that.
    fn exited_at(&self) -> Option<Timestamp> {
        let exit = (self.state.terminated.as_ref()).or(self.last_state.terminated.as_ref())?;
        let is_lost = LOST_REASONS.contains(&exit.reason.as_str());
        (!is_lost).then_some(exit.finished_at.as_ref()?.0)
    }
}
