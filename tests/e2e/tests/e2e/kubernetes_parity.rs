//! Faults with node Leases off that swimlet must handle at least as well as Kubernetes with default Leases.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::ops::Range;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::api::{Api, ListParams, ObjectMeta, PostParams};
use kube::{Resource, ResourceExt};
use serde_json::json;
use swimlet_e2e::{MarkCounter, NAMESPACE, SOON, World};
use swimlet_kube_io::HEARTBEAT_TOLERATION;
use swimlet_protocol::Role;
use swimlet_rig::{Node, Signal, User, eventually};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::node_requests::requests_through_node;
use crate::plugin::run_as_admin;
use crate::proof::{
    assert_no_early_first_step, create, occupy_priority_level, time_to_mark, wait_all_passing,
    while_running,
};

/// The kubelet's 50 s, and the time to notice its failure.
const AFTER_GRACE_PERIOD: Range<Duration> = Duration::from_secs(50)..Duration::from_secs(70);
/// A crashed node's replica takes about 3 s if the kubelet can be asked, and 48 s if not.
const CRASH_MARKED_WITHIN: Duration = Duration::from_secs(15);
/// Three times the grace period of a kubelet that does not answer.
const THROTTLED_FOR: Duration = Duration::from_secs(150);

/// All processes stop, and the kernels still accept connections.
pub(crate) async fn three_hosts_hang(world: World) -> World {
    let (mark_counter, began) = (MarkCounter::start(&world), Instant::now());
    let nodes = [0, 1, 2].map(|index| world.victim(index));
    nodes.iter().for_each(|node| node.freeze());
    assert_marked_after_grace_period(&world, &nodes, began, "it hung with two others").await;
    for node in &nodes {
        connect_to_kubelet(node).await.unwrap();
        node.thaw();
    }
    world.wait_healthy().await;
    mark_counter.assert_at_most(&world, &nodes.each_ref().map(|node| (node.name(), 1)));
    world
}

/// An update stops the runtime, the containers and the kubelet of half of the nodes. They stay broken.
pub(crate) async fn three_nodes_lose_their_runtime(world: World) -> World {
    let (mark_counter, began) = (MarkCounter::start(&world), Instant::now());
    let nodes = [0, 1, 2].map(|index| world.victim(index));
    for node in &nodes {
        node.kubelet().kill().unwrap();
        world.signal(Role::Agent, node, Signal::TERM);
    }
    for node in &nodes {
        let has_left = async || Ok(world.pid(Role::Agent, node).err());
        eventually(SOON, "the agent's exit", has_left)
            .await
            .unwrap();
        node.kill_all().unwrap();
        let refused = connect_to_kubelet(node).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    }
    let [last, middle, first] = nodes.each_ref().map(|node| node.name());
    let cause =
        format!("on {first}, {middle}, {last}, the agent does not answer (kubelet port: refuses");
    let marked = assert_marked_after_grace_period(
        &world,
        &nodes,
        began,
        "it lost its runtime with two others",
    );
    let ((), findings) = tokio::join!(marked, wait_doctor_reports(&world, &cause));
    assert!(!findings.contains("must keep"), "{findings}");
    mark_counter.assert_at_most(&world, &nodes.each_ref().map(|node| (node.name(), 1)));
    world
}

/// The API server rejects all requests of one kubelet, except those for its Lease and its Node.
pub(crate) async fn kubelet_is_throttled(world: World) -> World {
    let (mark_counter, node) = (MarkCounter::start(&world), world.victim(0));
    let (name, requests) = (node.name(), requests_through_node(&world, &node));
    add_priority_level_with_one_seat(&world, &User::node(name)).await;
    let stays_ready = async {
        wait_throttled(&world, name).await;
        let cause = format!("on {name}, only the proof check fails");
        let unmarked = mark_counter.assert_at_most_for(&world, THROTTLED_FOR, &[]);
        tokio::join!(unmarked, wait_doctor_reports(&world, &cause));
        wait_throttled(&world, name).await;
    };
    while_running(occupy_priority_level(&world, name), stays_ready).await;
    let requests = requests_through_node(&world, &node) - requests;
    eprintln!("a throttled kubelet got {requests} requests through its Node in {THROTTLED_FOR:?}");
    assert!(requests > 0, "the kubelet was not asked through its Node");
    assert_eq!(
        world.nodes_with_ready_endpoints().await.unwrap().len(),
        world.nodes.len()
    );
    let kinds = "flowschema,prioritylevelconfiguration";
    world.kubectl(&["delete", kinds, "one-seat"]).await;
    // An open request would date the node's next failure too early.
    eventually(2 * SOON, "the echo through the pod", async || {
        let pod = world.pod(Role::Agent, &node).await?;
        let observed = pod.status.and_then(|status| status.observed_generation);
        Ok((observed == pod.metadata.generation).then_some(()))
    })
    .await
    .unwrap();
    wait_all_passing(&world).await;
    mark_counter.assert_at_most(&world, &[]);
    world
}

