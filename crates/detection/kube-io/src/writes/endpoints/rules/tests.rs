use super::*;

/// An endpoint of the pod whose UID is the name of its node.
fn endpoint(node: &str, ready: bool, serving: bool) -> Value {
    json!({
        "conditions": {"ready": ready, "serving": serving},
        "nodeName": node,
        "targetRef": {"uid": node},
    })
}

fn ready(node: &str) -> Value {
    endpoint(node, true, true)
}

fn slice(family: &str, ports: &[&str], endpoints: &[Value]) -> Slice {
    let ports: Vec<_> = ports.iter().map(|name| json!({"name": name})).collect();
    let slice = json!({
        "metadata": {"name": "web-1", "resourceVersion": "7"},
        "addressType": family,
        "ports": ports,
        "endpoints": endpoints,
    });
    serde_json::from_value(slice).unwrap()
}

fn http(endpoints: &[Value]) -> Slice {
    slice("IPv4", &["http"], endpoints)
}

/// Decides about the first slice. The pod `dead` is marked, and only the node `up` works.
fn decide(slices: &[Slice]) -> Action {
    slices[0].decide(slices, &BTreeSet::from(["dead"]), |node| node == "up")
}

fn marks(slices: &[Slice]) -> bool {
    let action = decide(slices);
    assert_ne!(action, Action::Nothing);
    action != Action::KeepLast
}

#[test]
fn the_patch_has_the_version_and_clears_only_the_marked_pods_conditions() {
    let patch = json!([
        {"op": "add", "path": "/metadata/resourceVersion", "value": "7"},
        {"op": "add", "path": "/endpoints/1/conditions/ready", "value": false},
        {"op": "add", "path": "/endpoints/1/conditions/serving", "value": false},
    ]);
    let expected = Action::Mark {
        patch,
        endpoints: 1,
    };
    let terminating = endpoint("dead", false, true);
    for dead in [ready("dead"), terminating] {
        let slices = [http(&[ready("up"), dead, ready("other")])];
        assert_eq!(decide(&slices), expected);
    }
    let done = [http(&[ready("up"), endpoint("dead", false, false)])];
    assert_eq!(decide(&done), Action::Nothing);
}

#[test]
fn only_a_ready_endpoint_on_a_working_node_can_take_the_traffic() {
    assert!(!marks(&[http(&[ready("dead")])]));
    for other in [
        endpoint("up", false, false),
        endpoint("up", false, true),
        ready("failed-earlier"),
        json!({"conditions": {"ready": true}}),
    ] {
        assert!(!marks(&[http(&[ready("dead"), other.clone()])]), "{other}");
    }
}

#[test]
fn every_port_keeps_an_endpoint_in_each_address_family() {
    let with = |ports: &[&str], others: &[(&str, &[&str])]| {
        let mut slices = vec![slice("IPv4", ports, &[ready("dead")])];
        for (family, ports) in others {
            slices.push(slice(family, ports, &[ready("up")]));
        }
        marks(&slices)
    };
    assert!(with(&["http"], &[("IPv4", &["http"])]));
    assert!(!with(&["http"], &[("IPv6", &["http"])]));
    assert!(!with(&["http", "admin"], &[("IPv4", &["http"])]));
    let split: [(&str, &[&str]); 2] = [("IPv4", &["http"]), ("IPv4", &["admin"])];
    assert!(with(&["http", "admin"], &split));
    // A headless Service needs no port.
    assert!(with(&[], &[("IPv4", &[])]));
    assert!(!with(&[], &[("IPv6", &[])]));
}

#[test]
fn each_setting_alone_protects_a_service() {
    let allows = |field: &str, value: Value| {
        let mut service = json!({"spec": {"type": "ClusterIP", "selector": {"app": "web"}}});
        service["spec"][field] = value;
        let service: Service = serde_json::from_value(service).unwrap();
        service.allows_marking()
    };
    assert!(allows("internalTrafficPolicy", json!("Cluster")));
    assert!(!allows("publishNotReadyAddresses", json!(true)));
    assert!(!allows("internalTrafficPolicy", json!("Local")));
    assert!(!allows("externalTrafficPolicy", json!("Local")));
    assert!(!allows("selector", json!({})));
    assert!(!allows("type", json!("ExternalName")));
}

#[test]
fn a_slice_that_is_being_deleted_or_has_no_version_belongs_to_no_service() {
    let belongs = |field: &str, value: &str| {
        let mut slice = json!({
            "metadata": {
                "name": "web-1",
                "resourceVersion": "7",
                "labels": {"kubernetes.io/service-name": "web"},
            },
            "addressType": "IPv4",
            "endpoints": null,
            "ports": null,
        });
        slice["metadata"][field] = json!(value);
        let slice: Slice = serde_json::from_value(slice).unwrap();
        slice.service() == Some("web")
    };
    assert!(belongs("namespace", "default"));
    assert!(!belongs("deletionTimestamp", "2026-01-01T00:00:00Z"));
    assert!(!belongs("resourceVersion", ""));
}

#[test]
fn a_reduced_slice_still_shows_whether_it_can_take_the_traffic() {
    let unready = endpoint("up", false, true);
    for (last, expected) in [(ready("up"), true), (ready("down"), false)] {
        let mut other = http(&[unready.clone(), ready("down"), last]);
        other.keep_one_ready(|node| node == "up");
        assert_eq!(marks(&[http(&[ready("dead")]), other]), expected);
    }
}
