//! Pods of a Node whose mark is delayed, so that no Unknown guards their writes.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use swimlet_cluster::Mode;
use swimlet_fixtures::edge::{decision, until};
use swimlet_standin::Verb;
use swimlet_verdict::{Decision, LeaseRead, Verdict, WriteOutcome};

use crate::leases::lease;
use crate::server::Server;
use crate::support::{Scene, events, ours, reached, ready_status, set_ready, to, value};

async fn pods_only(scene: &mut Scene) -> Decision {
    let read = lease(&mut scene.edge, &scene.seen.node).await;
    let LeaseRead::Renewed { fingerprint, .. } = read else {
        panic!("the node has a Lease")
    };
    let mut decision = decision(&scene.seen);
    decision.evidence.lease = Some(fingerprint);
    decision.node_mark_in = Some(Duration::from_secs(35));
    decision
}

pub(crate) async fn pods_are_marked_before_the_node(server: Server) {
    let mut scene = Scene::of(server, Mode::Enforce, &["web"]).await;
    let early = pods_only(&mut scene).await;
    scene
        .edge
        .decide_until(&early, WriteOutcome::PodsOnly)
        .await;
    until("the pod is marked", async || {
        scene.edge.handle.confirm_pod_marks(|_| true);
        ready_status(&scene.client, "Pod", "web").await == "False"
    })
    .await;
    until("an Event says why", async || {
        let events = events(&scene.client).await;
        events.iter().any(|it| it["reason"] == "NodeMarkDelayed")
    })
    .await;
    assert!(ours(&scene.server, "nodes", "status", Verb::Patch).is_empty());
    scene.edge.write(&decision(&scene.seen)).await;
    assert_eq!(ready_status(&scene.client, "Node", "a").await, "Unknown");
}

/// Calls `interrupt` after the writer has accepted the decision, and before the pods are listed.
async fn marks_no_pod(server: Server, interrupt: impl AsyncFnOnce(&Scene)) {
    let mut scene = Scene::of(server, Mode::Enforce, &["web"]).await;
    let decision = pods_only(&mut scene).await;
    let mut hold = scene.server.hold(to(Verb::List, "pods"));
    scene
        .edge
        .decide_until(&decision, WriteOutcome::PodsOnly)
        .await;
    reached(&mut hold).await;
    interrupt(&scene).await;
    hold.release();
    let stats = scene.edge.handle.stats().pods.clone();
    until("the pass has ended", async || {
        scene.edge.handle.confirm_pod_marks(|_| true);
        value(&stats.overtaken) + value(&stats.nodes) + value(&stats.failed) > 0
    })
    .await;
    assert!(ours(&scene.server, "pods", "status", Verb::Patch).is_empty());
}

pub(crate) async fn a_lease_renewal_stops_the_marking(server: Server) {
    marks_no_pod(server, async |scene| {
        let leases = Api::<Lease>::namespaced(scene.client.clone(), "kube-node-lease");
        let renewal = json!({"spec": {"renewTime": "2030-01-01T00:00:00.000000Z"}});
        let (params, patch) = (PatchParams::default(), Patch::Merge(renewal));
        leases.patch("a", &params, &patch).await.unwrap();
    })
    .await;
}

pub(crate) async fn a_status_report_stops_the_marking(server: Server) {
    marks_no_pod(server, async |scene| {
        let heartbeat = "2030-01-01T00:00:00Z";
        set_ready(&scene.client, "a", "True", "KubeletReady", heartbeat).await;
    })
    .await;
}

pub(crate) async fn a_withdrawal_stops_the_marking(server: Server) {
    marks_no_pod(server, async |scene| {
        let withheld = Decision {
            verdict: Verdict::Withheld,
            ..decision(&scene.seen)
        };
        scene.edge.handle.decide(withheld).unwrap();
    })
    .await;
}

pub(crate) async fn the_marking_stops_unless_the_judge_confirms_it(server: Server) {
    marks_no_pod(server, async |scene| {
        scene.edge.handle.confirm_pod_marks(|_| false);
    })
    .await;
}
