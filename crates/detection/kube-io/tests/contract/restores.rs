//! Restoring the replicas of a host that returns. Each case plays the judge.

use std::time::Duration;

use jiff::Timestamp;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use swimlet_fake_api::{Answer, Verb};
use swimlet_fixtures::kube_client::{Running, basis, condition, config, until};
use swimlet_judge::{OrderBasis, PodOrder, PodReport};
use swimlet_kube_io::Mode;
use swimlet_policy::{NodeFence, NodeFenceSpec};

use crate::server::Server;
use crate::support::{
    Setup, events, leaves_early, objects, our_requests, reached, read, request_to, value,
};

impl Setup {
    /// Marks the replicas of a silent host. Returns the pods as they were before.
    async fn with_marked_pods(server: Server, names: &[&str]) -> (Self, Vec<Value>) {
        let setup = Self::of(server, Mode::Enforce, names).await;
        let mut before = Vec::new();
        for name in names {
            let since = |kind| json!({"type": kind, "lastTransitionTime": "2026-01-02T03:04:05Z"});
            let status =
                json!({"status": {"conditions": [since("ContainersReady"), since("Ready")]}});
            setup.patch_status("Pod", name, status).await;
            leaves_early(&setup.client, name).await;
            before.push(read(&setup.client, "Pod", name).await);
        }
        setup.kube.order("a", PodOrder::MarkReplicas);
        setup.until_marks(names.len() as u64).await;
        (setup, before)
    }

    async fn patch_status(&self, kind: &str, name: &str, patch: Value) {
        let plural = format!("{}s", kind.to_lowercase());
        let api = objects(&self.client, kind, &plural, kind == "Pod");
        let (params, patch) = (PatchParams::default(), Patch::Strategic(patch));
        api.patch_status(name, &params, &patch).await.unwrap();
    }

    /// Waits until so many marks are counted, and a pass is done.
    async fn until_marks(&self, count: u64) {
        let stats = &self.kube.handle.stats().pods;
        let are_counted = async || value(&stats.marked) == count && value(&stats.done) > 0;
        until("the pods are marked", are_counted).await;
    }

    async fn assert_restored(&self) {
        self.kube.order("a", PodOrder::Restore);
        self.until_ready_is("web", "True").await;
    }

    /// Asserts that the live reads are made, and that no patch follows the pod's mark.
    async fn assert_not_restored(&self) {
        self.kube.order("a", PodOrder::Restore);
        let reads = || our_requests(&self.server, "nodefences", "", Verb::Get).len();
        let has_ended = async || reads() > 1 || self.pod_patches().len() > 1;
        until("the first pass has ended", has_ended).await;
        assert_eq!(self.pod_patches(), [200]);
    }

    /// Replaces the leader with one that knows only what the cluster says.
    async fn with_new_leader(mut self) -> Self {
        self.kube.stopped().await.unwrap();
        self.kube = Running::start(self.server.config(), config("agg-1", Mode::Enforce));
        self.kube.last_seen("a").await;
        self.kube.leads().await;
        self
    }
}

pub(crate) async fn a_healthy_pod_gets_its_former_condition(server: Server) {
    let (mut setup, before) = Setup::with_marked_pods(server, &["failing", "web"]).await;
    (setup.set_condition("failing", "ContainersReady", "False")).await;
    setup.carry_out(PodOrder::Restore).await;
    let restored = read(&setup.client, "Pod", "web").await;
    assert_eq!(
        condition(&restored, "Ready"),
        condition(&before[1], "Ready")
    );
    assert_eq!(setup.ready("failing").await, "False");
    assert_eq!(setup.report().await, PodReport::Restored);

    setup.kube.order("a", PodOrder::MarkReplicas);
    until("each mark has its Event", async || {
        let events = events(&setup.client).await.into_iter();
        events
            .filter(|it| it["involvedObject"]["name"] == "web")
            .count()
            == 2
    })
    .await;
}

