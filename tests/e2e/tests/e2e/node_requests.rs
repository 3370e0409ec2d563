//! With node Leases off, kubelets whose agent pod cannot carry a heartbeat request.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use kube::ResourceExt;
use swimlet_e2e::{MarkCounter, NAMESPACE, Release, SOON, World};
use swimlet_protocol::Role;
use swimlet_rig::{Node, Signal, eventually};
use tokio::time::Instant;

use crate::plugin::run_as_admin;
use crate::proof::{self, time_to_mark};

const MARKED_WITHIN: Duration = Duration::from_secs(60);
const MISSING_IMAGE: &str = "localhost:1/swimlet:no-such-tag";
/// Without heartbeat requests through Nodes, a live node was marked after 87 s.
const LONGER_THAN_A_FALSE_POSITIVE: Duration = Duration::from_secs(100);

/// A node loses its peers. The admission policy lets the request pass, and a real kubelet resets it.
pub(crate) async fn kubelet_answers_through_its_node(world: World) -> World {
    let (marks, node) = (MarkCounter::start(&world), world.victim(0));
    let heartbeat = async || {
        world
            .ready_condition(node.name())
            .await
            .unwrap()
            .last_heartbeat_time
    };
    proof::deny_requests(&world).await;
    let before = heartbeat().await;
    let answers = async {
        eventually(
            SOON,
            "a request through the Node, and its reset",
            async || {
                let is_asked = requests_through_node(&world, &node) > 0;
                let info = world.node(node.name()).await?.status.unwrap().node_info;
                Ok(
                    (is_asked && !info.unwrap().kube_proxy_version.ends_with("swimlet"))
                        .then_some(()),
                )
            },
        )
        .await
        .unwrap();
        assert_ne!(heartbeat().await, before);
        eventually(SOON, "the verdict MeshCutOff", async || {
            let cut_off = world
                .metric_sum("swimlet_nodes{verdict=\"MeshCutOff\"}")
                .await;
            Ok((cut_off > 0.0).then_some(()))
        })
        .await
        .unwrap();
        proof::allow_requests(&world).await;
    };
    world
        .while_isolated(std::slice::from_ref(&node), answers)
        .await;
    marks.assert_at_most(&world, &[]);
    world
}

