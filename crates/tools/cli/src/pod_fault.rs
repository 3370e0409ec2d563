//! Why a pod does not run, as Kubernetes reports it.

use std::fmt;

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};

/// The kubelet's reasons for a container that has not failed yet.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];
/// A message can quote a whole response of a registry.
const MESSAGE_CHARS_MAX: usize = 300;

/// What keeps a pod from running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PodFault {
    pub(crate) stage: Stage,
    /// Such as `ImagePullBackOff`.
    pub(crate) reason: String,
    message: String,
}

/// How far the pod has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// The kubelet is mounting its volumes or pulling its image, which is normal for a while.
    Starting,
    Unschedulable,
    /// A container cannot be pulled or created, or it exits.
    Failing,
}

impl PodFault {
    /// Returns `None` if the pod's status names no fault.
    pub(crate) fn of(pod: &Pod) -> Option<Self> {
        let status = pod.status.as_ref()?;
        let mut conditions = status.conditions.iter().flatten();
        if let Some(condition) = conditions
            .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False")
        {
            return Some(Self {
                stage: Stage::Unschedulable,
                reason: condition.reason.clone()?,
                message: condition.message.clone().unwrap_or_default(),
            });
        }
        let containers = [&status.init_container_statuses, &status.container_statuses];
        let containers = containers.into_iter().flatten().flatten();
        containers
            .filter_map(Self::of_container)
            .max_by_key(|fault| fault.stage)
    }

    fn of_container(container: &ContainerStatus) -> Option<Self> {
        let state = container.state.as_ref()?;
        let Some(waiting) = &state.waiting else {
            // A container that crashes is in this state until the kubelet backs off.
            let exit = state
                .terminated
                .as_ref()
                .filter(|exit| exit.exit_code != 0)?;
            return Some(Self {
                stage: Stage::Failing,
                reason: "Terminated".to_owned(),
                message: describe_exit(exit),
            });
        };
        let reason = waiting.reason.clone()?;
        let last = container.last_state.as_ref();
        let exit = last.and_then(|state| state.terminated.as_ref());
        // The message of a crash loop names only the delay.
        let exit = exit
            .filter(|_| reason == "CrashLoopBackOff")
            .map(describe_exit);
        let is_starting = STARTING.contains(&reason.as_str());
        Some(Self {
            stage: if is_starting {
                Stage::Starting
            } else {
                Stage::Failing
            },
            message: exit.or_else(|| waiting.message.clone()).unwrap_or_default(),
            reason,
        })
    }
}

fn describe_exit(exit: &ContainerStateTerminated) -> String {
    let code = format!("exit code {}", exit.exit_code);
    let parts = [exit.reason.as_ref(), Some(&code), exit.message.as_ref()];
    Vec::from_iter(parts.into_iter().flatten().map(String::as_str)).join(", ")
}

impl fmt::Display for PodFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = Vec::from_iter(self.message.split_whitespace()).join(" ");
        match message.trim_end_matches('.') {
            "" => f.write_str(&self.reason),
            message => write!(f, "{}: {message:.MESSAGE_CHARS_MAX$}", self.reason),
        }
    }
}

/// Returns the pod's node. The DaemonSet controller names that of an unscheduled pod in its affinity.
pub(crate) fn node_of(pod: &Pod) -> Option<&String> {
    let spec = pod.spec.as_ref()?;
    spec.node_name.as_ref().or_else(|| {
        let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
        let selector = affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref()?;
        let fields = selector.node_selector_terms.last()?.match_fields.as_ref()?;
        fields.last()?.values.as_ref()?.last()
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// The status of a pod whose container waits for this reason.
    pub(crate) fn waiting(reason: &str) -> Value {
        let state = json!({"waiting": {"reason": reason, "message": "the\n message."}});
        let last = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
        json!({"containerStatuses": [{"state": state, "lastState": last}]})
    }

    #[test]
    fn the_cause_is_quoted_from_the_scheduler_or_the_worst_container() {
        let exited = |code: i32| json!([{"state": {"terminated": {"exitCode": code}}}]);
        let after_init = |code| {
            let mut status = waiting("PodInitializing");
            status["initContainerStatuses"] = exited(code);
            status
        };
        let unschedulable = json!({"conditions": [
            {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no ports"},
        ]});
        for (status, expected) in [
            (
                waiting("ImagePullBackOff"),
                Some((Stage::Failing, "ImagePullBackOff: the message")),
            ),
            (
                waiting("CrashLoopBackOff"),
                Some((Stage::Failing, "CrashLoopBackOff: OOMKilled, exit code 137")),
            ),
            (
                after_init(1),
                Some((Stage::Failing, "Terminated: exit code 1")),
            ),
            (
                after_init(0),
                Some((Stage::Starting, "PodInitializing: the message")),
            ),
            (
                unschedulable,
                Some((Stage::Unschedulable, "Unschedulable: no ports")),
            ),
            (
                json!({"containerStatuses": [{"state": {"running": {}}}]}),
                None,
            ),
        ] {
            let pod = from_value(json!({"metadata": {}, "status": status})).unwrap();
            let found = PodFault::of(&pod).map(|fault| (fault.stage, fault.to_string()));
            assert_eq!(
                found,
                expected.map(|(stage, text)| (stage, text.to_owned()))
            );
        }
    }
}
