//! The one change to `Ready=True` that the policy `swimlet-pods` allows.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};
use swimlet_fixtures::control_plane::{aggregator, apply, base, control_plane};
use swimlet_fixtures::kube_client::until;
use swimlet_kube_io::FIELD_MANAGER;
use swimlet_rig::User;

use super::{BEFORE_FAILURE, MARK_TIME, make_pod, merged, pod, pod_mark, refusal, with_ready};

const GATE: &str = "example.org/gate";

/// The pods of the namespace `default`, as an administrator and as an aggregator.
struct Pods {
    admin: Api<Pod>,
    ours: Api<Pod>,
}

fn conditions(conditions: &[Value]) -> Value {
    json!({"status": {"conditions": conditions}})
}

fn restore() -> Value {
    conditions(&[json!({"type": "Ready", "status": "True", "lastTransitionTime": BEFORE_FAILURE})])
}

async fn patch(pods: &Api<Pod>, manager: &str, name: &str, patch: Value) -> kube::Result<Pod> {
    let (params, patch) = (PatchParams::apply(manager), Patch::Strategic(patch));
    pods.patch_status(name, &params, &patch).await
}

impl Pods {
    /// Creates a Ready pod with a readiness gate, as a kubelet reports it.
    async fn create(&self, name: &str) -> Pod {
        let condition =
            |kind| json!({"type": kind, "status": "True", "lastTransitionTime": BEFORE_FAILURE});
        let more = json!({
            "metadata": {"name": name},
            "spec": {"readinessGates": [{"conditionType": GATE}]},
            "status": {"conditions": ([GATE, "Ready", "ContainersReady"].map(condition))},
        });
        make_pod(&self.admin.clone().into_client(), merged(pod(), &more)).await;
        self.admin.get(name).await.unwrap()
    }

    async fn create_marked(&self, name: &str) -> Pod {
        let before = self.create(name).await;
        let marked = patch(&self.ours, FIELD_MANAGER, name, pod_mark()).await;
        assert_ne!(marked.unwrap().status, before.status);
        before
    }

    async fn assert_denied(&self, what: &str, name: &str, change: Value) {
        let refused = refusal(what, patch(&self.ours, FIELD_MANAGER, name, change).await);
        assert_eq!(refused.code, 403, "{what}: {refused:?}");
        let is_ours = refused.message.contains("denied request: swimlet may");
        assert!(is_ours, "{what}: {refused:?}");
    }

    async fn only_a_healthy_pod_is_restored(&self) {
        let failed = |kind: &str| conditions(&[json!({"type": kind, "status": "False"})]);
        let removed = |kind: &str| conditions(&[json!({"type": kind, "$patch": "delete"})]);
        let reason = json!({"type": "Ready", "status": "False", "reason": "ContainersNotReady"});
        for (name, change) in [
            ("containers-not-ready", failed("ContainersReady")),
            ("containers-unreported", removed("ContainersReady")),
            ("gate-closed", failed(GATE)),
            ("gate-unreported", removed(GATE)),
            ("kubelet-agrees", conditions(&[reason])),
            ("failed", json!({"status": {"phase": "Failed"}})),
        ] {
            self.create_marked(name).await;
            patch(&self.admin, "kubelet", name, change).await.unwrap();
            self.assert_denied(name, name, restore()).await;
        }
        self.create_marked("deleted").await;
        let deletion = DeleteParams::default();
        self.admin.delete("deleted", &deletion).await.unwrap();
        self.assert_denied("a deleted pod", "deleted", restore())
            .await;
    }

    /// The node lifecycle controller's mark has the same fields as swimlet's.
    async fn only_swimlets_mark_is_undone(&self) {
        let name = "theirs";
        self.create_marked(name).await;
        patch(&self.admin, "kubelet", name, restore())
            .await
            .unwrap();
        let marked = patch(&self.admin, "kube-controller-manager", name, pod_mark()).await;
        let mut owners = json!(marked.unwrap().metadata.managed_fields);
        for owner in owners.as_array_mut().unwrap() {
            owner["manager"] = json!(FIELD_MANAGER);
        }
        let claimed = merged(restore(), &json!({"metadata": {"managedFields": owners}}));
        for (what, change) in [
            ("another writer's mark", restore()),
            ("that mark, with other owners", claimed),
            ("that mark, by repeating it", pod_mark()),
        ] {
            self.assert_denied(what, name, change).await;
        }
    }
}

#[tokio::test]
async fn an_aggregator_can_undo_only_its_own_mark_and_only_with_the_permission() {
    let cluster = control_plane().await;
    let pods = Pods {
        admin: Api::default_namespaced(cluster.client(&User::Admin).await.unwrap()),
        ours: Api::default_namespaced(cluster.client(&aggregator()).await.unwrap()),
    };
    let before = pods.create_marked("p").await;
    for more in [json!({"reason": "R"}), json!({"lastProbeTime": MARK_TIME})] {
        let change = with_ready(restore(), &more);
        pods.assert_denied("another field", "p", change).await;
    }
    let restored = patch(&pods.ours, FIELD_MANAGER, "p", restore()).await;
    assert_eq!(restored.unwrap().status, before.status);
    pods.only_a_healthy_pod_is_restored().await;
    pods.only_swimlets_mark_is_undone().await;

    pods.create_marked("off").await;
    apply(&cluster, "-k", &base().join("../overlays/no-restore")).await;
    until("the permission is gone", async || {
        let (params, change) = (
            PatchParams::default().dry_run(),
            Patch::Strategic(restore()),
        );
        pods.ours
            .patch_status("off", &params, &change)
            .await
            .is_err()
    })
    .await;
    pods.assert_denied("a pod without the permission", "off", restore())
        .await;
    pods.create_marked("still-marked").await;
}
