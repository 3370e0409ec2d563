//! Proof of life with node Leases off: failures that no peer sees are marked, and faults of the proof
//! check itself mark nothing. The controller manager waits too long to mark a node during a test.

use std::process::Stdio;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::NodeCondition;
use kube::ResourceExt;
use serde_json::{Value, json};
use swimlet_e2e::{MarkCounter, NAMESPACE, SOON, World};
use swimlet_protocol::Role;
use swimlet_rig::{Node, User, eventually, http_get, kubectl_command, metric};
use tokio::time::Instant;

use crate::leases_off;

/// Longer than a kubelet caches a token (2 min), and much shorter than the grace period.
const DEADLINE: Duration = Duration::from_mins(4);
/// Longer than a node may lack proof of life before it is marked (50 s).
const LONGER_THAN_A_FALSE_POSITIVE: Duration = Duration::from_secs(70);
const AGENT_SELECTOR: &str = "--selector=app.kubernetes.io/component=agent";
const DENY_POLICY: &str = "deny-heartbeat-requests";
const DENY_NODE_POLICY: &str = "deny-node-requests";

/// The smallest cluster that has a node without an aggregator, and room for a shared cause.
pub(crate) async fn cluster() -> World {
    leases_off::cluster_of(4).await
}

/// Waits until the leader counts all nodes' proof checks as passing.
pub(crate) async fn wait_all_passing(world: &World) {
    wait_all_in_state(world, "passing").await;
}

async fn wait_all_in_state(world: &World, state: &str) {
    let series = format!("swimlet_proof_nodes{{state=\"{state}\"}}");
    eventually(DEADLINE, &series, async || {
        let nodes = leaders_metric(world, &series).await? as usize;
        anyhow::ensure!(nodes == world.nodes.len(), "only {nodes} nodes");
        Ok(Some(()))
    })
    .await
    .unwrap();
}

pub(crate) async fn leaders_metric(world: &World, series: &str) -> anyhow::Result<f64> {
    let leader = world.leader().await.address();
    metric(
        &http_get((leader, 10_273).into(), "/metrics").await?,
        series,
    )
}

/// The kubelet loses its load balancer, while the agent still reaches the API server and its peers.
pub(crate) async fn kubelet_loses_the_api_server(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let node = world.victim(2);
    let began = Instant::now();
    node.block_root_from(world.control_plane.address()).unwrap();
    let ready =
        assert_marked_after_grace_period(&world, &node, began, "its kubelet lost the API server")
            .await;
    assert_eq!(ready.reason.as_deref(), Some("NodeCutOffFromApiServer"));
    let metrics = http_get((node.address(), 10_272).into(), "/metrics").await;
    let metrics = metrics.unwrap();
    let passing = ["api", "kubelet_healthz", "proof"].map(|check| {
        let series = format!("swimlet_agent_check_passing{{check=\"{check}\"}}");
        metric(&metrics, &series).unwrap() > 0.0
    });
    assert_eq!(passing, [true, true, false], "only the proof check fails");
    node.clear_firewall().unwrap();
    world.wait_healthy().await;
    wait_all_passing(&world).await;
    marks.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

/// A node boots once it is marked, and is not marked again. The kubelet gets no token for the agent pod's
/// volume, which blocks the pod's worker as a slow image pull would. The pod stays blocked.
pub(crate) async fn slow_start_after_a_reboot(world: World) -> World {
    let node = world.victim(0);
    world.cut_power(&node);
    let power_off = Instant::now();
    let kubelet = format!("system:node:{}", node.name());
    let tokens = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
        "resources": ["serviceaccounts/token"]});
    deny(&world, "deny-tokens", &kubelet, &tokens).await;
    time_to_mark(&world, &node, power_off, "it lost power").await;
    node.power_on().unwrap();
    world.wait_ready(node.name(), "True", None).await;
    let marks = MarkCounter::start(&world);
    marks
        .assert_at_most_for(&world, Duration::from_secs(100), &[])
        .await;
    let status = world.pod(Role::Agent, &node).await.unwrap().status.unwrap();
    assert_eq!(status.phase.as_deref(), Some("Running"));
    let state = status.container_statuses.unwrap().remove(0).state.unwrap();
    assert_eq!(state.terminated.unwrap().reason.unwrap(), "Unknown");
    world
}

