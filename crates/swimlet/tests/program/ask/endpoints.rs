//! The setting `mark-endpoints`, with its metric and its check in `doctor`.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use serde_json::from_value;
use swimlet_fixtures::control_plane::make_pod;

use super::*;

/// Starts an enforcing leader, whose predecessor marked the control-plane Node "dead" but not its pod.
pub(super) async fn leader_after_a_failure(mut place: Place, flags: &[&str]) -> Place {
    let (client, params) = (place.fake_api.client().unwrap(), PostParams::default());
    let mut endpoints = Vec::new();
    for (name, status, reason) in [
        ("dead", "Unknown", "NodeUnreachableFromPeers"),
        ("node-1", "True", "KubeletReady"),
    ] {
        let node = json!({
            "metadata": {"name": name, "labels": {"node-role.kubernetes.io/control-plane": ""}},
            "status": {"conditions": [{"type": "Ready", "status": status, "reason": reason}]},
        });
        let nodes = Api::<Node>::all(client.clone());
        nodes
            .create(&params, &from_value(node).unwrap())
            .await
            .unwrap();
        make_pod(&client, name, name, Some("True")).await;
        let pods = Api::<Pod>::default_namespaced(client.clone());
        let label = Patch::Merge(json!({"metadata": {"labels": {"app": "web"}}}));
        let pod = pods.patch(name, &PatchParams::default(), &label).await;
        endpoints.push(json!({
            "addresses": [format!("10.1.0.{}", endpoints.len() + 1)],
            "conditions": {"ready": true, "serving": true},
            "nodeName": name,
            "targetRef": {"uid": pod.unwrap().uid()},
        }));
    }
    let service = json!({"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}}});
    let services = Api::<Service>::default_namespaced(client.clone());
    services
        .create(&params, &from_value(service).unwrap())
        .await
        .unwrap();
    let slice = json!({
        "metadata": {"name": "web-1", "labels": {
            "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
            "kubernetes.io/service-name": "web",
        }},
        "addressType": "IPv4",
        "endpoints": endpoints,
    });
    let slices = Api::<EndpointSlice>::default_namespaced(client);
    slices
        .create(&params, &from_value(slice).unwrap())
        .await
        .unwrap();
    place
        .start_aggregator_with(&[&["--mode=enforce"], flags].concat())
        .await;
    place
}

fn until_one(place: &Place, metric: &str) {
    place.until(metric, |place| {
        raw(&place.address, "/metrics", "").contains(&format!("\n{metric} 1\n"))
    });
}

pub(super) fn check(place: &Place, name: &str) -> Value {
    let findings = place.json(&["doctor"]);
    let mut checks = findings["checks"].as_array().unwrap().iter();
    checks
        .find(|check| check["name"] == name)
        .cloned()
        .unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn endpoints_are_marked_by_default_and_doctor_reports_missing_permissions() {
    let place = leader_after_a_failure(Place::new(21).await, &[]).await;
    until_one(&place, "swimlet_endpoints_marked_total");
    // The check of the required permissions has ended, so it sees none of the answers below.
    assert_eq!(check(&place, "RBAC")["health"], "fine");
    for (allowed, health, words) in [
        (true, "fine", "have the permissions"),
        (false, "odd", "patch endpointslices.discovery.k8s.io. If"),
    ] {
        let review = json!({"spec": {}, "status": {"allowed": allowed}});
        let reviews = Matcher::any().resource("selfsubjectaccessreviews");
        place.fake_api.clear_answers();
        place
            .fake_api
            .answer_all(reviews, Answer::json(StatusCode::CREATED, &review));
        let found = check(&place, "endpoints");
        assert_eq!(found["health"], health, "{found:#}");
        assert!(
            found["reason"].as_str().unwrap().contains(words),
            "{found:#}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_the_setting_off_no_slice_is_read_and_doctor_has_no_check() {
    let place = leader_after_a_failure(Place::new(22).await, &["--mark-endpoints=false"]).await;
    until_one(&place, "swimlet_pods_marked_total");
    // `doctor` takes longer than the wait for the controller.
    assert_eq!(check(&place, "endpoints"), Value::Null);
    let reads = Matcher::any()
        .resource("endpointslices")
        .verb(swimlet_fake_api::Verb::List);
    let reads = reads.namespace("default");
    assert!(
        !place
            .fake_api
            .requests()
            .iter()
            .any(|request| reads.matches(request))
    );
}