pub(crate) async fn a_restore_is_repeated_after_a_server_error(server: Server) {
    let (setup, _) = Setup::with_marked_pods(server, &["web"]).await;
    let (patch, error) = (request_to(Verb::Patch, "pods"), Answer::internal_error());
    setup.server.answer_next(1, patch, error);
    setup.carry_out(PodOrder::Restore).await;
    assert_eq!(setup.pod_patches(), [200, 500, 200]);
    assert_eq!(setup.ready("web").await, "True");
}

pub(crate) async fn a_new_leader_restores_only_our_marks_of_pods_that_may_leave_early(
    server: Server,
) {
    let setup = Setup::of(server, Mode::Enforce, &["db", "theirs", "web"]).await;
    for pod in ["theirs", "web"] {
        leaves_early(&setup.client, pod).await;
    }
    // But for its manager, this is the same as our mark.
    setup.set_condition("theirs", "Ready", "False").await;
    setup.carry_out(PodOrder::MarkAll).await;
    assert_eq!(setup.pod_patches(), [200, 200]);
    let setup = setup.with_new_leader().await;

    // The marks may precede a reboot.
    let of_new_agent = OrderBasis {
        agent_known_for: Duration::ZERO,
        ..basis(&setup.seen)
    };
    (setup.kube).order_with(&setup.seen.node, PodOrder::Restore, of_new_agent);
    setup.until_marks(0).await;
    assert_eq!(setup.ready("web").await, "False");

    setup.carry_out(PodOrder::Restore).await;
    for (pod, status) in [("db", "False"), ("theirs", "False"), ("web", "True")] {
        assert_eq!(setup.ready(pod).await, status, "{pod}");
    }
    assert_eq!(setup.pod_patches(), [200; 3]);
}

pub(crate) async fn a_mark_whose_response_is_lost_is_counted_and_restored(server: Server) {
    let setup = Setup::of(server, Mode::Enforce, &["web"]).await;
    leaves_early(&setup.client, "web").await;
    setup.server.lose_response(request_to(Verb::Patch, "pods"));
    setup.kube.order("a", PodOrder::MarkReplicas);
    setup.until_marks(1).await;
    let reads = our_requests(&setup.server, "pods", "", Verb::Get);
    assert_eq!((setup.pod_patches(), reads.len()), (vec![200], 1));
    assert_eq!(setup.kube.handle.refused_pods(), []);
    setup.event("web", "NodeNotReady").await;
    setup.assert_restored().await;
}

/// The mark is stored after the restore has listed the pod as Ready.
pub(crate) async fn a_mark_in_flight_when_the_host_returns_is_restored(server: Server) {
    let setup = Setup::of(server, Mode::Enforce, &["web"]).await;
    leaves_early(&setup.client, "web").await;
    let mut patch = setup.server.hold(request_to(Verb::Patch, "pods"));
    setup.kube.order("a", PodOrder::MarkReplicas);
    reached(&mut patch).await;
    setup.kube.order("a", PodOrder::Restore);
    let stats = &setup.kube.handle.stats().pods;
    let has_listed = async || value(&stats.done) + value(&stats.failed) > 0;
    until("a pass has found the pod Ready", has_listed).await;
    patch.release();
    until("it is restored", async || value(&stats.restored) == 1).await;
    assert_eq!(setup.ready("web").await, "True");
}

/// A kubelet that has read the marked pod leaves the status of Ready out of its patch.
pub(crate) async fn a_restored_pod_whose_containers_are_not_ready_is_marked_again(server: Server) {
    let (setup, _) = Setup::with_marked_pods(server, &["web"]).await;
    setup.carry_out(PodOrder::Restore).await;
    assert_eq!(setup.ready("web").await, "True");
    let report = json!({"status": {"conditions": [
        {"type": "ContainersReady", "status": "False", "reason": "ContainersNotReady"},
        {"type": "Ready", "reason": "ContainersNotReady"},
    ]}});
    setup.patch_status("Pod", "web", report).await;
    setup.until_marks(2).await;
    assert_eq!(setup.ready("web").await, "False");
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
    with_fence(
        server,
        "Pending",
        Timestamp::UNIX_EPOCH,
        Setup::assert_restored,
    )
    .await;
}