/// A rollout deletes the agent pod of a kubelet that has lost the API server, so the pod stays
/// Terminating. Only a request can find this failure.
pub(crate) async fn kubelet_fails_during_a_rollout(world: World) -> World {
    let marks = MarkCounter::start(&world);
    let node = world.victim(0);
    let pod = world.pod(Role::Agent, &node).await.unwrap().name_any();
    let began = Instant::now();
    node.block_root_from(world.control_plane.address()).unwrap();
    world
        .kubectl(&["-n", NAMESPACE, "delete", "pod", &pod, "--wait=false"])
        .await;
    assert_marked_after_grace_period(&world, &node, began, "its agent pod was deleted unseen")
        .await;
    node.clear_firewall().unwrap();
    eventually(2 * SOON, "a new agent pod", async || {
        Ok((world.pod(Role::Agent, &node).await?.name_any() != pod).then_some(()))
    })
    .await
    .unwrap();
    world.wait_healthy().await;
    wait_all_passing(&world).await;
    marks.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

/// Waits for swimlet to mark a host that still answers, which it must not do sooner than
/// Kubernetes would.
async fn assert_marked_after_grace_period(
    world: &World,
    node: &Node,
    began: Instant,
    after: &str,
) -> NodeCondition {
    let before = world.status_writes_to(node.name());
    let (ready, took) = time_to_mark(world, node, began, after).await;
    assert!(took >= Duration::from_secs(50), "{ready:?} after {took:?}");
    assert_no_early_first_step(world, node, began);
    assert_eq!(world.status_writes_to(node.name()), before + 1);
    ready
}

/// The replicas of a host that answers also get Kubernetes' 50 s.
pub(crate) fn assert_no_early_first_step(world: &World, node: &Node, began: Instant) {
    /// A probe that was under way dates the failure a little earlier.
    const MARKED_FROM: Duration = Duration::from_millis(49_500);
    let first = world.time_to_first_mark(node, Timestamp::now() - began.elapsed());
    assert!(first >= Some(MARKED_FROM), "{}: {first:?}", node.name());
}

/// Waits until the Node is Unknown, and returns its condition and the time since `began`.
pub(crate) async fn time_to_mark(
    world: &World,
    node: &Node,
    began: Instant,
    after: &str,
) -> (NodeCondition, Duration) {
    let ready = eventually(2 * SOON, "the node to be marked", async || {
        let ready = world.ready_condition(node.name()).await?;
        Ok((ready.status == "Unknown").then_some(ready))
    });
    let (ready, took) = (ready.await.unwrap(), began.elapsed());
    eprintln!("Leases off: a node was marked {took:.1?} after {after}; the target is 85 s");
    (ready, took)
}

/// Reviews and echoes share the priority level `system`, so they fail together.
pub(crate) async fn priority_level_is_saturated(world: World) -> World {
    let marks = MarkCounter::start(&world);
    deny_both_routes(&world).await;
    // With no shares, the level runs one request at a time and rejects the others.
    limit_system_level(&world, Some(0)).await;
    let occupied = occupy_priority_level(&world, "slow-client");
    while_running(occupied, assert_shared_cause_marks_nothing(&world, &marks)).await;
    limit_system_level(&world, None).await;
    wait_all_passing(&world).await;
    marks
        .assert_at_most_for(&world, Duration::from_secs(20), &[])
        .await;
    world
}

/// The API server rejects the tokens of a deleted ServiceAccount.
pub(crate) async fn service_account_is_deleted(world: World) -> World {
    let marks = MarkCounter::start(&world);
    deny_both_routes(&world).await;
    world
        .kubectl(&["-n", NAMESPACE, "delete", "serviceaccount", "swimlet-agent"])
        .await;
    assert_shared_cause_marks_nothing(&world, &marks).await;
    world
        .kubectl(&["-n", NAMESPACE, "create", "serviceaccount", "swimlet-agent"])
        .await;
    world
        .kubectl(&["-n", NAMESPACE, "delete", "pods", AGENT_SELECTOR])
        .await;
    world.wait_healthy().await;
    wait_all_passing(&world).await;
    marks.assert_at_most(&world, &[]);
    world
}

/// Waits until the leader has no proof from any node. No node may be marked then: first while
/// heartbeat requests are denied, and then while they are allowed.
async fn assert_shared_cause_marks_nothing(world: &World, marks: &MarkCounter) {
    let requests = |allowed: bool| {
        let requests = world.heartbeat_requests().into_iter();
        requests
            .filter(|request| (request.code == 200) == allowed)
            .count()
    };
    let (allowed, denied) = (requests(true), requests(false));
    wait_all_in_state(world, "failing").await;
    marks
        .assert_at_most_for(world, LONGER_THAN_A_FALSE_POSITIVE, &[])
        .await;
    assert!(requests(false) > denied, "no request was denied");
    eventually(SOON, "the leader to report a shared cause", async || {
        let affected = leaders_metric(world, "swimlet_shared_cause_nodes").await?;
        Ok((affected >= 3.0).then_some(()))
    })
    .await
    .unwrap();
    allow_requests(world).await;
    remove_policy(world, DENY_NODE_POLICY).await;
    marks
        .assert_at_most_for(world, LONGER_THAN_A_FALSE_POSITIVE, &[])
        .await;
    assert!(requests(true) > allowed, "no request was allowed");
}

/// Installs the admission policy `name`, which denies the requests of `user` that match `rule`.
async fn deny(world: &World, name: &str, user: &str, rule: &Value) {
    let is_other_user = format!("request.userInfo.username != '{user}'");
    deny_unless(world, name, &is_other_user, rule).await;
}

/// Installs the admission policy `name`, which admits a request that matches `rule` only if `expression` is true.
async fn deny_unless(world: &World, name: &str, expression: &str, rule: &Value) {
    let object = |kind, spec| {
        json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind,
               "metadata": {"name": name}, "spec": spec})
    };
    let policy = json!({
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": expression}],
    });
    let binding = json!({"policyName": name, "validationActions": ["Deny"]});
    let list = json!({"apiVersion": "v1", "kind": "List", "items": [
        object("ValidatingAdmissionPolicy", policy),
        object("ValidatingAdmissionPolicyBinding", binding),
    ]});
    create(world, &list).await;
}