pub(crate) async fn crash_in_a_stuck_rollout(world: World) -> World {
    let node = world.victim(0);
    let (marks, requests) = (MarkCounter::start(&world), world.node_requests().len());
    set_agent_image(&world, MISSING_IMAGE).await;
    replace_agent(&world, &node).await;
    wait_for_failed_pull(&world, &node).await;
    marks
        .assert_at_most_for(&world, Duration::from_secs(20), &[])
        .await;
    assert_eq!(world.node_requests().len(), requests, "in a stuck rollout");
    let marked = crash_until_marked(&world, &node, "it lost power in a stuck rollout");
    let (took, ()) = tokio::join!(marked, assert_reported_before_mark(&world, &node));
    assert!(took <= MARKED_WITHIN, "{took:?}");
    set_agent_image(&world, &Release::current().image).await;
    replace_agent(&world, &node).await;
    world.power_on_and_rejoin(&node).await;
    proof::wait_all_passing(&world).await;
    marks.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

/// The kubelet pulls one image at a time, from a registry that never answers. The agent crashes after its
/// own image was garbage-collected.
pub(crate) async fn restart_behind_a_slow_pull(world: World) -> World {
    let (marks, node) = (MarkCounter::start(&world), world.victim(0));
    let registry = node.in_network(|| Ok(TcpListener::bind("127.0.0.1:0")?));
    let registry = registry.unwrap().join().unwrap().unwrap();
    registry.set_nonblocking(true).unwrap();
    let (name, address) = (node.name(), registry.local_addr().unwrap());
    let on_node = format!(r#"--overrides={{"spec":{{"nodeName":"{name}"}}}}"#);
    world
        .kubectl(&format!("run big --image={address}/big:1 {on_node}"))
        .await;
    let pull = eventually(SOON, "the pull to begin", async || {
        Ok(registry.accept().ok())
    });
    let pull = pull.await.unwrap();
    remove_agent_image(&node);
    let requests = requests_through_node(&world, &node);
    world.signal(Role::Agent, &node, Signal::KILL);

    marks
        .assert_at_most_for(&world, LONGER_THAN_A_FALSE_POSITIVE, &[])
        .await;
    let status = world.pod(Role::Agent, &node).await.unwrap().status.unwrap();
    let state = status.container_statuses.unwrap().remove(0).state.unwrap();
    assert!(
        state.terminated.is_some(),
        "the restart was not blocked: {state:?}"
    );
    assert_eq!(requests_through_node(&world, &node), requests);

    world
        .control_plane
        .load_image(&Release::current().archive)
        .unwrap();
    // The queued pull will fail, and a new pod does not inherit its back-off.
    replace_agent(&world, &node).await;
    drop((pull, registry));
    world.kubectl("delete pod big --wait=false").await;
    world.wait_healthy().await;
    proof::wait_all_passing(&world).await;
    marks.assert_at_most(&world, &[]);
    world
}

async fn crash_until_marked(world: &World, node: &Node, after: &str) -> Duration {
    let (requests, began) = (requests_through_node(world, node), Instant::now());
    world.cut_power(node);
    let (_, took) = time_to_mark(world, node, began, after).await;
    assert_eq!(requests_through_node(world, node), requests + 1);
    took
}

async fn assert_reported_before_mark(world: &World, node: &Node) {
    eventually(SOON, "status to report the node", async || {
        let (_, status) = run_as_admin(world, &["status"]).await;
        anyhow::ensure!(status.contains("nodes down (1 not marked)"), "{status}");
        Ok(Some(()))
    })
    .await
    .unwrap();
    let (is_healthy, findings) = run_as_admin(world, &["doctor"]).await;
    assert!(!is_healthy && findings.contains(node.name()), "{findings}");
}

/// The number of accepted requests through the Node.
pub(crate) fn requests_through_node(world: &World, node: &Node) -> usize {
    let requests = world.node_requests().into_iter();
    requests
        .filter(|request| request.name == node.name() && request.code == 200)
        .count()
}

/// Changes the image of new agent pods only, so that the test chooses the node.
async fn set_agent_image(world: &World, image: &str) {
    let (agents, on_delete) = (
        "daemonset/swimlet-agent",
        r#"{"spec":{"updateStrategy":{"type":"OnDelete"}}}"#,
    );
    world
        .kubectl(&format!("-n {NAMESPACE} patch {agents} -p {on_delete}"))
        .await;
    world
        .kubectl(&format!(
            "-n {NAMESPACE} set image {agents} swimlet={image}"
        ))
        .await;
}

async fn replace_agent(world: &World, node: &Node) {
    let pod = world.pod(Role::Agent, node).await.unwrap().name_any();
    world
        .kubectl(&format!("-n {NAMESPACE} delete pod {pod} --wait=false"))
        .await;
}

async fn wait_for_failed_pull(world: &World, node: &Node) {
    eventually(SOON, "the agent's pull to fail", async || {
        let status = serde_json::to_string(&world.pod(Role::Agent, node).await?.status)?;
        Ok(["ErrImagePull", "ImagePullBackOff"]
            .into_iter()
            .find(|reason| status.contains(reason)))
    })
    .await
    .unwrap();
}

/// Removes every reference to the agent's image from the node.
fn remove_agent_image(node: &Node) {
    const REMOVE: &str = r#"
        images() { ctr --namespace=k8s.io images "$@"; }
        digest=$(images ls | awk -v name="$1" '$1 == name { print $3 }')
        images rm $(images ls | awk -v digest="$digest" '$3 == digest { print $1 }')
    "#;
    let mut remove = Command::new("sh");
    node.run(remove.args(["-ec", REMOVE, "sh", &Release::current().image]))
        .unwrap();
}
