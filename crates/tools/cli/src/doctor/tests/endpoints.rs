//! The check of the permissions for marking endpoints.

use serde_json::{Value, json};

use super::*;

fn reported(has_control_plane_node: bool, missing: &Value) -> impl FnOnce(&mut Facts) + use<> {
    let body = json!({"has_control_plane_node": has_control_plane_node, "missing_rights": missing});
    move |facts| facts.endpoints = Some(Ok(serde_json::from_value(body).unwrap()))
}

#[test]
fn a_missing_endpoint_permission_is_named_with_what_is_lost() {
    let missing = json!(["patch endpointslices.discovery.k8s.io"]);
    let words = ["patch endpointslices", "stay in their Services"];
    let name = "endpoints";
    assert_only_finding(name, Health::Warning, &words, reported(true, &missing));
    let unchecked = reported(true, &Value::Null);
    assert_only_finding(name, Health::Unknown, &["cannot check"], unchecked);
    assert_eq!(findings(reported(true, &json!([]))), []);
    // A managed cluster loses nothing.
    assert_eq!(findings(reported(false, &missing)), []);
}
