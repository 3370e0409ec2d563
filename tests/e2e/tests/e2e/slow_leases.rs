//! The recommended slow Leases, with their real durations, get no live node marked.

use std::time::Duration;

use anyhow::ensure;
use jiff::Timestamp;
use k8s_openapi::api::admissionregistration::v1::{
    ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
};
use kube::api::{Api, DeleteParams, PostParams};
use serde_json::{from_value, json};
use swimlet_e2e::{MarkCounter, Mode, SOON, Setup, World};
use swimlet_rig::{AuditEvent, Component, DeadConnections, NodeSpec, Signal, User, eventually};
use tokio::time::sleep;

const LEASE_DURATION: Duration = Duration::from_secs(200);
const GRACE_PERIOD: Duration = Duration::from_mins(3);
/// A kubelet waits a quarter of the duration after each attempt, and up to 4% more.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(50);
const REJECTION: Duration = Duration::from_secs(70);
/// How long before a renewal is due the rejection starts, so that it also covers the next one.
const REJECTION_LEAD: Duration = Duration::from_secs(6);

pub(crate) async fn cluster() -> World {
    let mut setup = Setup::new(4, 3).leases(LEASE_DURATION, GRACE_PERIOD);
    setup.options.dead_connections = DeadConnections::LeftOpen;
    for node in &mut setup.nodes {
        // A status report is a heartbeat too, and could hide a gap between renewals.
        node.status_report_frequency = Duration::from_hours(1);
    }
    World::start(setup, Mode::Enforce).await
}

/// etcd elects a leader while one node's renewal is due, and that node's next two renewals are
/// rejected. During the rejection, another kubelet restarts and a node joins.
pub(crate) async fn disruptions(world: World) -> World {
    let [restarted, target, control] = [1, 2, 3].map(|index| &world.nodes[index]);
    let (target, control) = (target.name(), control.name());
    let swimlets_marks = MarkCounter::start(&world);
    // All of this node's renewals fail. Its mark shows that Kubernetes acts, and that the test sees it.
    reject_renewals(
        &world,
        "one",
        &format!("object.metadata.name != '{control}'"),
    )
    .await;

    let renewed = renewal_after(&world, target, Timestamp::now() - RENEWAL_INTERVAL / 2).await;
    sleep_until(renewed + RENEWAL_INTERVAL - Duration::from_secs(2)).await;
    force_etcd_election(&world).await;
    let renewed = renewal_after(&world, target, renewed).await;

    let begins = renewed + RENEWAL_INTERVAL - REJECTION_LEAD;
    sleep_until(begins).await;
    reject_renewals(&world, "all", "false").await;
    restarted.restart_kubelet().unwrap();
    let new = NodeSpec::new("new").lease_duration(LEASE_DURATION);
    let (joined, ()) = tokio::join!(world.control_plane.add_node(&new), async {
        sleep_until(begins + REJECTION).await;
        let bindings = Api::<ValidatingAdmissionPolicyBinding>::all(world.client.clone());
        let params = DeleteParams::default();
        bindings.delete("all", &params).await.unwrap();
    });
    joined.unwrap();

    let recovered = renewal_after(&world, target, renewed).await;
    assert_two_renewals_missed(&world, target, renewed, recovered);
    for node in world.control_plane.nodes() {
        if node.name() != control {
            renewal_after(&world, node.name(), begins + REJECTION).await;
        }
    }
    let marks = eventually(GRACE_PERIOD + SOON, "the control's mark", async || {
        let marks = all_marks(&world);
        Ok(marks
            .iter()
            .any(|mark| mark.name == control)
            .then_some(marks))
    });
    for mark in marks.await.unwrap() {
        let is_by_kubernetes = mark.user.ends_with(":node-controller");
        assert!(mark.name == control && is_by_kubernetes, "{mark:?}");
    }
    swimlets_marks.assert_at_most(&world, &[(control, 0)]);
    world
}

/// Every write that left a Node `Ready=Unknown`, by swimlet or by Kubernetes.
pub(crate) fn all_marks(world: &World) -> Vec<AuditEvent> {
    let marks = world.control_plane.audit_where(|event| {
        let Some(node) = event.response.as_ref() else {
            return false;
        };
        let conditions = node["status"]["conditions"].as_array();
        let mut conditions = conditions.into_iter().flatten();
        event.resource == "nodes"
            && conditions.any(|ready| ready["type"] == "Ready" && ready["status"] == "Unknown")
    });
    marks.unwrap()
}

