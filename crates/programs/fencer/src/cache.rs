//! Reduces each watched Node to the fields that the fencer reads, to keep its cache small.

use std::borrow::Cow;
use std::ops::Deref;

use k8s_openapi::api::core::v1::{Node, NodeCondition, NodeSpec, NodeStatus, NodeSystemInfo};
use kube::Resource;
use kube::api::ObjectMeta;
use serde::Deserialize;
use swimlet_kube_io::{HOLD_ANNOTATION, reports_shutdown};

/// A Node with only its identity, labels, hold, taints, provider ID, conditions, boot ID and system
/// UUID. Managed fields and the image list make up most of a whole one.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "Node")]
pub(crate) struct CachedNode(Node);

impl From<Node> for CachedNode {
    fn from(node: Node) -> Self {
        let status = node.status.unwrap_or_default();
        let trim_condition = |condition: NodeCondition| NodeCondition {
            reason: condition.reason.filter(|_| condition.type_ == "Ready"),
            message: condition.message.filter(|text| reports_shutdown(text)),
            type_: condition.type_,
            status: condition.status,
            ..NodeCondition::default()
        };
        let hold = (node.metadata.annotations)
            .and_then(|mut annotations| annotations.remove_entry(HOLD_ANNOTATION));
        Self(Node {
            metadata: ObjectMeta {
                name: node.metadata.name,
                uid: node.metadata.uid,
                resource_version: node.metadata.resource_version,
                labels: node.metadata.labels,
                annotations: hold.map(|entry| [entry].into()),
                ..ObjectMeta::default()
            },
            spec: node.spec.map(|spec| NodeSpec {
                taints: spec.taints,
                provider_id: spec.provider_id,
                ..NodeSpec::default()
            }),
            status: Some(NodeStatus {
                conditions: (status.conditions)
                    .map(|conditions| conditions.into_iter().map(trim_condition).collect()),
                node_info: status.node_info.map(|info| NodeSystemInfo {
                    boot_id: info.boot_id,
                    system_uuid: info.system_uuid,
                    ..NodeSystemInfo::default()
                }),
                ..NodeStatus::default()
            }),
        })
    }
}

impl Deref for CachedNode {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.0
    }
}

impl Resource for CachedNode {
    type DynamicType = ();
    type Scope = <Node as Resource>::Scope;

    fn kind(type_: &()) -> Cow<'_, str> {
        Node::kind(type_)
    }

    fn group(type_: &()) -> Cow<'_, str> {
        Node::group(type_)
    }

    fn version(type_: &()) -> Cow<'_, str> {
        Node::version(type_)
    }

    fn plural(type_: &()) -> Cow<'_, str> {
        Node::plural(type_)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.0.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.0.metadata
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_fields_that_the_fencer_reads_are_cached() {
        let ready = json!({"type": "Ready", "status": "Unknown", "reason": "r"});
        let pressure = json!({"type": "DiskPressure", "status": "False"});
        let needed = json!({
            "metadata": {"name": "n", "uid": "u", "resourceVersion": "1", "labels": {"a": "b"}},
            "spec": {"taints": [{"key": "k", "effect": "NoSchedule"}], "providerID": "p"},
            "status": {"conditions": [pressure, ready], "nodeInfo": {"bootID": "b", "systemUUID": "s"}},
        });
        let mut whole = needed.clone();
        whole["metadata"]["annotations"] = json!({"c": "d"});
        whole["metadata"]["managedFields"] = json!([{"manager": "kubelet"}]);
        whole["spec"]["podCIDR"] = json!("10.0.0.0/24");
        whole["status"]["images"] = json!([{"names": ["image"]}]);
        whole["status"]["nodeInfo"]["osImage"] = json!("Linux");
        whole["status"]["conditions"][0]["reason"] = json!("KubeletHasNoDiskPressure");
        whole["status"]["conditions"][1]["message"] = json!("m");
        let cached: CachedNode = serde_json::from_value(whole).unwrap();
        assert_eq!(*cached, serde_json::from_value::<Node>(needed).unwrap());
    }
}
