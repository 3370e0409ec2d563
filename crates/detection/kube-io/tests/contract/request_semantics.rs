//! The API server's request semantics that swimlet relies on.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Node, Pod};
use k8s_openapi::api::events::v1::Event as EventsV1;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::{Value, json};
use swimlet_fixtures::control_plane::make_pod;

use crate::raw_api::{create_node, nodes, object, ready, refusal, refused, unknown, version};
use crate::server::Server;

const DEFAULT: &str = "default";

pub(crate) async fn objects_can_be_created_read_replaced_and_deleted(server: Server) {
    let nodes = nodes(&server);
    let created = create_node(&nodes, "n1").await;
    assert!(created.uid().is_some_and(|uid| uid.len() == 36));
    assert!(created.metadata.creation_timestamp.is_some());

    assert_eq!(
        refusal(nodes.create(&PostParams::default(), &created).await),
        refused(500, "")
    );
    let again: Node = object(json!({"metadata": {"name": "n1"}}));
    assert_eq!(
        refusal(nodes.create(&PostParams::default(), &again).await),
        refused(409, "AlreadyExists")
    );
    assert_eq!(refusal(nodes.get("n2").await), refused(404, "NotFound"));

    let mut changed = nodes.get("n1").await.expect("reads");
    assert_eq!(changed, created);
    changed.labels_mut().insert("new".into(), "label".into());
    let replaced = nodes
        .replace("n1", &PostParams::default(), &changed)
        .await
        .expect("replaces");
    assert_eq!(replaced.labels()["new"], "label");
    assert_eq!(replaced.uid(), created.uid());
    assert!(version(&replaced) > version(&created));

    let list = nodes
        .list(&ListParams::default().limit(1))
        .await
        .expect("lists");
    assert_eq!(list.items, [replaced]);
    assert!(list.metadata.resource_version.is_some());

    let other = DeleteParams::default().preconditions(Preconditions {
        uid: Some("x".into()),
        resource_version: None,
    });
    assert_eq!(
        refusal(nodes.delete("n1", &other).await),
        refused(409, "Conflict")
    );
    nodes
        .delete("n1", &DeleteParams::default())
        .await
        .expect("deletes");
    assert_eq!(
        refusal(nodes.delete("n1", &DeleteParams::default()).await),
        refused(404, "NotFound")
    );

    let second = create_node(&nodes, "n1").await;
    assert_ne!(
        second.uid(),
        created.uid(),
        "a re-created Node is another Node"
    );
}

/// Leader election relies on this.
pub(crate) async fn an_update_with_a_stale_resource_version_conflicts(server: Server) {
    let leases: Api<Lease> = Api::namespaced(server.client().expect("client"), "kube-system");
    let lease: Lease = object(json!({
        "metadata": {"name": "l"}, "spec": {"holderIdentity": "a", "leaseDurationSeconds": 10},
    }));
    // Leases are created by a PUT too.
    let first = leases
        .replace("l", &PostParams::default(), &lease)
        .await
        .expect("creates");
    let mut second = first.clone();
    second.spec.get_or_insert_default().holder_identity = Some("b".into());
    let second = leases
        .replace("l", &PostParams::default(), &second)
        .await
        .expect("replaces");
    assert!(version(&second) > version(&first));
    assert_eq!(
        refusal(leases.replace("l", &PostParams::default(), &first).await),
        refused(409, "Conflict")
    );
    assert_eq!(
        refusal(leases.replace("l", &PostParams::default(), &lease).await),
        refused(422, "Invalid")
    );
    assert_eq!(leases.get("l").await.expect("reads"), second);

    leases
        .delete("l", &DeleteParams::default())
        .await
        .expect("deletes");
    let resurrected = leases.replace("l", &PostParams::default(), &second).await;
    assert_eq!(
        refusal(resurrected),
        refused(409, "Conflict"),
        "a PUT with the UID of a deleted Lease"
    );

    let nodes = nodes(&server);
    create_node(&nodes, "n1").await;
    let unconditional: Node =
        object(json!({"metadata": {"name": "n1", "labels": {"only": "one"}}}));
    let replaced = nodes
        .replace("n1", &PostParams::default(), &unconditional)
        .await
        .expect("replaces");
    assert_eq!(replaced.labels().len(), 1);
    assert_eq!(
        ready(&replaced).status,
        "True",
        "the main resource ignores status, its absence too"
    );
}

/// A new resourceVersion would wake every watcher.
pub(crate) async fn a_write_without_a_change_keeps_the_version(server: Server) {
    let nodes = nodes(&server);
    let created = create_node(&nodes, "n1").await;
    let writes = server.counters().writes;
    let same = nodes
        .replace("n1", &PostParams::default(), &created)
        .await
        .expect("replaces");
    assert_eq!(same, created);
    let patch = json!({"status": {"conditions": [{"type": "Ready", "reason": "KubeletReady"}]}});
    let same = nodes
        .patch_status("n1", &PatchParams::default(), &Patch::Strategic(patch))
        .await
        .expect("patches");
    assert_eq!(same, created);
    assert_eq!(server.counters().writes, writes);
}

