use std::time::Duration;

use jiff::SignedDuration;
use serde_json::{Value, json};
use swimlet_kube_logic::Owner;

use super::*;

fn manager(name: &str, condition: &str, field: &str) -> Value {
    let key = format!(r#"k:{{"type":"{condition}"}}"#);
    json!({"manager": name, "fieldsV1": {"f:status": {"f:conditions": {key: {field: {}}}}}})
}

/// A healthy pod with a readiness gate, which swimlet marked a minute ago.
fn marked() -> Value {
    let marked_at = Time(Timestamp::now() - SignedDuration::from_mins(1));
    json!({
        "metadata": {"managedFields": [
            manager("kubelet", "Ready", "f:type"),
            manager(FIELD_MANAGER, "Ready", "f:status"),
        ]},
        "spec": {"readinessGates": [{"conditionType": "lb"}]},
        "status": {"phase": "Running", "conditions": [
            {"type": "Ready", "status": "False", "lastTransitionTime": marked_at},
            {"type": "ContainersReady", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"},
            {"type": "lb", "status": "True", "lastTransitionTime": "2026-01-02T00:00:00Z"},
        ]},
    })
}

fn decode(pod: Value) -> Pod {
    let view: PodView = serde_json::from_value(pod).unwrap();
    view.into_pod(&PodSelectors::default())
}

/// Returns the readiness of the marked pod, after one field of the object at `pointer` was set.
fn readiness_with(pointer: &str, field: &str, value: Value) -> Readiness {
    let mut pod = marked();
    pod.pointer_mut(pointer).unwrap()[field] = value;
    decode(pod).facts.readiness
}

#[test]
fn our_mark_has_its_age_and_the_time_at_which_the_kubelet_found_the_pod_ready() {
    let pod = decode(marked());
    let Readiness::Marked { age, is_healthy } = pod.facts.readiness else {
        panic!("{pod:?}");
    };
    assert!(is_healthy && age >= Duration::from_mins(1), "{pod:?}");
    assert_eq!(pod.source.ready_since.unwrap(), "2026-01-02T00:00:00Z");
}

#[test]
fn a_mark_is_ours_only_if_we_manage_its_status_and_it_has_no_reason() {
    for other in [
        manager("kube-controller-manager", "Ready", "f:status"),
        manager(FIELD_MANAGER, "Ready", "f:lastTransitionTime"),
        manager(FIELD_MANAGER, "ContainersReady", "f:status"),
        json!({"manager": FIELD_MANAGER}),
    ] {
        let readiness = readiness_with("/metadata", "managedFields", json!([other]));
        assert_eq!(readiness, Readiness::NotReady, "{other}");
    }
    for (field, value) in [
        ("reason", json!("ContainersNotReady")),
        ("lastTransitionTime", Value::Null),
        ("type", json!("Initialized")),
    ] {
        let readiness = readiness_with("/status/conditions/0", field, value);
        assert_eq!(readiness, Readiness::NotReady, "{field}");
    }
}

#[test]
fn a_marked_pod_is_healthy_only_if_its_kubelet_would_set_it_to_ready() {
    for (pointer, field, value) in [
        ("/metadata", "deletionTimestamp", "2026-01-03T00:00:00Z"),
        ("/status", "phase", "Pending"),
        ("/status/conditions/1", "status", "False"),
        ("/status/conditions/2", "status", "False"),
        ("/spec/readinessGates/0", "conditionType", "never-reported"),
    ] {
        let readiness = readiness_with(pointer, field, json!(value));
        let is_unhealthy = matches!(readiness, Readiness::Marked { is_healthy, .. } if !is_healthy);
        assert!(is_unhealthy, "{pointer}/{field}: {readiness:?}");
    }
}

#[test]
fn a_ready_condition_that_is_not_false_is_outdated_if_the_containers_are_not_ready() {
    for (ready, containers, expected) in [
        ("True", "True", Readiness::Ready),
        ("Unknown", "True", Readiness::Ready),
        ("True", "False", Readiness::Outdated),
    ] {
        let mut pod = marked();
        pod["status"]["conditions"][0]["status"] = json!(ready);
        pod["status"]["conditions"][1]["status"] = json!(containers);
        assert_eq!(decode(pod).facts.readiness, expected);
    }
}

#[test]
fn only_the_owner_that_is_the_controller_counts() {
    let owner = |kind, is_controller| json!({"apiVersion": "apps/v1", "kind": kind, "name": kind, "uid": "u", "controller": is_controller});
    let owners = [owner("ReplicaSet", None), owner("DaemonSet", Some(true))];
    let pod = decode(json!({"metadata": {"ownerReferences": owners}}));
    assert_eq!(pod.facts.traits.owner, Owner::DaemonSet);
    assert_eq!(pod.source.owner, "DaemonSet");
}
