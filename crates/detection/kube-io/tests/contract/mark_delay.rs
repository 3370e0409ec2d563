//! Pods of a Node whose mark is delayed, so that no Unknown guards their writes.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;
use swimlet_fake_api::Verb;
use swimlet_fixtures::kube_client::{RELAXED, Running, basis, config, decision, until};
use swimlet_judge::{LeaseRead, OrderBasis, PodOrder, PodReport, WaitingPods, WriteOutcome};
use swimlet_kube_io::{Clients, KubeClientConfig, Mode, PodSelectors};
use swimlet_policy::NodeLivenessPolicy;

use crate::leases::lease;
use crate::server::Server;
use crate::support::{
    Setup, dead_node, first_step, leaves_early, node_pod_list, our_requests, reached, ready_status,
    set_ready, value,
};

/// Returns the basis of an order for "a", with its Lease as it is now.
async fn basis_with_lease(setup: &mut Setup) -> OrderBasis {
    let read = lease(&mut setup.kube, &setup.seen.node).await;
    let LeaseRead::Renewed { fingerprint, .. } = read else {
        panic!("the node has a Lease")
    };
    OrderBasis {
        lease: Some(fingerprint),
        ..basis(&setup.seen)
    }
}

pub(crate) async fn pods_are_marked_before_the_node(server: Server) {
    let mut setup = Setup::of(server, Mode::Enforce, &["web"]).await;
    leaves_early(&setup.client, "web").await;
    let (early, basis) = (first_step(&setup.seen), basis_with_lease(&mut setup).await);
    setup
        .kube
        .assert_outcome(&early, WriteOutcome::PodsOnly)
        .await;
    (setup.kube).order_with(&early.node, PodOrder::MarkReplicas, basis);
    setup.until_ready_is("web", "False").await;
    setup.event("a", "NodeMarkDelayed").await;
    assert!(our_requests(&setup.server, "nodes", "status", Verb::Patch).is_empty());
    setup.kube.write(&decision(&setup.seen)).await;
    assert_eq!(ready_status(&setup.client, "Node", "a").await, "Unknown");
}

async fn with_shipped_selectors(server: Server, config: KubeClientConfig, pods: &[&str]) -> Setup {
    dead_node(&server, "a", pods).await;
    let clients = Clients::from_config(server.config()).unwrap();
    let mut kube = Running::with_selectors(clients, config, RELAXED, PodSelectors::shipped());
    let seen = kube.node("a").await;
    kube.leads().await;
    Setup {
        client: server.client().unwrap(),
        server,
        kube,
        seen,
    }
}

/// Sets or removes the pod's CloudNativePG role, and its annotation.
async fn set_role_and_annotation(
    setup: &Setup,
    pod: &str,
    role: Option<&str>,
    waits: Option<&str>,
) {
    let patch = json!({"metadata": {
        "labels": {"cnpg.io/podRole": role},
        "annotations": {"swimlet.dev/wait-for-node": waits},
    }});
    let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
    let pods = Api::<Pod>::default_namespaced(setup.client.clone());
    pods.patch(pod, &params, &patch).await.unwrap();
}

pub(crate) async fn the_watch_follows_the_pods_that_delay_their_node(server: Server) {
    // No pod lengthens the default delay, so it needs no watch.
    let config = KubeClientConfig {
        node_mark_delay: Duration::ZERO,
        ..config("agg-0", Mode::Enforce)
    };
    let setup = with_shipped_selectors(server, config, &["pg"]).await;
    let on_a = WaitingPods::Known([(setup.seen.node.name.clone(), "default/pg".into())].into());
    for (role, waits, expected) in [
        (Some("instance"), None, &on_a),
        (Some("instance"), Some("false"), &WaitingPods::default()),
        (Some("instance"), Some("true"), &on_a),
        (None, Some("true"), &WaitingPods::default()),
    ] {
        set_role_and_annotation(&setup, "pg", role, waits).await;
        until(&format!("it reports {expected:?}"), async || {
            setup.kube.told.lock().unwrap().waiting_pods.as_deref() == Some(expected)
        })
        .await;
    }
}