fn assert_two_renewals_missed(world: &World, node: &str, from: Timestamp, to: Timestamp) {
    let mut heartbeats = heartbeats(world, node);
    heartbeats.retain(|event| from < event.reached_stage && event.reached_stage < to);
    assert!(
        heartbeats.iter().all(|event| event.code >= 400),
        "a heartbeat passed: {heartbeats:?}"
    );
    // The kubelet repeats a rejected update at once, several times.
    let renewals = heartbeats.chunk_by(|one, next| next.received < one.received + REJECTION_LEAD);
    assert_eq!(renewals.count(), 2, "{heartbeats:?}");
    let gap = to.duration_since(from).unsigned_abs();
    assert!(gap >= 3 * RENEWAL_INTERVAL, "{gap:?}");
    eprintln!("slow Leases: two renewals of {node} were rejected, a gap of {gap:.0?}");
}

/// Stops etcd's leader for several election timeouts.
async fn force_etcd_election(world: &World) {
    let cluster = &world.control_plane;
    let old = cluster.etcd_leader().await.unwrap().name();
    let node = world.nodes.iter().find(|node| node.name() == old).unwrap();
    let etcd = Component::Etcd.command().unwrap();
    let etcd = [etcd.get_program().to_str().unwrap()];
    node.signal(&etcd, Signal::STOP).unwrap();
    sleep(Duration::from_secs(6)).await;
    node.signal(&etcd, Signal::CONT).unwrap();
    let elected = eventually(SOON, "another leader of etcd", async || {
        ensure!(cluster.etcd_leader().await?.name() != old, "{old} leads");
        Ok(Some(()))
    });
    elected.await.unwrap();
}

/// Creates the admission policy `name`, which admits an update of a node Lease only if `unless` is true.
async fn reject_renewals(world: &World, name: &str, unless: &str) {
    let policy = json!({
        "metadata": { "name": name },
        "spec": {
            "matchConstraints": {
                "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": "kube-node-lease" } },
                "resourceRules": [{
                    "apiGroups": ["coordination.k8s.io"], "apiVersions": ["v1"],
                    "resources": ["leases"], "operations": ["UPDATE"],
                }],
            },
            "validations": [{ "expression": unless }],
        },
    });
    let binding = json!({
        "metadata": { "name": name },
        "spec": { "policyName": name, "validationActions": ["Deny"] },
    });
    let (policy, binding) = (from_value(policy).unwrap(), from_value(binding).unwrap());
    let params = PostParams::default();
    let policies = Api::<ValidatingAdmissionPolicy>::all(world.client.clone());
    policies.create(&params, &policy).await.unwrap();
    let bindings = Api::<ValidatingAdmissionPolicyBinding>::all(world.client.clone());
    bindings.create(&params, &binding).await.unwrap();
}

/// Waits for the node's first successful write of its Lease after `time`.
async fn renewal_after(world: &World, node: &str, time: Timestamp) -> Timestamp {
    let renewal = eventually(GRACE_PERIOD, &format!("a renewal by {node}"), async || {
        let is_renewal = |event: &AuditEvent| event.resource == "leases" && event.code < 300;
        let renewals = heartbeats(world, node).into_iter().filter(is_renewal);
        let mut times = renewals.map(|event| event.reached_stage);
        Ok(times.find(|renewed| *renewed > time))
    })
    .await;
    renewal.unwrap()
}

/// The kubelet's writes of its Lease and its Node's status, including rejected ones.
fn heartbeats(world: &World, node: &str) -> Vec<AuditEvent> {
    let kubelet = User::node(node).username();
    let heartbeats = world.control_plane.audit_where(|event| {
        event.user == kubelet
            && ["leases", "nodes"].contains(&event.resource.as_str())
            && swimlet_e2e::is_write(event)
    });
    heartbeats.unwrap()
}

async fn sleep_until(time: Timestamp) {
    let left = time.duration_since(Timestamp::now());
    sleep(left.try_into().unwrap_or_default()).await;
}
