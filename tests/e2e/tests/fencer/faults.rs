//! Running machines whose BMCs fail: nothing is released, and the fence says why.

use std::time::Duration;

use serde_json::{Value, json};
use swimlet_e2e::SOON;
use swimlet_e2e::fencing::{PASSWORD, is_tainted, wait_fence};
use swimlet_fixtures::control_plane::metric;
use swimlet_policy::Phase::{self, Pending, PoweringOff, Released};
use swimlet_rig::{consistently, eventually};

use crate::lab::{Lab, WRONG_PASSWORD};
use crate::machine::Script;

/// The machine, its fault in `redfish.py`, and the phase and the words of its stalled fence.
const FAULTS: [(&str, &str, Phase, &str); 13] = [
    ("silent", "silent", Pending, "bmc: no answer in 10 s"),
    ("slow", "slow", Pending, "bmc: no answer in 10 s"),
    ("read-400", "GET 400", Pending, "HTTP 400"),
    ("read-409", "GET 409", Pending, "HTTP 409"),
    ("read-503", "GET 503", Pending, "HTTP 503"),
    ("reset-400", "POST 400", PoweringOff, "HTTP 400"),
    ("reset-409", "POST 409", PoweringOff, "HTTP 409"),
    ("reset-500", "POST 500", PoweringOff, "HTTP 500"),
    ("powering-off", "PoweringOff", PoweringOff, "in time"),
    ("password", "", Pending, "rejected the credentials"),
    (
        "ipmi-password",
        "",
        Pending,
        "RMCP+ session; Failed: Unable to obtain correct plug status or plug is not available; logins pause",
    ),
    ("ipmi-silent", "", Pending, "(ipmi: "),
    ("other-machine", "", Pending, "the BMC's system is"),
];
/// A machine whose BMC works, so it is off soon. It follows `other-machine`, which gets its BMC.
const CONTROL: &str = "control";
const STALLED: &str = "swimlet_fences_stalled";

/// IPMI for the machines that are named so, and Redfish for the others.
fn methods(lab: &Lab, misconfigured: bool) -> Value {
    let (mut redfish, mut ipmi) = (lab.bmcs.redfish_method(0), lab.bmcs.ipmi_method());
    let shifted = lab.bmcs.redfish_method(1);
    let is_ipmi = |target: &Value| target["node"].as_str().unwrap().starts_with("ipmi");
    let bmcs = redfish["redfish"]["targets"].as_array_mut().unwrap();
    let agents = ipmi["fenceAgent"]["targets"].as_array_mut().unwrap();
    for (index, (name, ..)) in FAULTS.into_iter().enumerate().filter(|_| misconfigured) {
        match name {
            "password" => bmcs[index]["secretName"] = json!("swimlet-fencing-wrong"),
            "ipmi-password" => agents[index]["secretName"] = json!("ipmi-wrong"),
            "other-machine" => bmcs[index] = shifted["redfish"]["targets"][index].clone(),
            _ => {}
        }
    }
    bmcs.retain(|target| !is_ipmi(target));
    agents.retain(is_ipmi);
    json!([redfish, ipmi])
}

async fn nothing_is_released(lab: &Lab) -> anyhow::Result<bool> {
    for (name, ..) in FAULTS {
        let machine = lab.machines[name].lock().await;
        let untouched = machine.has_pod().await && !is_tainted(&machine.node().await.unwrap());
        anyhow::ensure!(untouched && lab.bmcs.is_on(name), "{name} was fenced");
    }
    Ok(true)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_bmc_stalls_its_fence_until_it_is_repaired() {
    let names = FAULTS.iter().map(|fault| fault.0).chain([CONTROL]);
    let lab = Lab::start(names.map(|name| (name.to_owned(), Script::new())).collect()).await;
    let (bmcs, client) = (&lab.bmcs, &lab.client);
    lab.store_wrong_secrets().await;
    for (name, fault, ..) in FAULTS {
        bmcs.set_fault(name, fault);
    }
    bmcs.start_ipmi("ipmi-password");
    let silent_ipmi = bmcs.start_ipmi("ipmi-silent");
    lab.set_policy(methods(&lab, true), "Never").await;
    silent_ipmi.freeze().unwrap();

    lab.run(async {
        wait_fence(client, CONTROL, Released, "").await;
        lab.wait_metric(STALLED, FAULTS.len()).await;
        for (name, _, phase, words) in FAULTS {
            wait_stalled(client, name, phase, words).await;
        }
        // Long enough for another reading of every BMC.
        let check = async || nothing_is_released(&lab).await;
        consistently(Duration::from_secs(15), "every pod to stay", check)
            .await
            .unwrap();
        let objects = "get nodefences,nodelivenesspolicies,events -A -o json";
        let text = lab.cluster.kubectl(objects).await + &lab.fencers.lock().await[0].log();
        assert!(text.contains("FencePending") && text.contains("fence action"));
        assert!(!text.contains(PASSWORD) && !text.contains(WRONG_PASSWORD));

        silent_ipmi.thaw().unwrap();
        for (name, ..) in FAULTS {
            bmcs.set_fault(name, "");
        }
        lab.set_policy(methods(&lab, false), "Never").await;
        for (name, ..) in FAULTS {
            wait_fence(client, name, Released, "").await;
        }
        lab.wait_metric(STALLED, 0).await;
    })
    .await;

    for (schema, level) in [("-election", "leader-election"), ("", "workload-high")] {
        let labels = format!("flow_schema=\"swimlet-fencer{schema}\",priority_level=\"{level}\"");
        let series = format!("apiserver_flowcontrol_dispatched_requests_total{{{labels}}}");
        assert!(metric(client, &series).await > 0.0, "{series}");
    }
}

/// Waits for one status with the phase, the words and the Stalled condition. A slow answer of the
/// leader clears the condition for a while.
async fn wait_stalled(client: &kube::Client, name: &str, phase: Phase, words: &str) {
    let reason = if phase == Pending {
        "NoProof"
    } else {
        "PowerOffTimedOut"
    };
    let what = format!("the fence of {name} to stall with {reason}");
    let stalled = eventually(2 * SOON, &what, async || {
        let status = wait_fence(client, name, phase, words).await;
        let stalled = status
            .conditions
            .iter()
            .find(|condition| condition.type_ == "Stalled");
        let matches = stalled
            .is_some_and(|condition| condition.status == true.into() && condition.reason == reason);
        anyhow::ensure!(matches, "{stalled:?}");
        Ok(Some(()))
    });
    stalled.await.unwrap();
}
