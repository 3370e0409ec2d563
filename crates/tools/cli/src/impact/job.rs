//! What the Job controller does with lost pods. Follows `k8s.io/kubernetes/pkg/controller/job`.

use k8s_openapi::api::batch::v1::{PodFailurePolicy, PodFailurePolicyOnPodConditionsPattern};
use serde::Deserialize;

use crate::objects::Metadata;

/// The back-off after one failed pod. It doubles with each further one, also an ignored one.
const BACK_OFF_FIRST_S: u64 = 10;
const BACK_OFF_MAX_S: u64 = 600;
const BACKOFF_LIMIT_DEFAULT: u64 = 6;

#[derive(Deserialize)]
pub(super) struct Job {
    pub(super) metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    backoff_limit: Option<u64>,
    backoff_limit_per_index: Option<u64>,
    completion_mode: String,
    managed_by: Option<String>,
    pod_failure_policy: PodFailurePolicy,
    pod_replacement_policy: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    failed: u64,
}

impl Job {
    /// Whether each pod has work of its own, which no other pod takes over.
    pub(super) fn is_indexed(&self) -> bool {
        self.spec.completion_mode == "Indexed"
    }

    /// Whether other software than the Job controller runs it.
    pub(super) fn is_delegated(&self) -> bool {
        let manager = self.spec.managed_by.as_deref();
        manager.is_some_and(|manager| manager != "kubernetes.io/job-controller")
    }

    /// Whether an operator, such as JobSet's, decides what follows the Job's failure.
    pub(super) fn has_operator(&self) -> bool {
        let mut owners = self.metadata.owner_references.iter();
        owners.any(|owner| owner.controller == Some(true) && owner.kind != "CronJob")
    }

    /// Returns what waits for an evicted pod, which stays Terminating. The API server sets the policy
    /// `Failed` for every Job with a pod failure policy.
    pub(super) fn what_needs_fence(&self) -> &'static str {
        if self.spec.pod_replacement_policy == "Failed" {
            "a Job with a pod failure policy or podReplacementPolicy: Failed replaces the pod"
        } else {
            "an evicted pod is replaced, but since Kubernetes 1.31 the Job finishes"
        }
    }

    /// Returns why the Job fails if it loses this many pods.
    pub(super) fn failure(&self, lost: u64) -> Option<String> {
        let limit = self.spec.backoff_limit.unwrap_or(BACKOFF_LIMIT_DEFAULT);
        let failed = self.status.failed.saturating_add(lost);
        match self.action() {
            "Ignore" => None,
            action @ ("FailJob" | "FailIndex") => Some(format!(
                "its pod failure policy answers a lost pod with {action}"
            )),
            _ if self.spec.backoff_limit_per_index == Some(0) => {
                Some("a lost pod exceeds its backoffLimitPerIndex of 0".to_owned())
            }
            _ => (failed > limit).then(|| {
                format!("its failed pods rise to {failed}, above its backoffLimit of {limit}")
            }),
        }
    }

    /// Returns how long after their `Ready=False` the last of the lost pods is replaced, at the soonest.
    pub(super) fn back_off_s(&self, lost: u64) -> u64 {
        let backs_off_per_index = self.spec.backoff_limit_per_index.is_some();
        let failures = if backs_off_per_index { 1 } else { lost };
        let doubled = (1..failures).fold(BACK_OFF_FIRST_S, |seconds, _| seconds.saturating_mul(2));
        doubled.min(BACK_OFF_MAX_S)
    }

    /// Returns the action of the first rule that matches a lost pod, which has no exit code.
    fn action(&self) -> &str {
        let matches = |pattern: &PodFailurePolicyOnPodConditionsPattern| {
            matches!(
                (pattern.type_.as_str(), pattern.status.as_str()),
                ("DisruptionTarget", "True") | ("Ready", "False")
            )
        };
        let mut rules = self.spec.pod_failure_policy.rules.iter();
        let rule = rules.find(|rule| rule.on_pod_conditions.iter().flatten().any(matches));
        rule.map_or("Count", |rule| &rule.action)
    }
}