/// Scenarios 9 and 22.
pub(crate) async fn the_condition_patch_is_guarded_by_version_and_uid(server: Server) {
    let nodes = nodes(&server);
    let before = create_node(&nodes, "n1").await;
    let apply = async |patch: Value| {
        nodes
            .patch_status("n1", &PatchParams::default(), &Patch::Strategic(patch))
            .await
    };

    let after = apply(unknown(Some(&before))).await.expect("patches");
    let condition = ready(&after);
    assert_eq!(
        (condition.status.as_str(), condition.reason.as_deref()),
        ("Unknown", Some("NodeUnreachableFromPeers"))
    );
    assert_eq!(
        condition.last_heartbeat_time,
        ready(&before).last_heartbeat_time
    );
    let others = |node: &Node| {
        let status = node.status.clone().unwrap_or_default();
        (
            node.labels().clone(),
            status
                .conditions
                .unwrap_or_default()
                .into_iter()
                .find(|c| c.type_ != "Ready"),
        )
    };
    assert_eq!(others(&after), others(&before));

    assert_eq!(
        refusal(apply(unknown(Some(&before))).await),
        refused(409, "Conflict"),
        "stale version"
    );
    let mut foreign = unknown(Some(&after));
    foreign["metadata"]["uid"] = "another".into();
    foreign["status"]["conditions"][0]["reason"] = "Other".into();
    assert_eq!(
        refusal(apply(foreign.clone()).await),
        refused(422, "Invalid"),
        "wrong UID, current version"
    );
    foreign["metadata"]
        .as_object_mut()
        .expect("object")
        .remove("resourceVersion");
    assert_eq!(
        refusal(apply(foreign).await),
        refused(422, "Invalid"),
        "wrong UID alone"
    );
}

/// Scenario 9.
pub(crate) async fn the_condition_patch_does_not_apply_to_a_recreated_node(server: Server) {
    let nodes = nodes(&server);
    let after = create_node(&nodes, "n1").await;
    let apply = async |patch: Value| {
        let patch = Patch::Strategic(patch);
        nodes
            .patch_status("n1", &PatchParams::default(), &patch)
            .await
    };
    nodes
        .delete("n1", &DeleteParams::default())
        .await
        .expect("deletes");
    assert_eq!(
        refusal(apply(unknown(Some(&after))).await),
        refused(404, "NotFound"),
        "gone"
    );
    let again = create_node(&nodes, "n1").await;
    assert_eq!(
        refusal(apply(unknown(Some(&after))).await),
        refused(409, "Conflict"),
        "re-created"
    );
    assert_eq!(nodes.get("n1").await.expect("reads"), again);
    // Without preconditions, as in the kubelet's patch, the last writer wins.
    assert_eq!(
        ready(&apply(unknown(None)).await.expect("patches")).status,
        "Unknown"
    );
}

/// This is why swimlet uses a strategic merge patch.
pub(crate) async fn a_json_merge_patch_replaces_all_conditions(server: Server) {
    let nodes = nodes(&server);
    create_node(&nodes, "n1").await;
    let merged = nodes
        .patch_status("n1", &PatchParams::default(), &Patch::Merge(unknown(None)))
        .await
        .expect("patches");
    assert_eq!(
        merged
            .status
            .and_then(|status| status.conditions)
            .map(|c| c.len()),
        Some(1)
    );
}

