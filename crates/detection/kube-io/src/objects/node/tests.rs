use serde_json::json;

use super::*;

fn node(patch: &serde_json::Value) -> NodeView {
    let mut value = json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": "a",
            "uid": "u-1",
            "resourceVersion": "7",
            "labels": {"topology.kubernetes.io/zone": "z1"},
            "annotations": {"node.alpha.kubernetes.io/ttl": "0"},
            "managedFields": [{"manager": "kubelet", "operation": "Update"}],
        },
        "status": {
            "addresses": [
                {"type": "InternalIP", "address": "10.0.0.1"},
                {"type": "Hostname", "address": "a"},
                {"type": "InternalIP", "address": "fd00::1"},
            ],
            "conditions": [
                {"type": "MemoryPressure", "status": "False"},
                {"type": "Ready", "status": "True", "reason": "KubeletReady",
                 "lastHeartbeatTime": "2026-01-02T03:04:05Z",
                 "lastTransitionTime": "2026-01-01T00:00:00Z"},
            ],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
            "images": [{"names": ["x"], "sizeBytes": 1}],
        },
    });
    merge(&mut value, patch);
    serde_json::from_value(value).unwrap()
}

fn merge(into: &mut serde_json::Value, patch: &serde_json::Value) {
    match (into, patch) {
        (serde_json::Value::Object(into), serde_json::Value::Object(patch)) => {
            for (key, value) in patch {
                merge(
                    into.entry(key.clone()).or_insert(serde_json::Value::Null),
                    value,
                );
            }
        }
        (into, patch) => *into = patch.clone(),
    }
}

fn seen(patch: &serde_json::Value) -> NodeSeen {
    node(patch).seen(&"c".parse().unwrap()).unwrap()
}

#[test]
fn a_node_is_summarized_for_the_judge() {
    let seen = seen(&json!({}));
    assert_eq!(seen.node.name.as_str(), "a");
    assert_eq!(seen.node.uid.as_str(), "u-1");
    assert_eq!(seen.zone.as_str(), "z1");
    let addresses: Vec<IpAddr> = vec!["10.0.0.1".parse().unwrap(), "fd00::1".parse().unwrap()];
    assert_eq!(seen.addresses, addresses);
    assert_eq!(seen.kubelet_port, 10250);
    let ready = seen.ready.unwrap();
    assert_eq!(ready.status, ReadyStatus::True);
    assert!(!ready.ours && ready.heartbeat.is_some() && ready.transition.is_some());
    assert!(!seen.hold && !seen.deleting && !seen.agentless);
    assert!(seen.lifecycle.is_empty());
}

#[test]
fn only_a_kubelets_own_message_announces_a_shutdown() {
    for (status, message, announces) in [
        ("False", "node is shutting down", true),
        (
            "False",
            "[PLEG is not healthy, node is shutting down]",
            true,
        ),
        ("False", "container runtime is down", false),
        ("Unknown", "node is shutting down", false),
    ] {
        let ready = json!({"type": "Ready", "status": status, "message": message});
        let lifecycle = seen(&json!({"status": {"conditions": [ready]}})).lifecycle;
        let expected = announces.then_some(Lifecycle::GracefulNodeShutdownInProgress);
        assert_eq!(lifecycle, expected.as_slice(), "{status}: {message}");
    }
}

/// A node must be checked at the address on which its agent listens.
#[test]
fn the_kubelets_host_ips_come_first_and_then_other_internal_ips() {
    let chosen = |internal: &[&str], external: &[&str]| {
        let entry = |kind, address| json!({"type": kind, "address": address});
        let external = external.iter().map(|ip| entry("ExternalIP", *ip));
        let internal = internal.iter().map(|ip| entry("InternalIP", *ip));
        let listed: Vec<_> = external.chain(internal).collect();
        let seen = seen(&json!({"status": {"addresses": listed}}));
        let addresses: Vec<_> = seen.addresses.iter().map(IpAddr::to_string).collect();
        addresses.join(" ")
    };
    assert_eq!(chosen(&[], &["192.0.2.1"]), "192.0.2.1");
    assert_eq!(chosen(&["no address"], &["192.0.2.1"]), "192.0.2.1");
    assert_eq!(chosen(&["10.0.0.1"], &["192.0.2.1"]), "10.0.0.1");
    assert_eq!(
        chosen(&["fd00::1"], &["192.0.2.1", "2001:db8::1"]),
        "fd00::1 192.0.2.1"
    );
    assert_eq!(
        chosen(&["10.0.0.2", "10.0.0.1", "10.0.0.2", "fd00::1"], &[]),
        "10.0.0.2 fd00::1 10.0.0.1"
    );
    assert_eq!(chosen(&[], &[]), "");
}

