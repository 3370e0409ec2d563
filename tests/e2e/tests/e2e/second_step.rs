//! Something gets in the way of the second step. With default Leases, no pod of the dead node may stay Ready longer
//! than with Kubernetes alone.

use std::collections::BTreeMap;

use anyhow::ensure;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde_json::json;
use swimlet_e2e::{NAMESPACE, PodWrite, Release, SOON, Setup, World, is_ready};
use swimlet_rig::{Node, eventually};

use crate::defaults::pauses::{service, workload};
use crate::defaults::ready_pods::KUBERNETES_MARKS_BY;
use crate::mark_delay::{last_renewal, wait_for_renewal};
use crate::pause::annotate_lease;
use crate::plugin::admin_output;
use crate::policies::apply_policy;
use crate::services::{wait_set_to, workloads_of};

/// Each has a Deployment of its name, behind a Service.
const NAMESPACES: [&str; 2] = ["slow", "denied"];

/// How an operator stops swimlet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Interruption {
    Pause,
    Hold,
    Observe,
    /// This is its stage's last scenario.
    Uninstall,
}

pub(crate) async fn cluster() -> World {
    let world = crate::defaults::cluster(Setup::new(6, 0)).await;
    let workers = Vec::from_iter(world.workers().iter().map(|node| node.name()));
    for name in NAMESPACES {
        world.kubectl(&["create", "namespace", name]).await;
        let mut items = [workload("Deployment", name, &workers), service(name)];
        for item in &mut items {
            item["metadata"]["namespace"] = json!(name);
        }
        world.apply_all(&items).await;
    }
    world
}

/// One namespace has a webhook that hangs for longer than the first step waits. In another, a policy lets only
/// Kubernetes and administrators write a pod's status. So the Node is left to Kubernetes.
pub(crate) async fn webhook_and_policy(world: World) -> World {
    let node = world.victim(0);
    wait_all_ready(&world).await;
    let _backend = add_hanging_webhook(&world, 5, "true").await;
    let groups = "['system:nodes', 'system:masters', 'system:serviceaccounts:kube-system']";
    let allowed = format!(
        "request.userInfo.groups.exists(group, group in {groups}) \
        || request.userInfo.username == 'system:kube-controller-manager'"
    );
    let policy = json!({
        "matchConstraints": {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "denied"}},
            "resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["pods/status"]}]},
        "validations": [{"expression": allowed}],
    });
    world.deny("only-kubernetes", policy).await;
    let since = crash(&world, &node).await;
    let event = world
        .wait_event("Node", node.name(), "PodMarkRefused")
        .await;
    let note = event.note.unwrap();
    assert!(
        note.contains("denied/denied-") && note.contains("only-kubernetes"),
        "{note}"
    );
    let is_explained = async || {
        let page = admin_output(&world, &["explain", node.name()]).await;
        ensure!(page.contains("Pod refused denied/denied-"), "{page}");
        Ok(Some(()))
    };
    eventually(SOON, "explain to name the pod", is_explained)
        .await
        .unwrap();
    assert_kubernetes_finishes(&world, &node, since, "denied").await;
    let delete = "delete validatingadmissionpolicybinding/only-kubernetes validatingwebhookconfiguration/hanging";
    world.kubectl(delete).await;
    world.power_on_and_rejoin(&node).await;
    world
}

