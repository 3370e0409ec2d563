//! Pods under another writer's Unknown, and pods that the aggregator may not mark.

use k8s_openapi::api::coordination::v1::Lease;
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use swimlet_fake_api::{Matcher, Verb};
use swimlet_judge::PodOrder;
use swimlet_kube_io::{HOLD_ANNOTATION, ManualOutcome, Mode, PAUSE_ANNOTATION, unknown_nodes};

use crate::server::Server;
use crate::support::{
    annotate, dead_node, node_pod_list, objects, our_requests, reached, ready_status, set_ready,
    set_unknown, start, value,
};
use swimlet_fixtures::kube_client::{Running, until};

const SWIMLET_REASON: &str = "NodeUnreachableFromPeers";
const KUBERNETES_REASON: &str = "NodeStatusUnknown";

pub(crate) async fn pods_under_another_writers_unknown_are_marked_only_if_it_is_unreachable(
    server: Server,
) {
    let client = server.client().unwrap();
    for (node, reason) in [
        ("a", KUBERNETES_REASON),
        ("b", KUBERNETES_REASON),
        ("c", "SetByAnotherTool"),
    ] {
        dead_node(&server, node, &[&format!("web-{node}")]).await;
        set_unknown(&client, node, reason).await;
    }
    let mut kube = start(&server, Mode::Enforce);
    for node in ["b", "c"] {
        kube.last_seen(node).await;
        kube.order(node, PodOrder::MarkRemaining);
    }
    let stats = &kube.handle.stats().pods;
    until("two Nodes are finished", async || value(&stats.done) >= 2).await;
    for (pod, status) in [("web-a", "True"), ("web-b", "False"), ("web-c", "False")] {
        assert_eq!(ready_status(&client, "Pod", pod).await, status, "{pod}");
    }
    assert_eq!(count_pod_lists(&server, "a"), 0);
    assert_eq!(kube.handle.pods_pending(), Some(Vec::new()));
    assert!(our_requests(&server, "nodes", "status", Verb::Patch).is_empty());
}

/// The node responds again while its pods are being listed.
pub(crate) async fn an_answer_stops_the_marking_under_another_writers_unknown(server: Server) {
    let client = server.client().unwrap();
    dead_node(&server, "a", &["web"]).await;
    set_unknown(&client, "a", KUBERNETES_REASON).await;
    let mut kube = start(&server, Mode::Enforce);
    let mut list = server.hold(node_pod_list());
    kube.last_seen("a").await;
    kube.leads().await;
    kube.order("a", PodOrder::MarkRemaining);
    reached(&mut list).await;
    kube.order("a", PodOrder::Leave);
    list.release();
    let interrupted = &kube.handle.stats().pods.interrupted;
    until("the pass is interrupted", async || value(interrupted) > 0).await;
    assert!(our_requests(&server, "pods", "status", Verb::Patch).is_empty());
}

pub(crate) async fn a_pause_leaves_pods_pending_until_an_operator_or_its_end_marks_them(
    server: Server,
) {
    let client = server.client().unwrap();
    let mut kube = start(&server, Mode::Enforce);
    kube.leads().await;
    pause(&client, Some("a drill")).await;
    until("it is paused", async || kube.handle.pause().is_some()).await;
    two_nodes_stay_pending(&server, &mut kube, None).await;
    an_operator_finishes(&client, &kube, "a", &["b"]).await;
    pause(&client, None).await;
    until_pending(&kube, &[]).await;
    assert_eq!(ready_status(&client, "Pod", "web-b").await, "False");
}

pub(crate) async fn a_hold_leaves_pods_pending_until_an_operator_or_its_end_marks_them(
    server: Server,
) {
    let client = server.client().unwrap();
    let mut kube = start(&server, Mode::Enforce);
    two_nodes_stay_pending(&server, &mut kube, Some("disk swap")).await;
    an_operator_finishes(&client, &kube, "b", &["a"]).await;
    annotate(&client, "a", json!({HOLD_ANNOTATION: null})).await;
    until_pending(&kube, &[]).await;
    assert_eq!(ready_status(&client, "Pod", "web-a").await, "False");
}

pub(crate) async fn observe_leaves_pods_pending_until_an_operator_marks_them(server: Server) {
    let client = server.client().unwrap();
    let mut kube = start(&server, Mode::Observe);
    two_nodes_stay_pending(&server, &mut kube, None).await;
    an_operator_finishes(&client, &kube, "a", &["b"]).await;
    an_operator_finishes(&client, &kube, "b", &[]).await;
    assert!(our_requests(&server, "pods", "status", Verb::Patch).is_empty());
}

