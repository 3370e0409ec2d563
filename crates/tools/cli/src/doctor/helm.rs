//! Finds out whether Helm installed swimlet, and which of its fields kubectl has taken over.
//!
//! Helm 4 applies on the server side, and refuses to change a field that has another manager. So advice
//! for such an installation must change Helm's values, and never the objects.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use serde_json::{Value, json};

const RELEASE_NAMESPACE: &str = "meta.helm.sh/release-namespace";
/// The manager of `kubectl rollout restart`, which sets only an annotation that the chart lacks.
const RESTART: &str = "kubectl-rollout";

#[derive(Debug, Default)]
pub(super) struct Helm {
    /// `None` if no object belongs to a release.
    release_namespace: Option<String>,
    pub(super) takeovers: Vec<Takeover>,
}

/// An object that Helm applies on the server side, and that kubectl has changed.
#[derive(Debug)]
pub(super) struct Takeover {
    /// `kind/name`.
    pub(super) object: String,
    /// kubectl's managers, with their places in `managedFields`.
    managers: Vec<(usize, String)>,
}

impl Helm {
    pub(super) fn add(&mut self, kind: &str, metadata: &ObjectMeta) {
        let name = metadata.name.as_deref().unwrap_or_default();
        let annotations = metadata.annotations.as_ref();
        let release = annotations.and_then(|annotations| annotations.get(RELEASE_NAMESPACE));
        let Some(release) = release.filter(|_| name.starts_with("swimlet")) else {
            return;
        };
        self.release_namespace = Some(release.clone());
        let entries = metadata.managed_fields.as_deref().unwrap_or_default();
        let is_applied = entries.iter().any(|entry| {
            entry.manager.as_deref() == Some("helm") && entry.operation.as_deref() == Some("Apply")
        });
        let managers = entries.iter().enumerate();
        let managers = managers.filter_map(|(index, entry)| Some((index, rival(entry)?)));
        let managers = Vec::from_iter(managers);
        if is_applied && !managers.is_empty() {
            let object = format!("{kind}/{name}");
            self.takeovers.push(Takeover { object, managers });
        }
    }

    /// Returns the command that sets a value; `None` unless Helm installed swimlet.
    pub(super) fn set(&self, value: &str) -> Option<String> {
        Some(format!("{} --set {value}", self.reapply()?))
    }

    /// Returns the command that applies the installation again; `None` unless Helm made it.
    pub(super) fn reapply(&self) -> Option<String> {
        let namespace = self.release_namespace.as_ref()?;
        Some(format!(
            "helm upgrade swimlet daemonset -n {namespace} --reuse-values"
        ))
    }
}

impl Takeover {
    /// Returns a JSON patch that removes kubectl's managers. It changes no field, and fails if the
    /// entries have moved.
    pub(super) fn release(&self) -> Value {
        let managers = self.managers.iter().rev();
        Value::from_iter(managers.flat_map(|(index, manager)| {
            let path = format!("/metadata/managedFields/{index}");
            [
                json!({ "op": "test", "path": format!("{path}/manager"), "value": manager }),
                json!({ "op": "remove", "path": path }),
            ]
        }))
    }
}

/// Returns the entry's manager, if that is kubectl and has set more than metadata or status.
fn rival(entry: &ManagedFieldsEntry) -> Option<String> {
    let (manager, fields) = (entry.manager.as_ref()?, &entry.fields_v1.as_ref()?.0);
    let has_settings = fields.get("f:spec").or(fields.get("f:data")).is_some();
    // A client chooses its own name, which ends up in a shell command.
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter == '-';
    let is_kubectl = manager.starts_with("kubectl") && manager.chars().all(is_plain);
    (has_settings && is_kubectl && manager != RESTART).then(|| manager.clone())
}
