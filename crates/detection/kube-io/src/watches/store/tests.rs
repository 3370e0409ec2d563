use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::objects::hold::HOLD_ANNOTATION;

/// Applies a Ready Node in the pool `blue`, after `change` has edited it.
fn apply(store: &NodeStore, name: &str, change: impl FnOnce(&mut Value)) -> NodeRef {
    let mut node = json!({
        "metadata": {"name": name, "uid": name, "labels": {"pool": "blue", "host": name}},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    });
    change(&mut node);
    let view: NodeView = serde_json::from_value(node).unwrap();
    let seen = view.seen(&"c".parse().unwrap()).unwrap();
    store.apply(&seen, &view).unwrap();
    seen.node
}

fn green(node: &mut Value) {
    node["metadata"]["labels"]["pool"] = json!("green");
}

#[test]
fn addresses_of_every_type_count_once_for_each_node() {
    let store = NodeStore::new(Mode::Enforce);
    for (name, external) in [("a", "192.0.2.1"), ("b", "10.0.0.1")] {
        apply(&store, name, |node| {
            node["status"]["addresses"] = json!([
                {"type": "InternalIP", "address": "10.0.0.1"},
                {"type": "ExternalIP", "address": external},
                {"type": "Hostname", "address": name},
            ]);
        });
    }
    let counts = BTreeMap::from_iter(store.addresses());
    assert_eq!(format!("{counts:?}"), "{10.0.0.1: 2, 192.0.2.1: 1}");
}

#[test]
fn a_recreated_node_survives_a_late_deletion() {
    let store = NodeStore::new(Mode::Enforce);
    let log = Arc::new(Mutex::new(Vec::new()));
    let subscriber = Arc::clone(&log);
    store.subscribe(move |change| {
        lock(&subscriber).push(match change {
            Change::Applied { seen, .. } => format!("+{}", seen.node.uid.as_str()),
            Change::Removed(node, presence) => format!("-{} {presence:?}", node.uid.as_str()),
        });
    });
    let old = apply(&store, "a", |_| {});
    let new = apply(&store, "a", |node| node["metadata"]["uid"] = json!("b"));
    store.remove(&old, Presence::Deleted);
    assert_eq!(store.all(), [new]);
    assert_eq!(*lock(&log), ["+a", "-a OutOfSight", "+b", "-a Deleted"]);
}

#[test]
fn a_hold_is_reported_once_and_returned_when_it_expires() {
    let store = NodeStore::new(Mode::Enforce);
    let held = |text: &'static str| {
        move |node: &mut Value| node["metadata"]["annotations"] = json!({HOLD_ANNOTATION: text})
    };
    let invalid = apply(&store, "a", held("until Monday"));
    apply(&store, "b", held("2999-01-01T00:00:00Z"));
    assert_eq!(store.take_invalid_holds(), [(invalid, "Monday".to_owned())]);
    apply(&store, "a", held("until Monday"));
    assert_eq!(store.take_invalid_holds(), []);
    let expiry = store.next_hold_expiry().unwrap();
    assert_eq!(store.expired_holds(Timestamp::now()).len(), 0);
    assert_eq!(store.expired_holds(expiry).len(), 1);
}

/// Bounds the memory use of a large cluster, and of one whose Nodes are often replaced.
#[test]
fn nodes_share_labels_and_leave_none_behind() {
    assert!(size_of::<Entry>() <= 112, "{}", size_of::<Entry>());
    let store = NodeStore::new(Mode::Observe);
    let labels = || lock(&store.state).interner.len();
    for index in 0..100 {
        apply(&store, &format!("n{index}"), |_| {});
    }
    assert_eq!(labels(), 101);
    for index in 0..100 {
        apply(&store, &format!("n{index}"), green);
    }
    assert_eq!(labels(), 101);
    for node in store.all() {
        store.remove(&node, Presence::Deleted);
    }
    assert_eq!(labels(), 0);
}