/// An operator's patches have the same preconditions as the aggregator's.
pub(crate) async fn an_operator_marks_nothing_on_an_outdated_read(server: Server) {
    let client = server.client().unwrap();
    dead_node(&server, "a", &["web"]).await;
    set_unknown(&client, "a", SWIMLET_REASON).await;
    let listed = unknown_nodes(&client).await.unwrap().remove(0);
    let nothing = ManualOutcome {
        marked: 0,
        complete: Ok(false),
    };
    // The node recovers, and then fails again.
    for (status, reason) in [("True", "KubeletReady"), ("Unknown", SWIMLET_REASON)] {
        set_ready(&client, "a", status, reason, "2031-01-01T00:00:00Z").await;
        assert_eq!(listed.mark_pods(&client).await, nothing, "{status}");
    }

    // The pod changes while its patch is in flight.
    let listed = unknown_nodes(&client).await.unwrap().remove(0);
    let operator = server.client_named("operator").unwrap();
    let patches = Matcher::any().verb(Verb::Patch).user_agent("operator");
    let mut patch = server.hold(patches.clone());
    let change = async {
        reached(&mut patch).await;
        let pods = objects(&client, "Pod", "pods", true);
        let label = Patch::Merge(json!({"metadata": {"labels": {"touched": "yes"}}}));
        let params = PatchParams::default();
        pods.patch("web", &params, &label).await.unwrap();
        patch.release();
    };
    let (outcome, ()) = tokio::join!(listed.mark_pods(&operator), change);
    assert_eq!((outcome.marked, outcome.complete), (1, Ok(true)));
    let requests = server.requests().into_iter();
    let patched = requests.filter(|request| patches.matches(request));
    let codes = patched.map(|request| request.code);
    assert_eq!(codes.collect::<Vec<_>>(), [409, 200]);
}

/// Node `a` gets swimlet's Unknown and `b` that of Kubernetes. The aggregator only lists their pods.
async fn two_nodes_stay_pending(server: &Server, kube: &mut Running, hold: Option<&str>) {
    let client = server.client().unwrap();
    for (node, reason) in [("a", SWIMLET_REASON), ("b", KUBERNETES_REASON)] {
        dead_node(server, node, &[&format!("web-{node}")]).await;
        annotate(&client, node, json!({HOLD_ANNOTATION: hold})).await;
        set_unknown(&client, node, reason).await;
        kube.last_seen(node).await;
        kube.order(node, PodOrder::MarkRemaining);
    }
    until_pending(kube, &["a", "b"]).await;
    let interrupted = &kube.handle.stats().pods.interrupted;
    until("both passes have ended", async || value(interrupted) >= 2).await;
    assert!(our_requests(server, "pods", "status", Verb::Patch).is_empty());
}

async fn an_operator_finishes(client: &Client, kube: &Running, name: &str, left: &[&str]) {
    let nodes = unknown_nodes(client).await.unwrap();
    let node = nodes.iter().find(|node| node.node().name.as_str() == name);
    let node = node.unwrap();
    assert_eq!(node.is_ours(), name == "a");
    assert_eq!(node.ready_pods(client).await, Ok(1));
    let outcome = node.mark_pods(client).await;
    assert_eq!((outcome.marked, outcome.complete), (1, Ok(true)));
    let pod = format!("web-{name}");
    assert_eq!(ready_status(client, "Pod", &pod).await, "False");
    until_pending(kube, left).await;
}

/// Waits until exactly these Nodes are pending.
async fn until_pending(kube: &Running, names: &[&str]) {
    until(&format!("{names:?} are pending"), async || {
        kube.handle.pods_pending().is_some_and(|nodes| {
            let mut pending: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
            pending.sort_unstable();
            pending == names
        })
    })
    .await;
}

/// Counts the aggregator's lists of this Node's pods.
fn count_pod_lists(server: &Server, node: &str) -> usize {
    let selector = format!("spec.nodeName%3D{node}%2C");
    let lists = our_requests(server, "pods", "", Verb::List).into_iter();
    lists.filter(|list| list.query.contains(&selector)).count()
}

pub(crate) async fn pause(client: &Client, reason: Option<&str>) {
    let leases: Api<Lease> = Api::namespaced(client.clone(), "swimlet-system");
    let patch = Patch::Merge(json!({"metadata": {"annotations": {PAUSE_ANNOTATION: reason}}}));
    let params = PatchParams::default();
    let patched = leases.patch("swimlet-aggregator", &params, &patch);
    patched.await.unwrap();
}