/// A webhook holds up swimlet's mark of one pod for 8 s. The interruption comes when the others are marked.
pub(crate) async fn interrupted(world: World, interruption: Interruption) -> World {
    const ALL_BUT_SLOW: &str = "denied swimlet web";
    let node = world.victim(interruption as usize + 1);
    wait_all_ready(&world).await;
    let only_swimlet = "request.userInfo.username.endsWith(':swimlet-aggregator')";
    let _backend = add_hanging_webhook(&world, 8, only_swimlet).await;
    let since = crash(&world, &node).await;
    wait_set_to(&world, "False", since, ALL_BUT_SLOW).await;
    let annotate = async |text| {
        drop(
            world
                .kubectl(&["annotate", "node", node.name(), text])
                .await,
        )
    };
    match interruption {
        Interruption::Pause => annotate_lease(&world, "swimlet.dev/pause=test").await,
        Interruption::Hold => annotate("swimlet.dev/hold=test").await,
        Interruption::Observe => apply_policy(&world, "observe", "Observe", &[node.name()]).await,
        Interruption::Uninstall => {
            let uninstall = ["uninstall", "swimlet", "-n", NAMESPACE];
            world.helm(Release::current(), &uninstall).await;
        }
    }
    assert_kubernetes_finishes(&world, &node, since, "slow").await;
    wait_set_to(&world, "False", since, ALL_BUT_SLOW).await;
    match interruption {
        Interruption::Pause => annotate_lease(&world, "swimlet.dev/pause-").await,
        Interruption::Hold => annotate("swimlet.dev/hold-").await,
        Interruption::Observe => drop(world.kubectl("delete nodelivenesspolicy observe").await),
        Interruption::Uninstall => return world,
    }
    world.power_on_and_rejoin(&node).await;
    world
}

async fn wait_all_ready(world: &World) {
    for name in NAMESPACES {
        let wait = format!(
            "-n {name} wait deployment/{name} --for=jsonpath={{.status.readyReplicas}}=3 --timeout=55s"
        );
        world.kubectl(&wait).await;
    }
}

/// Adds a webhook on `pods/status` in the namespace `slow`, for the requests that meet `condition`. It fails open.
/// Returns its backend, which never answers.
async fn add_hanging_webhook(
    world: &World,
    timeout_s: u8,
    condition: &str,
) -> std::net::TcpListener {
    let (host, address) = (world.host(), world.host().address());
    let bind = host.in_network(move || Ok(std::net::TcpListener::bind((address, 0))?));
    let backend = bind.unwrap().join().unwrap().unwrap();
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "hanging"},
        "webhooks": [{
            "name": "hanging.swimlet.test", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "failurePolicy": "Ignore", "timeoutSeconds": timeout_s,
            "clientConfig": {"url": format!("https://{}/", backend.local_addr().unwrap())},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "slow"}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["pods/status"]}],
            "matchConditions": [{"name": "only", "expression": condition}],
        }],
    });
    world.apply(&configuration).await.unwrap();
    backend
}

/// Cuts the power just after a renewal, so that the second step begins 10 s before Kubernetes' mark.
async fn crash(world: &World, node: &Node) -> Timestamp {
    wait_for_renewal(world, node).await;
    let since = Timestamp::now();
    world.cut_power(node);
    since
}

/// Checks that Kubernetes marks the Node and the pod of the workload `left`, and that every pod is marked in time.
async fn assert_kubernetes_finishes(world: &World, node: &Node, since: Timestamp, left: &str) {
    let pods = Api::<Pod>::all(world.client.clone());
    let on_node = ListParams::default().fields(&format!("spec.nodeName={}", node.name()));
    let none_is_ready =
        async || Ok((!pods.list(&on_node).await?.iter().any(is_ready)).then_some(()));
    eventually(2 * SOON, "the pods' marks", none_is_ready)
        .await
        .unwrap();
    let ready = world.wait_ready(node.name(), "Unknown", None).await;
    let renewed = last_renewal(world, node).await;
    let mut marks = BTreeMap::<_, PodWrite>::new();
    let writes = world.pod_writes(node, since).into_iter();
    for write in writes.filter(|write| !is_ready(&write.pod)) {
        marks.entry(write.pod.name_any()).or_insert(write);
    }
    for (name, mark) in &marks {
        let took = mark.at.duration_since(renewed).unsigned_abs();
        eprintln!(
            "{name} was NotReady {took:.1?} after the last renewal; by swimlet: {}",
            mark.is_ours
        );
        assert!(took <= KUBERNETES_MARKS_BY, "{name}: {took:?}");
    }
    marks.retain(|_, mark| !mark.is_ours);
    assert_eq!(workloads_of(marks.into_keys()), left);
    assert_eq!(ready.reason.as_deref(), Some("NodeStatusUnknown"));
}
