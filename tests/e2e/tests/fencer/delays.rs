//! Several nodes fail together during a node mark delay.

use std::time::Duration;

use kube::Api;
use kube::api::ListParams;
use serde_json::json;
use swimlet_e2e::SOON;
use swimlet_e2e::fencing::wait_fence;
use swimlet_policy::{NodeFence, Phase};
use swimlet_rig::{consistently, eventually};

use crate::lab::Lab;
use crate::machine::Script;
use crate::repairs::set_fencing;
use crate::routine::report_ready;

const OFF: [&str; 3] = ["off-1", "off-2", "off-3"];
/// A machine that is only cut off, and one that is off but on hold.
const WAITING: [&str; 2] = ["on", "held"];

/// Waits until the fencer has ended the delays of exactly `count` machines, and returns those.
async fn wait_reported(lab: &Lab, count: usize) -> Vec<&'static str> {
    let are_reported = async || {
        let is_reported = |name: &&str| !lab.delayed.borrow().iter().any(|node| node == name);
        let names = Vec::from_iter(WAITING.into_iter().chain(OFF).filter(is_reported));
        Ok((names.len() >= count).then_some(names))
    };
    let names = eventually(SOON, "the fencer's reports", are_reported).await;
    let names = names.unwrap();
    let only_off = names.iter().all(|name| OFF.contains(name));
    assert!(only_off && names.len() == count, "{names:?}");
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn proof_ends_only_as_many_delays_as_the_budget_allows_also_after_a_takeover() {
    let names = Vec::from_iter(OFF.into_iter().chain(WAITING).map(str::to_owned));
    let scripts = names.iter().map(|name| (name.clone(), Script::new()));
    let lab = Lab::start(scripts.collect()).await;
    for name in &names {
        report_ready(&lab, name, "True", "").await;
    }
    for name in OFF.into_iter().chain(["held"]) {
        lab.bmcs.request_power_off(name);
    }
    lab.cluster
        .kubectl("annotate node held swimlet.dev/hold=true")
        .await;
    lab.set_policy(json!([lab.bmcs.redfish_method(0)]), "Never")
        .await;
    set_fencing(&lab, json!({"maxFenced": 2})).await.unwrap();
    lab.delayed.send_replace(names);
    lab.run(async {
        let reported = wait_reported(&lab, 2).await;
        let fences = Api::<NodeFence>::all(lab.client.clone());
        let fences = fences.list(&ListParams::default()).await.unwrap();
        assert_eq!(fences.items.len(), 0, "a fence opened before the mark");
        for name in &reported {
            report_ready(&lab, name, "Unknown", "").await;
        }
        for name in reported {
            wait_fence(&lab.client, name, Phase::Released, "").await;
        }

        lab.restart_fencer().await;
        let others_wait = async || Ok(lab.delayed.borrow().len() == WAITING.len() + 1);
        consistently(Duration::from_secs(5), "the other delays", others_wait)
            .await
            .unwrap();
        set_fencing(&lab, json!({"maxFenced": 5})).await.unwrap();
        wait_reported(&lab, OFF.len()).await;
        assert!(lab.bmcs.is_on("on"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over a minute; .ci/full runs it"]
async fn neither_a_cordon_during_the_delay_nor_a_drain_condition_keeps_pods_down() {
    let names = ["early", "late", "drained-on", "drained-off"].map(str::to_owned);
    let lab = Lab::start(names.clone().map(|name| (name, Script::new())).into()).await;
    for name in &names {
        report_ready(&lab, name, "True", "").await;
    }
    for (name, kind) in [
        ("drained-on", "Drained"),
        ("drained-off", "DrainInProgress"),
    ] {
        let patch = json!({"status": {"conditions": [{"type": kind, "status": "True"}]}});
        lab.cluster
            .kubectl(&format!(
                "patch node {name} --subresource=status -p {patch}"
            ))
            .await;
    }
    lab.cluster.kubectl("cordon early").await;
    lab.bmcs.request_power_off("drained-off");
    lab.set_policy(json!([lab.bmcs.redfish_method(0)]), "Always")
        .await;
    lab.delayed.send_replace(names.to_vec());
    lab.run(async {
        // The fencer reads the Node after each query.
        let has_read = async || Ok((lab.machines["late"].lock().await.queries > 2).then_some(()));
        eventually(SOON, "the fencer to read the Node", has_read)
            .await
            .unwrap();
        lab.cluster.kubectl("cordon late").await;
        for name in &names {
            report_ready(&lab, name, "Unknown", "").await;
        }
        for (name, phase, reason) in [
            ("late", Phase::Completed, "Returned"),
            ("early", Phase::Pending, "PlannedPowerOffDelay"),
            ("drained-on", Phase::Pending, "Maintenance"),
            ("drained-off", Phase::Released, "Maintenance"),
        ] {
            wait_fence(&lab.client, name, phase, reason).await;
        }
        assert!(lab.bmcs.is_on("drained-on") && !lab.bmcs.is_on("drained-off"));
    })
    .await;
}