/// Every agent pod is restored from a backup that was taken after its first heartbeat request.
pub(crate) async fn crash_with_restored_agent_pods(world: World) -> World {
    let (mark_counter, node) = (MarkCounter::start(&world), world.victim(1));
    let sets = Api::<DaemonSet>::namespaced(world.client.clone(), NAMESPACE);
    let pods = Api::<Pod>::namespaced(world.client.clone(), NAMESPACE);
    let set = sets.get("swimlet-agent").await.unwrap();
    let agents = world.pods(Role::Agent).await.unwrap();
    let delete = format!("-n {NAMESPACE} delete daemonset/swimlet-agent --cascade=foreground");
    world.kubectl(&delete).await;
    let params = PostParams::default();
    for agent in agents {
        let backup = as_in_a_backup(after_first_request(agent));
        let restored = pods.create(&params, &backup).await.unwrap();
        assert_eq!(restored.metadata.generation, Some(1));
        assert!(
            !json!(restored.spec)
                .to_string()
                .contains(HEARTBEAT_TOLERATION)
        );
        assert_eq!(restored.spec, after_first_request(restored.clone()).spec);
    }
    let restored = agent_uids(&world).await;
    sets.create(&params, &as_in_a_backup(set)).await.unwrap();
    world.wait_healthy().await;
    wait_all_passing(&world).await;
    assert_eq!(agent_uids(&world).await, restored, "a pod was replaced");

    let took = world.crash_until_replica_marked(&node).await;
    eprintln!("Leases off: a replica beside a restored agent pod was marked after {took:.1?}");
    assert!(took <= CRASH_MARKED_WITHIN, "{took:?}");
    world.wait_endpoint(&node, false).await;
    world.power_on_and_rejoin(&node).await;
    wait_all_passing(&world).await;
    mark_counter.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

/// Waits until swimlet has marked the nodes, and their pods have left the Service.
async fn assert_marked_after_grace_period(
    world: &World,
    nodes: &[Node],
    began: Instant,
    after: &str,
) {
    let marks = nodes
        .iter()
        .map(|node| time_to_mark(world, node, began, after));
    for (node, (ready, took)) in nodes.iter().zip(join_all(marks).await) {
        assert_eq!(ready.reason.as_deref(), Some("KubeletUnresponsive"));
        assert!(AFTER_GRACE_PERIOD.contains(&took), "{took:?}");
        assert_no_early_first_step(world, node, began);
        world.wait_endpoint(node, false).await;
    }
}

async fn connect_to_kubelet(node: &Node) -> std::io::Result<TcpStream> {
    TcpStream::connect((node.address(), Node::KUBELET_PORT)).await
}

/// Returns the first output of `doctor` that contains `text`.
async fn wait_doctor_reports(world: &World, text: &str) -> String {
    let findings = eventually(2 * SOON, text, async || {
        let (_, findings) = run_as_admin(world, &["doctor", "-o", "json"]).await;
        anyhow::ensure!(findings.contains(text), "{findings}");
        Ok(Some(findings))
    });
    findings.await.unwrap()
}

/// The schema ranks below `system-node-high`, which keeps the Lease and the Node, and above `system-nodes`.
async fn add_priority_level_with_one_seat(world: &World, user: &User) {
    let object = |kind, spec| {
        json!({"apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": kind,
               "metadata": {"name": "one-seat"}, "spec": spec})
    };
    let level = json!({"type": "Limited", "limited": {
        "nominalConcurrencyShares": 0, "lendablePercent": 0, "borrowingLimitPercent": 0,
        "limitResponse": {"type": "Reject"},
    }});
    let schema = json!({
        "matchingPrecedence": 450, "priorityLevelConfiguration": {"name": "one-seat"},
        "rules": [{
            "subjects": [{"kind": "User", "user": {"name": user.username()}}],
            "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"],
                               "namespaces": ["*"], "clusterScope": true}],
        }],
    });
    let items = [
        object("PriorityLevelConfiguration", level),
        object("FlowSchema", schema),
    ];
    create(
        world,
        &json!({"apiVersion": "v1", "kind": "List", "items": items}),
    )
    .await;
    // A request that began earlier would occupy a seat of another level.
    let in_force = [
        "wait",
        "flowschema/one-seat",
        "--for=condition=Dangling=false",
    ];
    world.kubectl(&in_force).await;
}

/// Waits until the kubelet's user gets 429 for Services, and checks that it can still read its Node.
async fn wait_throttled(world: &World, name: &str) {
    let client = world.control_plane.client(&User::node(name)).await.unwrap();
    let services = Api::<Service>::all(client.clone());
    eventually(SOON, "429 for Services", async || {
        match services.list(&ListParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 429 => Ok(Some(())),
            other => Ok(other.map(|_| None)?),
        }
    })
    .await
    .unwrap();
    let nodes = Api::<k8s_openapi::api::core::v1::Node>::all(client);
    nodes.get(name).await.unwrap();
}

/// Gives the toleration that carries requests the value of the first one. In this cluster, admission has
/// left only the keyless one.
fn after_first_request(mut pod: Pod) -> Pod {
    let tolerations = pod.spec.iter_mut().flat_map(|spec| &mut spec.tolerations);
    let mut seconds = tolerations
        .flatten()
        .filter_map(|toleration| toleration.toleration_seconds.as_mut())
        .filter(|seconds| **seconds >= 3_000_000_000);
    *seconds.next().unwrap() = 3_000_000_002;
    pod
}

/// Keeps the metadata that a backup tool restores. The API server ignores the status of a new object.
fn as_in_a_backup<T: Resource>(mut object: T) -> T {
    let saved = std::mem::take(object.meta_mut());
    *object.meta_mut() = ObjectMeta {
        name: saved.name,
        labels: saved.labels,
        annotations: saved.annotations,
        ..ObjectMeta::default()
    };
    object
}

async fn agent_uids(world: &World) -> BTreeSet<String> {
    let agents = world.pods(Role::Agent).await.unwrap();
    agents.iter().filter_map(ResourceExt::uid).collect()
}