pub(crate) async fn the_status_subresource_and_the_main_resource_are_written_separately(
    server: Server,
) {
    let nodes = nodes(&server);
    let before = create_node(&nodes, "n1").await;
    let both = json!({"spec": {"unschedulable": true}, "status": {"phase": "Running"}});
    let main = nodes
        .patch(
            "n1",
            &PatchParams::default(),
            &Patch::Strategic(both.clone()),
        )
        .await
        .expect("patches");
    assert_eq!(
        main.spec.as_ref().and_then(|spec| spec.unschedulable),
        Some(true)
    );
    assert_eq!(main.status, before.status);
    let off = json!({"spec": {"unschedulable": false}, "status": {"phase": "Running"}});
    let status = nodes
        .patch_status("n1", &PatchParams::default(), &Patch::Strategic(off))
        .await
        .expect("patches");
    assert_eq!(status.spec, main.spec);
    assert_eq!(
        status.status.and_then(|status| status.phase).as_deref(),
        Some("Running")
    );

    let pods: Api<Pod> = Api::namespaced(server.client().expect("client"), DEFAULT);
    let pod = json!({
        "metadata": {"name": "p"}, "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    let pod = pods
        .create(&PostParams::default(), &object(pod))
        .await
        .expect("creates");
    let born = pod.status.expect("status");
    assert_eq!(
        (born.phase.as_deref(), born.conditions),
        (Some("Pending"), None),
        "the server sets a new Pod's status"
    );
}

/// An Event about a Node belongs in `default`.
pub(crate) async fn both_event_apis_share_storage_and_require_the_objects_namespace(
    server: Server,
) {
    let client = server.client().expect("client");
    let event: EventsV1 = object(json!({
        "metadata": {"generateName": "n1-"}, "eventTime": "2026-01-01T00:00:00.000000Z", "type": "Warning",
        "regarding": {"kind": "Node", "name": "n1"}, "reason": "NodeUnreachableFromPeers", "note": "three peers agree",
        "action": "MarkUnknown", "reportingController": "swimlet.dev/aggregator", "reportingInstance": "a-1",
    }));
    let newer: Api<EventsV1> = Api::namespaced(client.clone(), DEFAULT);
    let created = newer
        .create(&PostParams::default(), &event)
        .await
        .expect("creates");
    assert_eq!(created.note.as_deref(), Some("three peers agree"));
    assert!(created.name_any().starts_with("n1-") && created.name_any().len() > 3);
    let mut misnamed = event.clone();
    misnamed.metadata.generate_name = Some("n1.".into());
    assert_eq!(
        refusal(newer.create(&PostParams::default(), &misnamed).await),
        refused(422, "Invalid")
    );
    let older: Api<Event> = Api::namespaced(client.clone(), DEFAULT);
    let about_n1 = older
        .list(&ListParams::default().fields("involvedObject.name=n1"))
        .await
        .expect("lists");
    assert_eq!(
        about_n1
            .items
            .first()
            .and_then(|event| event.message.as_deref()),
        Some("three peers agree")
    );

    let misplaced: Api<EventsV1> = Api::namespaced(client.clone(), "kube-public");
    assert_eq!(
        refusal(misplaced.create(&PostParams::default(), &event).await),
        refused(422, "Invalid")
    );
    let mut incomplete = event.clone();
    incomplete.action = None;
    assert_eq!(
        refusal(newer.create(&PostParams::default(), &incomplete).await),
        refused(422, "Invalid")
    );
    let old_style: Event = object(json!({
        "metadata": {"name": "e"}, "involvedObject": {"kind": "Pod", "name": "p", "namespace": DEFAULT}, "reason": "R",
    }));
    older
        .create(&PostParams::default(), &old_style)
        .await
        .expect("creates");
    let misplaced: Api<Event> = Api::namespaced(client, "kube-system");
    assert_eq!(
        refusal(misplaced.create(&PostParams::default(), &old_style).await),
        refused(422, "Invalid")
    );
}

pub(crate) async fn the_last_manager_to_change_a_pods_ready_status_owns_it(server: Server) {
    let kubelet = server.client_named("kubelet/v1").unwrap();
    make_pod(&kubelet, "n1", "web", Some("True")).await;
    let pods = Api::<Pod>::default_namespaced(kubelet);
    for (manager, change, owner) in [
        (Some("swimlet"), json!({"status": "False"}), "swimlet"),
        (None, json!({"status": "False", "reason": "R"}), "swimlet"),
        (None, json!({"status": "True"}), "kubelet"),
        (Some("other"), json!({"status": "False"}), "other"),
        (Some("swimlet"), json!({"status": "False"}), "other"),
    ] {
        let mut patch = json!({"status": {"conditions": [change]}});
        patch["status"]["conditions"][0]["type"] = json!("Ready");
        let params = manager.map_or_default(PatchParams::apply);
        let pod = (pods.patch_status("web", &params, &Patch::Strategic(&patch))).await;
        let entries = pod.unwrap().metadata.managed_fields.unwrap().into_iter();
        let owners = entries.filter(|entry| {
            let conditions = &entry.fields_v1.as_ref().unwrap().0["f:status"]["f:conditions"];
            conditions[r#"k:{"type":"Ready"}"#]["f:status"].is_object()
        });
        let owners = Vec::from_iter(owners.filter_map(|entry| entry.manager));
        assert_eq!(owners, [owner], "after {patch} by {manager:?}");
    }
}

pub(crate) async fn a_list_is_paged_and_selects_by_sets_of_labels(server: Server) {
    let nodes = nodes(&server);
    for (name, pool) in [
        ("a", Some("x")),
        ("b", Some("y")),
        ("c", None),
        ("d", Some("z")),
    ] {
        let labels = pool.map(|pool| json!({"pool": pool}));
        let node = object(json!({"metadata": {"name": name, "labels": labels}}));
        nodes.create(&PostParams::default(), &node).await.unwrap();
    }
    for (selector, expected) in [
        ("pool in (x,z)", "ad"),
        ("pool notin (x, z)", "bc"),
        ("pool,pool!=y", "ad"),
        ("pool in (x,y),pool=y", "b"),
        ("!pool", "c"),
    ] {
        let (mut params, mut names) = (
            ListParams::default().labels(selector).limit(1),
            String::new(),
        );
        loop {
            let page = nodes.list(&params).await.unwrap();
            assert!(page.items.len() <= 1);
            names.extend(page.iter().map(Node::name_any));
            params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                break;
            }
        }
        assert_eq!(names, expected, "{selector}");
    }
}