pub(crate) async fn annotated_and_selected_pods_wait_for_the_node(server: Server) {
    let config = config("agg-0", Mode::Enforce);
    let setup = with_shipped_selectors(server, config, &["db", "pg", "web"]).await;
    set_role_and_annotation(&setup, "db", None, Some("true")).await;
    set_role_and_annotation(&setup, "pg", Some("instance"), None).await;
    set_role_and_annotation(&setup, "web", Some("instance"), Some("false")).await;
    setup.carry_out(PodOrder::MarkReplicas).await;
    for (pod, status) in [("web", "False"), ("db", "True"), ("pg", "True")] {
        assert_eq!(setup.ready(pod).await, status, "{pod}");
    }
    setup.carry_out(PodOrder::MarkAll).await;
    for pod in ["db", "pg"] {
        assert_eq!(setup.ready(pod).await, "False", "{pod}");
    }
}

/// Calls `interrupt` while the first step lists the pods. Returns the basis of its order.
async fn assert_marks_no_pod(setup: &mut Setup, interrupt: impl AsyncFnOnce(&Setup)) -> OrderBasis {
    leaves_early(&setup.client, "web").await;
    let basis = basis_with_lease(setup).await;
    let mut hold = setup.server.hold(node_pod_list());
    (setup.kube).order_with(&setup.seen.node, PodOrder::MarkReplicas, basis.clone());
    reached(&mut hold).await;
    interrupt(setup).await;
    hold.release();
    let stats = setup.kube.handle.stats().pods.clone();
    until("the pass has ended", async || {
        value(&stats.interrupted) + value(&stats.done) > 0
    })
    .await;
    assert_eq!(setup.pod_patches(), [0; 0]);
    basis
}

/// Asserts that a kubelet's sign of life stops both steps.
async fn assert_stops_both_steps(server: Server, sign: impl AsyncFnOnce(&Setup)) {
    let mut setup = Setup::of(server, Mode::Enforce, &["web"]).await;
    let basis = assert_marks_no_pod(&mut setup, sign).await;
    (setup.kube).order_with(&setup.seen.node, PodOrder::MarkAll, basis);
    assert!(matches!(setup.report().await, PodReport::Stuck { .. }));
    assert_eq!(setup.pod_patches(), [0; 0]);
}

pub(crate) async fn a_lease_renewal_stops_the_marking(server: Server) {
    assert_stops_both_steps(server, async |setup| {
        let leases = Api::<Lease>::namespaced(setup.client.clone(), "kube-node-lease");
        let renewal = json!({"spec": {"renewTime": "2030-01-01T00:00:00.000000Z"}});
        let (params, patch) = (PatchParams::default(), Patch::Merge(renewal));
        leases.patch("a", &params, &patch).await.unwrap();
    })
    .await;
}

pub(crate) async fn a_status_report_stops_the_marking(server: Server) {
    assert_stops_both_steps(server, async |setup| {
        let heartbeat = "2030-01-01T00:00:00Z";
        set_ready(&setup.client, "a", "True", "KubeletReady", heartbeat).await;
    })
    .await;
}

pub(crate) async fn another_order_stops_the_marking(server: Server) {
    let mut setup = Setup::of(server, Mode::Enforce, &["web"]).await;
    let wait = async |setup: &Setup| setup.kube.order("a", PodOrder::Wait);
    assert_marks_no_pod(&mut setup, wait).await;
}

pub(crate) async fn pods_are_watched_only_while_some_delay_is_under_40_s(server: Server) {
    server.install_crds();
    let client = server.client().unwrap();
    let clients = Clients::from_config(server.config()).unwrap();
    let config = config("agg-0", Mode::Enforce);
    let mut kube = Running::with_selectors(clients, config, RELAXED, PodSelectors::shipped());
    dead_node(&server, "a", &["pg"]).await;
    kube.node("a").await;
    kube.leads().await;
    let lists = our_requests(&server, "pods", "", Verb::List);
    assert!(lists.iter().all(|list| list.namespace.is_some()));

    let policies = Api::<NodeLivenessPolicy>::all(client);
    let spec = json!({"nodeSelector": {}, "mode": "Enforce", "nodeMarkDelaySeconds": 39});
    let policy = NodeLivenessPolicy::new("early", serde_json::from_value(spec).unwrap());
    policies
        .create(&PostParams::default(), &policy)
        .await
        .unwrap();
    let are_known = || {
        kube.told
            .lock()
            .unwrap()
            .waiting_pods
            .as_deref()
            .is_some_and(|pods| *pods != WaitingPods::Unknown)
    };
    until("they are watched", async || are_known()).await;
    policies
        .delete("early", &DeleteParams::default())
        .await
        .unwrap();
    until("the watch has ended", async || !are_known()).await;
}
