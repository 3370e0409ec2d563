//! By default, a failed node's replicas leave their Services first. Its Node and its other pods follow after 40 s.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use swimlet_e2e::{MarkCounter, Marked, SOON, World};
use swimlet_rig::{Node, eventually};

use crate::services::{self, REPLICAS, wait_set_to, workloads_of};

/// No Node is marked sooner after its failure.
pub(crate) const MARKED_FROM: Duration = Duration::from_secs(35);

/// A host is paused until its replicas have left their Services. The leader restores them, and the Node never changes.
pub(crate) async fn pause(world: World) -> World {
    let node = world.victim(0);
    services::deploy(&world).await;
    let (marks, since) = (MarkCounter::start(&world), Timestamp::now());
    node.suspend().unwrap();
    world.wait_endpoint(&node, false).await;
    wait_set_to(&world, "False", since, REPLICAS).await;
    // Otherwise the kubelet may restore the pods before the leader does.
    node.block_root_from(world.address()).unwrap();
    node.resume().unwrap();
    world.wait_endpoint(&node, true).await;
    wait_set_to(&world, "True", since, REPLICAS).await;
    node.clear_firewall().unwrap();
    let event = world
        .wait_event("Node", node.name(), "NodeMarkDelayed")
        .await;
    assert_eq!(event.type_.as_deref(), Some("Warning"));
    world.wait_healthy().await;
    wait_set_to(&world, "False", since, REPLICAS).await;
    marks.assert_at_most(&world, &[(node.name(), 0)]);
    assert_cost_is_told(&world, &node).await;
    world
}

/// The pods are those of [`services::deploy`].
async fn assert_cost_is_told(world: &World, node: &Node) {
    const COST: &str = "no endpoint elsewhere for default/leader; 3 pods left early, 4 waited \
                        (1 as a last endpoint, 1 in no Service, 1 node-critical, 1 node-local)";
    let timeline =
        crate::plugin::admin_output(world, &["history", &format!("node/{}", node.name())]).await;
    assert!(
        timeline.contains(COST) && timeline.contains("restored its replicas"),
        "{timeline}"
    );

    let path = world.folder().join("bundle.tar.gz");
    let printed = crate::plugin::admin_output(world, &["bundle", path.to_str().unwrap()]).await;
    assert!(!printed.contains("Missing"), "{printed}");
    let unpacked = tokio::process::Command::new("tar")
        .arg("-xzOf")
        .arg(path)
        .output()
        .await;
    let all = String::from_utf8(unpacked.unwrap().stdout).unwrap();
    for part in [
        COST,
        "marked pods NotReady",
        "ReplicasMarked",
        "swimlet_mesh_members",
    ] {
        assert!(all.contains(part), "{part:?} is not in the bundle");
    }
    // A token begins so.
    assert!(!all.contains("eyJhbGci") && !all.contains("PRIVATE KEY"));
    let leases = r"get cm/swimlet-ca -n swimlet-system -o=jsonpath={.metadata.annotations.swimlet\.dev/leases}";
    assert_eq!(world.kubectl(leases).await, "default");
}

/// The other worker loses power. The second step marks its other pods, and then its Node.
pub(crate) async fn crash(world: World) -> World {
    let node = world.victim(1);
    services::deploy(&world).await;
    let (marks, since) = (MarkCounter::start(&world), Timestamp::now());
    world.cut_power(&node);
    world.wait_marked(node.name()).await;
    let (mut replicas, mut others, mut marked) = (Vec::new(), Vec::new(), Duration::ZERO);
    for mark in world.marks().into_iter().filter(|mark| mark.at > since) {
        let took = mark.at.duration_since(since).unsigned_abs();
        match mark.what {
            Marked::Pod(name) if took < MARKED_FROM => replicas.push(name),
            Marked::Pod(name) if marked.is_zero() => others.push(name),
            Marked::Pod(name) => panic!("{name} was marked after its Node"),
            Marked::Node => marked = took,
            Marked::Event => {}
        }
    }
    assert!(marked >= MARKED_FROM, "{marked:?}");
    assert_eq!(workloads_of(replicas), "green ingress web");
    assert_eq!(
        workloads_of(others),
        "critical leader local swimlet unserved"
    );
    // The paused node's delay has run out by now too.
    marks.assert_at_most(&world, &[(node.name(), 1)]);
    world
}

/// Kubernetes counts its grace period from the last renewal, so it marks no Node within 50 s of this.
pub(crate) async fn wait_for_renewal(world: &World, node: &Node) {
    let before = last_renewal(world, node).await;
    let is_renewed = async || Ok((last_renewal(world, node).await != before).then_some(()));
    eventually(SOON, "a Lease renewal", is_renewed)
        .await
        .unwrap();
}

pub(crate) async fn last_renewal(world: &World, node: &Node) -> Timestamp {
    let leases = Api::<Lease>::namespaced(world.client.clone(), "kube-node-lease");
    let lease = leases.get(node.name()).await.unwrap();
    lease.spec.unwrap().renew_time.unwrap().0
}
