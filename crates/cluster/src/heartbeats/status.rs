//! Reads from a pod's status whether its kubelet has finished starting it. Until then, a volume mount, a
//! sandbox or an image pull can block the pod's worker for minutes, and a healthy kubelet echoes nothing.
//!
//! The API server writes times in UTC, so their text sorts by time.

use serde::Deserialize;
use serde::de::IgnoredAny;

const SANDBOX_READY: &str = "PodReadyToStartContainers";
/// What containerd and the kubelet report for a container whose exit nobody saw, as after a power loss.
const LOST_REASONS: [&str; 2] = ["Unknown", "ContainerStatusUnknown"];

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
    last_transition_time: Option<String>,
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
    finished_at: Option<String>,
}

impl Status {
    /// The phase does not show this, because it stays Running across a reboot.
    pub(super) fn has_started(&self) -> bool {
        let mut conditions = self.conditions.iter();
        let sandbox = conditions.find(|condition| condition.r#type == SANDBOX_READY);
        let mut containers = self.container_statuses.iter();
        sandbox.is_none_or(|sandbox| containers.all(|container| container.ran_in(sandbox)))
    }
}

impl Container {
    /// A container that has crashed since counts too: its back-off does not block the pod's worker.
    fn ran_in(&self, sandbox: &Condition) -> bool {
        let exit = (self.state.terminated.as_ref()).or(self.last_state.terminated.as_ref());
        let ended_in_it = exit.is_some_and(|exit| {
            if sandbox.status == "True" {
                exit.finished_at >= sandbox.last_transition_time
            } else {
                // An unannounced shutdown ends the sandbox too, and only a request gets that node marked.
                !LOST_REASONS.contains(&exit.reason.as_str())
            }
        });
        self.state.running.is_some() || ended_in_it
    }
}
