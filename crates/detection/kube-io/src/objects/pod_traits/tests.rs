use serde_json::{Value, from_value, json};
use swimlet_kube_logic::Obstacle;

use super::*;

/// Returns the traits of a pod with this controller, these labels and this value of `wait-for-node`.
fn traits((api_version, kind): (&str, &str), labels: &Value, waits: Option<&str>) -> Traits {
    let owner = json!({"apiVersion": api_version, "kind": kind, "name": "w", "uid": "u"});
    let annotation = waits.map(|value| (WAIT_FOR_NODE_ANNOTATION.to_owned(), value.to_owned()));
    let parts = PodParts {
        labels: &from_value(labels.clone()).unwrap(),
        annotations: &Map::from_iter(annotation),
        controller: Some(&from_value(owner).unwrap()),
        priority_class: "",
        has_claim: false,
        has_gate: false,
    };
    parts.traits(&PodSelectors::shipped())
}

#[test]
fn only_the_pods_of_three_controllers_can_be_replicas() {
    for (controller, expected) in [
        (("apps/v1", "ReplicaSet"), Owner::ReplicaSet),
        (("v1", "ReplicationController"), Owner::ReplicaSet),
        (("apps/v1", "DaemonSet"), Owner::DaemonSet),
        (("apps/v1", "StatefulSet"), Owner::Other),
        (("batch/v1", "Job"), Owner::Other),
        (("v1", "Node"), Owner::Other),
        (("apps.kruise.io/v1alpha1", "DaemonSet"), Owner::Other),
    ] {
        let owner = traits(controller, &json!({}), None).owner;
        assert_eq!(owner, expected, "{controller:?}");
    }
}

#[test]
fn selected_pods_and_agents_wait_and_the_annotation_decides_both_ways() {
    let agent =
        json!({"app.kubernetes.io/name": "swimlet", "app.kubernetes.io/component": "agent"});
    for (labels, by_default) in [
        (
            json!({"cnpg.io/podRole": "instance"}),
            Some(Obstacle::Stateful),
        ),
        (agent, Some(Obstacle::Agent)),
        (json!({"app.kubernetes.io/name": "swimlet"}), None),
    ] {
        let obstacle = |waits| traits(("apps/v1", "DaemonSet"), &labels, waits).obstacle();
        assert_eq!(obstacle(None), by_default, "{labels}");
        assert_eq!(obstacle(Some("true")), Some(Obstacle::Annotated));
        assert_eq!(obstacle(Some("false")), None, "{labels}");
    }
}

#[test]
fn a_daemon_sets_old_pod_is_outdated_until_the_current_status_says_that_none_is() {
    for (of_set, of_pod, observed, updated, is_replaced) in [
        (Some("3"), Some("3"), 5, 1, false),
        (Some("3"), Some("1"), 5, 1, true),
        (Some("3"), Some("1"), 4, 3, true),
        (Some("3"), Some("1"), 5, 3, false),
        (Some("3"), None, 5, 1, true),
        (None, None, 5, 1, true),
    ] {
        let entry = |key: &str, value: Option<&str>| {
            Map::from_iter(value.map(|it| (key.into(), it.into())))
        };
        let set = json!({
            "metadata": {"generation": 5, "annotations": entry(TEMPLATE_GENERATION, of_set)},
            "status": {"observedGeneration": observed, "updatedNumberScheduled": updated, "currentNumberScheduled": 3},
        });
        let rollout = Rollout::of(&from_value(set.clone()).unwrap());
        let labels = entry(POD_TEMPLATE_GENERATION, of_pod);
        assert_eq!(rollout.replaces(&labels), is_replaced, "{of_pod:?} {set}");
    }
}
