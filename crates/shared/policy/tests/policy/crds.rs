//! The committed CustomResourceDefinitions match the Rust types.

use std::path::Path;

use kube::CustomResourceExt;
use serde_json::Value;
use swimlet_policy::{NodeFence, NodeLivenessPolicy};

const HEADER: &str = "# Generated from crates/shared/policy. Do not edit.\n";

/// Joins the lines that doc comments wrap, so that `kubectl explain` can wrap them itself.
fn unwrap_descriptions(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            if let Some(Value::String(text)) = fields.get_mut("description") {
                *text = text.replace('\n', " ");
            }
            fields.values_mut().for_each(unwrap_descriptions);
        }
        Value::Array(items) => items.iter_mut().for_each(unwrap_descriptions),
        _ => {}
    }
}

#[test]
fn the_committed_definitions_are_current() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../daemonset/crds");
    for crd in [NodeLivenessPolicy::crd(), NodeFence::crd()] {
        let path = directory.join(format!("{}.yaml", crd.spec.names.plural));
        let mut crd = serde_json::to_value(crd).unwrap();
        unwrap_descriptions(&mut crd);
        crd.sort_all_objects();
        let generated = HEADER.to_owned() + &serde_saphyr::to_string(&crd).unwrap();
        if std::env::var_os("RENEW").is_some() {
            std::fs::write(&path, &generated).unwrap();
        }
        assert!(
            std::fs::read_to_string(&path).is_ok_and(|committed| committed == generated),
            "{} is out of date; run this test with RENEW=1",
            path.display()
        );
    }
}
