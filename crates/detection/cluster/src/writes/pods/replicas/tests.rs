use serde_json::{Value, json};

use super::*;

fn metadata(value: Value) -> ObjectMeta {
    serde_json::from_value(value).unwrap()
}

fn owned_by(api_version: &str, kind: &str) -> ObjectMeta {
    let owner = json!({"apiVersion": api_version, "kind": kind, "name": "w", "uid": "u", "controller": true});
    metadata(json!({"ownerReferences": [owner]}))
}

fn waits(pod: &ObjectMeta, has_claim_or_gate: bool) -> bool {
    leaves(pod, has_claim_or_gate, &PodSelectors::shipped()) == Leaves::WithNode
}

#[test]
fn only_the_pods_of_three_controllers_can_be_replicas() {
    for (api_version, kind, is_replica) in [
        ("apps/v1", "ReplicaSet", true),
        ("v1", "ReplicationController", true),
        ("apps/v1", "DaemonSet", true),
        ("apps/v1", "StatefulSet", false),
        ("batch/v1", "Job", false),
        ("v1", "Node", false),
        ("apps.kruise.io/v1alpha1", "DaemonSet", false),
    ] {
        let mut pod = owned_by(api_version, kind);
        assert_eq!(!waits(&pod, false), is_replica, "{api_version} {kind}");
        assert!(waits(&pod, true));
        pod.owner_references.as_mut().unwrap()[0].controller = None;
        assert!(waits(&pod, false));
    }
}

#[test]
fn selected_pods_and_agents_wait_and_the_annotation_decides_both_ways() {
    let agent =
        json!({"app.kubernetes.io/name": "swimlet", "app.kubernetes.io/component": "agent"});
    for (labels, by_default) in [
        (json!({"cnpg.io/podRole": "instance"}), true),
        (agent, true),
        (json!({"app.kubernetes.io/name": "swimlet"}), false),
    ] {
        let mut pod = owned_by("apps/v1", "DaemonSet");
        pod.labels = serde_json::from_value(labels).unwrap();
        assert_eq!(waits(&pod, false), by_default);
        let annotation = |value: &str| [("swimlet.dev/wait-for-node".into(), value.into())].into();
        pod.annotations = Some(annotation("true"));
        assert!(waits(&pod, false));
        (pod.annotations, pod.owner_references) = (Some(annotation("false")), None);
        assert_eq!(leaves(&pod, true, &PodSelectors::shipped()), Leaves::Early);
    }
}

#[test]
fn a_daemon_sets_old_pod_is_outdated_until_the_current_status_says_that_none_is() {
    let set = metadata(json!({"generation": 5, "annotations": {TEMPLATE_GENERATION: "3"}}));
    for (generation, observed, updated, expected) in [
        ("3", 5, 1, true),
        ("1", 5, 1, false),
        ("1", 4, 3, false),
        ("1", 5, 3, true),
    ] {
        let pod = metadata(json!({"labels": {POD_TEMPLATE_GENERATION: generation}}));
        let status = DaemonSetStatus {
            observed_generation: Some(observed),
            updated_number_scheduled: Some(updated),
            current_number_scheduled: 3,
            ..DaemonSetStatus::default()
        };
        assert_eq!(is_up_to_date(&pod, &set, &status), expected);
    }
}