/// Denies heartbeat requests through pods and Nodes, but no mark. Kubelets that answer through their Nodes
/// regain proof of life by turns, so three would lack it together only by chance.
async fn deny_both_routes(world: &World) {
    let aggregator = User::service_account(NAMESPACE, "swimlet-aggregator").username();
    let keeps_info = "object.status.nodeInfo == oldObject.status.nodeInfo";
    let is_no_request = format!("request.userInfo.username != '{aggregator}' || {keeps_info}");
    let status_updates = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"],
        "resources": ["nodes/status"]});
    deny_unless(world, DENY_NODE_POLICY, &is_no_request, &status_updates).await;
    deny_requests(world).await;
}

/// Installs an admission policy that denies heartbeat requests through pods, and waits until it is in force.
pub(crate) async fn deny_requests(world: &World) {
    let aggregator = User::service_account(NAMESPACE, "swimlet-aggregator").username();
    deny(world, DENY_POLICY, &aggregator, &pod_updates()).await;

    let pod = world.pod(Role::Agent, &world.victim(0)).await.unwrap();
    let (pod, user) = (
        format!("pod/{}", pod.name_any()),
        format!("--as={aggregator}"),
    );
    let patch =
        r#"[{"op":"replace","path":"/spec/tolerations/2/tolerationSeconds","value":4000000000}]"#;
    let dry_run = ["patch", &pod, &user, "--dry-run=server", "--type=json"];
    let dry_run = [&dry_run[..], &["-n", NAMESPACE, "-p", patch]].concat();
    eventually(SOON, "heartbeat requests to be denied", async || {
        let result = world.try_kubectl(&dry_run).await;
        match result {
            Err(error) if error.to_string().contains(DENY_POLICY) => Ok(Some(())),
            other => other.map(|_| None),
        }
    })
    .await
    .unwrap();
}

pub(crate) async fn allow_requests(world: &World) {
    remove_policy(world, DENY_POLICY).await;
}

async fn remove_policy(world: &World, name: &str) {
    let kinds = "validatingadmissionpolicybinding,validatingadmissionpolicy";
    world.kubectl(&["delete", kinds, name]).await;
}

/// An admission rule that matches every heartbeat request through a pod.
fn pod_updates() -> Value {
    json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["pods"]})
}

pub(crate) async fn create(world: &World, object: &Value) {
    let file = world.control_plane.folder().join("admission.json");
    std::fs::write(&file, object.to_string()).unwrap();
    // Client-side validation downloads the whole OpenAPI schema, which is slow on a busy machine.
    let file = file.to_str().unwrap();
    world
        .kubectl(&["-n", NAMESPACE, "create", "--validate=false", "-f", file])
        .await;
}

/// Sets the shares of the kubelets' priority level, or restores its defaults.
async fn limit_system_level(world: &World, shares: Option<u32>) {
    const LEVEL: &str = "prioritylevelconfiguration/system";
    let limited = json!({
        "nominalConcurrencyShares": shares.unwrap_or(30),
        "borrowingLimitPercent": shares.map(|_| 0),
        "limitResponse": {"type": shares.map_or("Queue", |_| "Reject"), "queuing": shares.map_or(
            json!({"queues": 64, "handSize": 6, "queueLengthLimit": 50}), |_| json!(null))},
    });
    let autoupdate = shares.is_none().to_string();
    let patch = json!({
        "metadata": {"annotations": {"apf.kubernetes.io/autoupdate-spec": autoupdate}},
        "spec": {"limited": limited},
    });
    let patch = patch.to_string();
    world
        .kubectl(&["patch", LEVEL, "--type=merge", "-p", &patch])
        .await;
}

/// Keeps a request of a node open at all times, by never sending its body.
pub(crate) async fn occupy_priority_level(world: &World, node: &str) -> ! {
    /// Shorter than the API server's request timeout.
    const REQUEST_DURATION: Duration = Duration::from_secs(55);
    const REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    let user = User::node(node);
    let kubeconfig = world.control_plane.kubeconfig(&user).await.unwrap();
    loop {
        let mut command = kubectl_command(&kubeconfig).unwrap();
        command.args(["create", "--raw", REVIEWS, "-f", "-"]);
        let command = command.stdin(Stdio::piped());
        let mut request = command.spawn().unwrap();
        // Waiting for a process closes its standard input, unless that was taken.
        let _body = request.stdin.take();
        let _ = tokio::time::timeout(REQUEST_DURATION, request.wait()).await;
    }
}

/// Runs `test` while `fault` goes on.
pub(crate) async fn while_running<T>(
    fault: impl Future<Output = !>,
    test: impl Future<Output = T>,
) -> T {
    tokio::select! {
        never = fault => match never {},
        result = test => result,
    }
}
