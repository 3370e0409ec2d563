//! The `managedFields` of a Pod's conditions, as `Updater.Update` of `sigs.k8s.io/structured-merge-diff` keeps them.
//!
//! A write takes the fields that it adds or changes from their other managers. A field that it sends unchanged keeps
//! its manager, and one that it removes has none.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// A condition's key, such as `k:{"type":"Ready"}`, and one of its fields, such as `f:status`.
type Field = (String, String);

/// Returns a write's manager: its `fieldManager`, or else its user agent up to the first slash (`managerOrUserAgent`).
pub(crate) fn manager_of(field_manager: Option<&str>, user_agent: &str) -> String {
    let named = field_manager.filter(|name| !name.is_empty());
    let name = named.or_else(|| user_agent.split('/').next());
    let name = name.filter(|name| !name.is_empty());
    name.unwrap_or("unknown").to_owned()
}

/// Gives `next` the `managedFields` of `current`, after a write by `manager`.
pub(crate) fn update(current: &Value, next: &mut Value, manager: &str) {
    let (before, mut managers) = (fields(current), managers(current));
    let mut entries = BTreeMap::<String, Value>::new();
    for (field, value) in fields(next) {
        let kept = managers.remove(&field);
        let kept = kept.filter(|_| before.get(&field) == Some(&value));
        let entry = entries.entry(kept.unwrap_or_else(|| manager.to_owned()));
        entry.or_default()[field.0][field.1] = json!({});
    }
    let entries = entries.into_iter().map(|(manager, conditions)| {
        json!({
            "manager": manager, "operation": "Update", "subresource": "status", "apiVersion": "v1",
            "fieldsType": "FieldsV1", "fieldsV1": {"f:status": {"f:conditions": conditions}},
        })
    });
    let entries = Vec::from_iter(entries);
    if let Some(metadata) = next["metadata"].as_object_mut() {
        metadata.remove("managedFields");
        metadata.extend((!entries.is_empty()).then(|| ("managedFields".into(), entries.into())));
    }
}

/// Returns the value of each field of each condition. The field `.` stands for the condition's existence.
fn fields(pod: &Value) -> BTreeMap<Field, Value> {
    let mut fields = BTreeMap::new();
    for condition in pod["status"]["conditions"].as_array().into_iter().flatten() {
        let key = format!("k:{}", json!({"type": condition["type"]}));
        for (name, value) in condition.as_object().into_iter().flatten() {
            fields.insert((key.clone(), format!("f:{name}")), value.clone());
        }
        fields.insert((key, ".".to_owned()), Value::Null);
    }
    fields
}

fn managers(pod: &Value) -> BTreeMap<Field, String> {
    let (mut managers, entries) = (BTreeMap::new(), pod["metadata"]["managedFields"].as_array());
    for entry in entries.into_iter().flatten() {
        let manager = entry["manager"].as_str().unwrap_or_default();
        let conditions = entry["fieldsV1"]["f:status"]["f:conditions"].as_object();
        for (key, fields) in conditions.into_iter().flatten() {
            for (name, _) in fields.as_object().into_iter().flatten() {
                managers.insert((key.clone(), name.clone()), manager.to_owned());
            }
        }
    }
    managers
}
