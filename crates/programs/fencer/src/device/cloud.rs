//! Reads the taint that the cloud controller manager sets on a stopped instance.

use k8s_openapi::api::core::v1::Node;
use swimlet_policy::{Method, Risk};

use super::{Problem, State};

/// The providers that also taint an instance that runs or can resume: the start of their provider
/// ID, the risk and its name, and what they do.
const PROVIDERS: [(&str, Risk, &str, &str); 2] = [
    (
        "azure:",
        Risk::StaleCache,
        "StaleCache",
        "Azure's cloud controller can taint a running instance from its cache",
    ),
    (
        "vsphere:",
        Risk::Suspended,
        "Suspended",
        "vSphere's cloud controller taints suspended machines too",
    ),
];

/// Fails if the taint of the node's provider is no proof, and the method does not accept that.
pub(super) fn check_provider(method: &Method, node: &Node) -> Result<(), Problem> {
    let id = node
        .spec
        .as_ref()
        .and_then(|spec| spec.provider_id.as_deref());
    for (prefix, risk, name, behaviour) in PROVIDERS {
        if id.is_some_and(|id| id.starts_with(prefix)) && !method.accept_risks.contains(&risk) {
            let message =
                format!("{behaviour}, so its taint is no proof unless acceptRisks lists {name}");
            return Err(Problem::new(name, message));
        }
    }
    Ok(())
}

/// The taint outlives a restart of the instance, so it is proof only while it `is_new`.
pub(super) fn read(method: &Method, node: &Node, is_new: bool) -> Result<State, Problem> {
    check_provider(method, node)?;
    let missing = || Problem::new("NoTaint", "no shutdown taint appeared in the last minute");
    is_new.then_some(State::Off).ok_or_else(missing)
}
