//! The API server's watch semantics that swimlet relies on.

use std::pin::pin;

use futures::{Stream, TryStreamExt};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use kube::api::{
    Api, DeleteParams, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams,
};
use serde_json::json;

use crate::raw_api::{create_node, nodes, object, ready, unknown, within};
use crate::server::Server;

async fn next<K>(
    events: &mut (impl Stream<Item = Result<WatchEvent<K>, kube::Error>> + Unpin),
) -> WatchEvent<K>
where
    K: Clone,
{
    loop {
        let event = within("a watch event", events.try_next())
            .await
            .expect("a healthy stream")
            .expect("the watch stays open");
        // Bookmarks may arrive at any time.
        if !matches!(event, WatchEvent::Bookmark(_)) {
            return event;
        }
    }
}

fn summary<K: ResourceExt>(event: &WatchEvent<K>) -> (&'static str, String) {
    match event {
        WatchEvent::Added(object) => ("ADDED", object.name_any()),
        WatchEvent::Modified(object) => ("MODIFIED", object.name_any()),
        WatchEvent::Deleted(object) => ("DELETED", object.name_any()),
        WatchEvent::Bookmark(bookmark) => ("BOOKMARK", bookmark.metadata.resource_version.clone()),
        WatchEvent::Error(status) => ("ERROR", status.code.to_string()),
    }
}

fn event(kind: &'static str, name: &str) -> (&'static str, String) {
    (kind, name.to_owned())
}

async fn newest(nodes: &Api<Node>) -> String {
    let list = nodes.list(&ListParams::default()).await.expect("lists");
    list.metadata
        .resource_version
        .expect("a list has a version")
}

/// That includes changes made before the watch was opened.
pub(crate) async fn a_watch_from_a_version_delivers_every_change_in_order(server: Server) {
    let nodes = nodes(&server);
    create_node(&nodes, "n1").await;
    let version = newest(&nodes).await;
    create_node(&nodes, "n2").await;
    let mut events = pin!(
        nodes
            .watch(&WatchParams::default(), &version)
            .await
            .expect("watches")
    );
    assert_eq!(summary(&next(&mut events).await), event("ADDED", "n2"));
    let patch = Patch::Strategic(unknown(None));
    let patched = nodes
        .patch_status("n1", &PatchParams::default(), &patch)
        .await
        .expect("patches");
    let modified = next(&mut events).await;
    assert_eq!(summary(&modified), event("MODIFIED", "n1"));
    assert!(matches!(modified, WatchEvent::Modified(node) if node == patched));
    nodes
        .delete("n1", &DeleteParams::default())
        .await
        .expect("deletes");
    let deleted = next(&mut events).await;
    assert_eq!(summary(&deleted), event("DELETED", "n1"));
    let WatchEvent::Deleted(deleted) = deleted else {
        panic!("seen above")
    };
    assert_eq!(ready(&deleted), ready(&patched), "the last state");
    assert_ne!(
        deleted.resource_version(),
        patched.resource_version(),
        "the version of the deletion"
    );

    // Version 0 means "any", and starts with the current state.
    let mut events = pin!(
        nodes
            .watch(&WatchParams::default(), "0")
            .await
            .expect("watches")
    );
    assert_eq!(summary(&next(&mut events).await), event("ADDED", "n2"));
}

pub(crate) async fn an_object_that_leaves_a_watchs_selector_is_delivered_as_deleted(
    server: Server,
) {
    let pods: Api<Pod> = Api::namespaced(server.client().expect("client"), "default");
    let params = WatchParams::default().fields("status.phase=Running");
    let mut events = pin!(pods.watch(&params, "0").await.expect("watches"));
    let pod = object(
        json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}),
    );
    pods.create(&PostParams::default(), &pod)
        .await
        .expect("creates");
    for phase in ["Running", "Succeeded"] {
        let patch = Patch::Merge(json!({"status": {"phase": phase}}));
        pods.patch_status("p", &PatchParams::default(), &patch)
            .await
            .expect("patches");
    }
    assert_eq!(summary(&next(&mut events).await), event("ADDED", "p"));
    let left = next(&mut events).await;
    assert_eq!(summary(&left), event("DELETED", "p"));
    assert!(
        matches!(left, WatchEvent::Deleted(pod) if pod.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Running"))
    );
}
