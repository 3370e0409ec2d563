//! The CPU limit of an agent or aggregator. It is read from the pod, because admission can add one
//! that the workload's template lacks.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

const CONTAINER: &str = "swimlet";
/// Its value is like `LimitRanger plugin set: cpu request for container a; cpu, memory limit for
/// container a`.
const LIMIT_RANGER: &str = "kubernetes.io/limit-ranger";

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CpuLimit {
    pub(super) component: String,
    pub(super) quantity: String,
    pub(super) origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Manifest,
    LimitRange,
}

impl CpuLimit {
    /// Returns the limit of swimlet's container, or else that of the whole pod.
    pub(super) fn of(pod: &Pod, component: &str) -> Option<Self> {
        if !matches!(component, "agent" | "aggregator") {
            return None;
        }
        let spec = pod.spec.as_ref()?;
        let mut containers = spec.containers.iter();
        let container = containers.find(|container| container.name == CONTAINER)?;
        let mut levels = container.resources.iter().chain(&spec.resources);
        let quantity = levels.find_map(|resources| resources.limits.as_ref()?.get("cpu"))?;
        Some(Self {
            component: component.to_owned(),
            quantity: quantity.0.clone(),
            origin: Origin::of(pod),
        })
    }
}

impl Origin {
    fn of(pod: &Pod) -> Self {
        let ending = format!(" limit for container {CONTAINER}");
        let is_cpu_limit = |change: &str| change.contains("cpu") && change.ends_with(&ending);
        match pod.annotations().get(LIMIT_RANGER) {
            Some(changes) if changes.split(';').any(is_cpu_limit) => Self::LimitRange,
            _ => Self::Manifest,
        }
    }
}
