//! Reboots, drains and removals, observe mode, and circuit breakers that concern other nodes.

use serde_json::json;
use swimlet_e2e::fencing::wait_fence;
use swimlet_policy::Phase::{Aborted, Completed, Pending, Released};

use crate::lab::Lab;
use crate::machine::Script;
use crate::repairs::set_fencing;

/// The machines that run, and have pods or volumes.
const WAITING: [&str; 5] = ["announced", BRIEF, "agent-left", "attached", "upgrading"];
/// A machine whose announcement is overwritten while the fencer is busy with it.
const BRIEF: &str = "brief";
const EMPTY: [&str; 2] = ["drained", "deleted"];
/// The machines that are off. The last one crashed.
const OFF: [&str; 3] = ["scaled-down", "cordoned", "no-agent"];
/// A machine that hangs, and is cordoned only after its fence has opened.
const HUNG: &str = "hung";
const PLANNED: &str = "PlannedPowerOffDelay";
const STALLED: &str = "swimlet_fences_stalled";

pub(crate) async fn report_ready(lab: &Lab, name: &str, status: &str, message: &str) {
    let ready = json!({"type": "Ready", "status": status, "message": message});
    let patch = json!({"status": {"conditions": [ready]}}).to_string();
    let command = ["patch", "node", name, "--subresource=status", "-p", &patch];
    lab.cluster.kubectl(&command).await;
}

async fn announce_shutdowns(lab: &Lab) {
    const MESSAGE: &str = "node is shutting down";
    wait_fence(&lab.client, BRIEF, Pending, "Held").await;
    // The fake aggregator does not answer while the machine is locked, so the fencer waits.
    let busy = lab.machines[BRIEF].lock().await;
    lab.cluster
        .kubectl("label node brief example.test/reconcile=now")
        .await;
    report_ready(lab, BRIEF, "False", MESSAGE).await;
    report_ready(lab, BRIEF, "Unknown", "").await;
    drop(busy);

    wait_fence(&lab.client, "announced", Pending, "Held").await;
    report_ready(lab, "announced", "False", MESSAGE).await;
    wait_fence(&lab.client, "announced", Aborted, "NodeAlive").await;
    report_ready(lab, "announced", "Unknown", "").await;
}

async fn drain_and_remove_nodes(lab: &Lab) {
    let owner =
        json!({"apiVersion": "example.test/v1", "kind": "DaemonSet", "name": "d", "uid": "u"});
    let daemon = json!({"metadata": {"ownerReferences": [owner]}});
    let volume = json!({"status": {"volumesAttached": [{"name": "v", "devicePath": ""}]}});
    for command in [
        // The pod of `upgrading` survives the drain, as a Job that reboots its node does.
        "cordon drained attached cordoned upgrading",
        &format!("patch pod drained -p {daemon}"),
        &format!("patch node attached --subresource=status -p {volume}"),
        r#"patch node deleted -p {"metadata":{"finalizers":["example.test/termination"]}}"#,
        "delete node deleted --wait=false",
        "taint node scaled-down ToBeDeletedByClusterAutoscaler:NoSchedule",
        // The holds keep them on until the kubelet's report and the cordon.
        "annotate node announced brief hung swimlet.dev/hold=true",
    ] {
        lab.cluster.kubectl(command).await;
    }
    for name in ["deleted", "attached"] {
        lab.machines[name].lock().await.evict_pod().await;
    }
    lab.machines["agent-left"].lock().await.agent_left_ms = Some(20_000);
    lab.machines["no-agent"].lock().await.agent_left_ms = Some(3_600_000);
    lab.bmcs.set_fault("deleted", "GET 503");
    OFF.iter().for_each(|name| lab.bmcs.request_power_off(name));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over a minute; .ci/full runs it"]
async fn a_node_in_a_planned_shutdown_is_neither_powered_off_early_nor_powered_on() {
    let names = WAITING.into_iter().chain(EMPTY).chain(OFF).chain([HUNG]);
    let lab = Lab::start(names.map(|name| (name.to_owned(), Script::new())).collect()).await;
    let client = &lab.client;
    drain_and_remove_nodes(&lab).await;
    lab.set_policy(json!([lab.bmcs.redfish_method(0)]), "Always")
        .await;
    lab.run(async {
        announce_shutdowns(&lab).await;
        wait_fence(client, HUNG, Pending, "Held").await;
        lab.cluster.kubectl("cordon hung").await;
        lab.cluster
            .kubectl("annotate node announced brief hung swimlet.dev/hold-")
            .await;
        for name in WAITING {
            assert!(wait_fence(client, name, Pending, PLANNED).await.planned);
        }
        for left in &OFF[..2] {
            wait_fence(client, left, Released, "LeftOff").await;
        }
        for crashed in [OFF[2], HUNG] {
            wait_fence(client, crashed, Completed, "Returned").await;
        }

        // The next fencer has only the stored fences to go by.
        lab.machines["agent-left"].lock().await.agent_left_ms = None;
        lab.restart_fencer().await;
        lab.wait_metric(r#"swimlet_fences{phase="Pending"}"#, WAITING.len())
            .await;
        lab.bmcs.request_power_off("announced");
        let status = wait_fence(client, "announced", Released, "LeftOff").await;
        assert_eq!(status.power_off_time, None);
        wait_fence(client, "agent-left", Pending, PLANNED).await;
        assert!(lab.bmcs.is_on("upgrading"));

        let expired = json!({"plannedPowerOffDelaySeconds": 1});
        set_fencing(&lab, expired).await.unwrap();
        for name in WAITING {
            wait_fence(client, name, Released, "LeftOff").await;
            assert!(!lab.bmcs.is_on(name), "{name}");
        }
        for name in EMPTY {
            wait_fence(client, name, Pending, "NothingToRelease").await;
            assert!(lab.bmcs.is_on(name), "{name}");
        }
        lab.wait_metric(STALLED, 0).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_its_own_breakers_block_a_fence_and_only_enforced_unplanned_fences_page() {
    let lab = Lab::start(
        ["a", "b"]
            .map(|name| (name.to_owned(), Script::new()))
            .into(),
    )
    .await;
    lab.set_policy(json!([]), "Never").await;
    let limit = r#"patch nodelivenesspolicy workers --type=merge -p {"spec":{"maxMarked":1}}"#;
    lab.cluster.kubectl(limit).await;
    let outside = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "elsewhere"}});
    lab.cluster.apply(&outside).await.unwrap();
    lab.machines["b"].lock().await.is_planned = true;
    lab.run(async {
        for (breaker, suppressed, reason) in [
            ("minority", "", "CircuitBreaker"),
            ("covered-by-none", "", "NoProof"),
            ("share", "b", "CircuitBreaker"),
            ("share", "elsewhere", "NoProof"),
        ] {
            let nodes = [json!({"name": suppressed, "rule": "PoolLimit"})];
            (lab.verdicts).send_replace(json!({"brakes": [breaker], "nodes": nodes}));
            wait_fence(&lab.client, "a", Pending, reason).await;
        }
        lab.wait_metric(STALLED, 2).await;
        for (node, planned) in [("a", false), ("b", true)] {
            let labels = format!(r#"affected_node="{node}",finding="stalled",planned="{planned}""#);
            lab.wait_metric(&format!("swimlet_fence_findings{{{labels}}}"), 1)
                .await;
        }
        set_fencing(&lab, json!({"mode": "Observe"})).await.unwrap();
        lab.wait_metric(STALLED, 0).await;
        wait_fence(&lab.client, "a", Pending, "NoProof").await;
    })
    .await;
}