/// Keeps a Node's memory use small.
#[test]
fn other_annotations_and_managed_fields_are_not_kept() {
    let node = node(&json!({"metadata": {"annotations": {"swimlet.dev/hold": "disk swap"}}}));
    assert_eq!(node.metadata.annotations.as_ref().unwrap().len(), 1);
    assert!(node.metadata.managed_fields.is_none());
}

#[test]
fn the_daemonset_excludes_every_agentless_label() {
    let daemonset = include_str!("../../../../../../daemonset/base/agent.yaml");
    for (label, _) in AGENTLESS_LABELS {
        assert!(daemonset.contains(&format!("- key: {label}\n")), "{label}");
    }
}

#[test]
fn agentless_and_deleting_nodes_are_recognized() {
    for labels in [
        json!({"type": "virtual-kubelet"}),
        json!({"kubernetes.io/os": "windows"}),
        json!({"swimlet.dev/agent": "false"}),
    ] {
        assert!(
            seen(&json!({"metadata": {"labels": labels}})).agentless,
            "{labels}"
        );
    }
    let virtual_kubelet = json!({"spec": {"taints": [
        {"key": "virtual-kubelet.io/provider", "value": "azure", "effect": "NoSchedule"}]}});
    assert!(seen(&virtual_kubelet).agentless);
    assert!(!seen(&virtual_kubelet).deleting);
    for key in ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"] {
        let scaled_down = json!({"spec": {"taints": [{"key": key, "effect": "NoSchedule"}]}});
        assert!(seen(&scaled_down).deleting, "{key}");
    }
    let deleted = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
    assert!(seen(&deleted).deleting);
}

/// A list is decoded as a whole, so one such Node would otherwise hide all the others.
#[test]
fn invalid_timestamps_and_ports_are_ignored() {
    for time in ["9999-12-31T23:59:59Z", "10000-01-01T00:00:00Z", "soon"] {
        let seen = seen(&json!({"status": {"conditions": [
            {"type": "Ready", "status": "True", "lastHeartbeatTime": time, "lastTransitionTime": time}]}}));
        let ready = seen.ready.unwrap();
        assert_eq!(ready.status, ReadyStatus::True, "{time}");
        assert_eq!((ready.heartbeat, ready.transition), (None, None), "{time}");
    }
    for port in [-1, 70_000] {
        let endpoint = json!({"kubeletEndpoint": {"Port": port}});
        let seen = seen(&json!({"status": {"daemonEndpoints": endpoint}}));
        assert_eq!(seen.kubelet_port, 0, "{port}");
    }
}

#[test]
fn swimlets_mark_is_distinguished_from_the_in_tree_controllers() {
    let condition = |reason: &str| {
        let patch = json!({"status": {"conditions": [
            {"type": "Ready", "status": "Unknown", "reason": reason}]}});
        seen(&patch).ready.unwrap().ours
    };
    assert!(condition("NodeUnreachableFromPeers"));
    assert!(condition("KubeletUnresponsive"));
    assert!(!condition("NodeStatusUnknown"));
}

#[test]
fn a_clouds_notice_is_a_reclaim_and_a_spot_label_is_none() {
    let plan = |patch| node(&patch).seen(&"test".parse().unwrap()).unwrap().plan();
    for key in RECLAIM_TAINTS {
        let tainted = json!({"spec": {"taints": [{"key": key, "effect": "NoSchedule"}]}});
        assert_eq!(plan(tainted), Some(swimlet_judge::Plan::Reclaim));
    }
    assert_eq!(
        plan(json!({"metadata": {"labels": {"cloud.google.com/gke-spot": "true"}}})),
        None
    );
}
