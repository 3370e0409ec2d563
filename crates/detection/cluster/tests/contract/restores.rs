//! Restoring the replicas of a host that returns. Each case plays the judge.

use jiff::Timestamp;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_cluster::Mode;
use swimlet_fake_api::{Answer, Verb};
use swimlet_fixtures::kube_client::{condition, until};
use swimlet_judge::{PodOrder, WriteOutcome};
use swimlet_policy::{NodeFence, NodeFenceSpec};

use crate::server::Server;
use crate::support::{
    Setup, first_step, leaves_early, objects, our_requests, read, ready_status, request_to, value,
};

impl Setup {
    /// Marks the replicas of a silent host. Returns the pods as they were before.
    async fn with_marked_pods(server: Server, names: &[&str]) -> (Self, Vec<Value>) {
        let mut setup = Self::of(server, Mode::Enforce, names).await;
        let mut before = Vec::new();
        for name in names {
            let conditions = json!([
                {"type": "ContainersReady", "status": "True"},
                {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-02T03:04:05Z"},
            ]);
            let status = json!({"status": {"conditions": conditions}});
            setup.patch_status("Pod", name, status).await;
            leaves_early(&setup.client, name).await;
            before.push(read(&setup.client, "Pod", name).await);
        }
        let decision = first_step(&setup.seen);
        setup
            .kube
            .assert_outcome(&decision, WriteOutcome::PodsOnly)
            .await;
        let stats = setup.kube.handle.stats().pods.clone();
        until("the pods are marked", async || {
            setup.kube.tick();
            value(&stats.nodes) == 1
        })
        .await;
        (setup, before)
    }

    async fn patch_status(&self, kind: &str, name: &str, patch: Value) {
        let plural = format!("{}s", kind.to_lowercase());
        let api = objects(&self.client, kind, &plural, kind == "Pod");
        let (params, patch) = (PatchParams::default(), Patch::Strategic(patch));
        api.patch_status(name, &params, &patch).await.unwrap();
    }

    async fn answer_until(&self, what: &str, mut is_done: impl AsyncFnMut() -> bool) {
        self.kube.order("a", PodOrder::Restore);
        until(what, async || {
            self.kube.tick();
            is_done().await
        })
        .await;
    }

    async fn answer_until_restored(&self, pod: &str) {
        let is_ready = async || ready_status(&self.client, "Pod", pod).await == "True";
        self.answer_until("the pod is restored", is_ready).await;
    }

    /// Asserts that the live reads are made, and that no patch follows the pod's mark.
    async fn assert_not_restored(&self) {
        let reads = || our_requests(&self.server, "nodefences", "", Verb::Get).len();
        self.answer_until("the live reads", async || reads() > 0)
            .await;
        // Nothing shows the end of a restore without a patch, so allow for many round trips.
        let mut polls = 0..25;
        self.answer_until("some time", async || polls.next().is_none())
            .await;
        let patches = our_requests(&self.server, "pods", "status", Verb::Patch);
        assert_eq!((patches.len(), reads()), (1, 1));
    }
}

pub(crate) async fn an_unchanged_pod_gets_its_former_condition(server: Server) {
    let (setup, before) = Setup::with_marked_pods(server, &["changed", "web"]).await;
    let message = json!({"status": {"message": "changed"}});
    setup.patch_status("Pod", "changed", message).await;
    let patches = || our_requests(&setup.server, "pods", "status", Verb::Patch);
    setup
        .answer_until("both patches", async || patches().len() == 4)
        .await;
    let restored = read(&setup.client, "Pod", "web").await;
    assert_eq!(
        condition(&restored, "Ready"),
        condition(&before[1], "Ready")
    );
    assert_eq!(ready_status(&setup.client, "Pod", "changed").await, "False");
}

pub(crate) async fn a_restore_is_repeated_after_a_server_error(server: Server) {
    let (setup, _) = Setup::with_marked_pods(server, &["web"]).await;
    let patches = || our_requests(&setup.server, "pods", "status", Verb::Patch);
    let error = Answer::internal_error();
    setup
        .server
        .answer_all(request_to(Verb::Patch, "pods"), error);
    setup
        .answer_until("a failed patch", async || patches().len() > 1)
        .await;
    setup.server.clear_answers();
    setup.answer_until_restored("web").await;
}

pub(crate) async fn nothing_is_restored_if_the_node_has_another_boot_id(server: Server) {
    let (setup, _) = Setup::with_marked_pods(server, &["web"]).await;
    let rebooted = json!({"status": {"nodeInfo": {"bootID": "another"}}});
    setup.patch_status("Node", "a", rebooted).await;
    setup.assert_not_restored().await;
}

pub(crate) async fn nothing_is_restored_on_a_node_that_is_out_of_service(server: Server) {
    let (setup, _) = Setup::with_marked_pods(server, &["web"]).await;
    let taint = json!({"key": "node.kubernetes.io/out-of-service", "effect": "NoSchedule"});
    let patch = Patch::Merge(json!({"spec": {"taints": [taint]}}));
    let nodes = objects(&setup.client, "Node", "nodes", false);
    nodes
        .patch("a", &PatchParams::default(), &patch)
        .await
        .unwrap();
    setup.assert_not_restored().await;
}

/// Gives the Node a fence in this phase, whose latest start was at `started`, and runs `check`.
async fn with_fence(
    server: Server,
    phase: &str,
    started: Timestamp,
    check: impl AsyncFnOnce(&Setup),
) {
    let (setup, _) = Setup::with_marked_pods(server, &["web"]).await;
    setup.server.install_crds();
    let fences: Api<NodeFence> = Api::all(setup.client.clone());
    let fence = NodeFence::new("a", NodeFenceSpec::new(setup.seen.node.uid.to_string()));
    fences.create(&PostParams::default(), &fence).await.unwrap();
    let status = Patch::Merge(json!({"status": {
        "phase": phase, "reason": "R", "message": "m", "episode": 2, "heartbeat": "1", "bootID": "b",
        "startTimes": [format!("{started:.0}")],
    }}));
    let params = PatchParams::default();
    fences.patch_status("a", &params, &status).await.unwrap();
    check(&setup).await;
    fences.delete("a", &DeleteParams::default()).await.unwrap();
}

pub(crate) async fn nothing_is_restored_while_a_fence_acts(server: Server) {
    with_fence(
        server,
        "PoweringOff",
        Timestamp::UNIX_EPOCH,
        Setup::assert_not_restored,
    )
    .await;
}

/// The return has aborted the fence, but its command may still take effect.
pub(crate) async fn nothing_is_restored_just_after_a_fence_has_acted(server: Server) {
    with_fence(
        server,
        "Aborted",
        Timestamp::now(),
        Setup::assert_not_restored,
    )
    .await;
}

pub(crate) async fn a_fence_that_has_not_acted_in_this_failure_stops_no_restore(server: Server) {
    let check = async |setup: &Setup| setup.answer_until_restored("web").await;
    with_fence(server, "Pending", Timestamp::UNIX_EPOCH, check).await;
}
