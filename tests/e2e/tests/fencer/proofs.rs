//! Debian's fence agents and the Redfish client, against devices whose `Off` is not always off.
//!
//! Every machine runs its pod until it really loses its power, and fails the test if that pod is
//! released earlier.

use serde_json::{Value, json};
use swimlet_e2e::fencing::{PASSWORD, agent_method, wait_fence};
use swimlet_policy::Phase::{self, Completed, Pending, PoweringOff, Released};

use crate::lab::Lab;
use crate::machine::Script;

/// The machines that the fencer cuts off, releases and powers on again.
const FENCED: [&str; 6] = [
    "two-outlets",
    "two-pdus",
    "running-vm",
    "openbmc",
    "slow-bmc",
    "openbmc-agent",
];
/// The machines that keep their pods, with the phase and the words of their fences.
const STALLED: [(&str, Phase, &str); 5] = [
    (
        "no-outlet",
        Pending,
        "(pdu-a: the device has no such outlet",
    ),
    (
        "suspended",
        Pending,
        "(vm: reports Off, as it would for a suspended",
    ),
    ("locked", Pending, "rejected the credentials; logins pause"),
    ("silent-pdu", PoweringOff, "--help` (pdu-a: device 2: "),
    (
        "two-methods",
        PoweringOff,
        "(pdu-a: reports Off, but another method's outlet",
    ),
];
/// A suspended machine whose method accepts that risk.
const ACCEPTED: &str = "accepted";

fn methods(lab: &Lab) -> Value {
    let bmcs = &lab.bmcs;
    let outlets = |node, pdu, feeds| (node, bmcs.outlets(node, pdu, feeds));
    let mut missing = outlets("no-outlet", 0, &[90]);
    missing.1["snmp_version"] = json!("2c");
    let first_feeds = [
        outlets("two-pdus", 0, &[1]),
        outlets("silent-pdu", 0, &[1]),
        outlets("two-methods", 0, &[1]),
        outlets("two-outlets", 0, &[1, 2]),
        missing,
    ];
    let mut pdu_a = agent_method("pdu-a", "fence_apc_snmp", &first_feeds);
    for (index, node) in ["two-pdus", "silent-pdu"].into_iter().enumerate() {
        pdu_a["fenceAgent"]["targets"][index]["additionalDevices"] =
            json!([{"parameters": bmcs.outlets(node, 1, &[2])}]);
    }
    let pdu_b = agent_method(
        "pdu-b",
        "fence_apc_snmp",
        &[outlets("two-methods", 1, &[2])],
    );

    let vm = |node| (node, bmcs.virtual_machine(node));
    let careful = agent_method(
        "vm",
        "fence_vmware_rest",
        &[vm("running-vm"), vm("suspended")],
    );
    let mut accepting = agent_method("vm-risk", "fence_vmware_rest", &[vm(ACCEPTED)]);
    accepting["acceptRisks"] = json!(["Suspended"]);

    let mut targets = ["locked", "openbmc", "slow-bmc"].map(|node| bmcs.openbmc(node));
    targets[0]["secretName"] = json!("swimlet-fencing-wrong");
    let redfish = json!({"secretName": "swimlet-fencing", "targets": targets});
    let bmc = json!({"name": "bmc", "type": "Redfish", "redfish": redfish});
    let target = ("openbmc-agent", bmcs.openbmc_parameters("openbmc-agent"));
    let agent = agent_method("agent", "fence_redfish", &[target]);
    json!([pdu_a, pdu_b, careful, accepting, bmc, agent])
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_machine_that_must_boot_again_is_released() {
    let names = FENCED
        .into_iter()
        .chain(STALLED.map(|(name, ..)| name))
        .chain([ACCEPTED]);
    let lab = Lab::start_alone(names.map(|name| (name.to_owned(), Script::new())).collect()).await;
    let (bmcs, client) = (&lab.bmcs, &lab.client);
    bmcs.start_devices().await;
    lab.store_wrong_secrets().await;
    for (name, fault) in [
        ("silent-pdu", "silent"),
        ("two-methods", "silent"),
        ("suspended", "suspended"),
        (ACCEPTED, "suspended"),
        ("slow-bmc", "slow"),
    ] {
        bmcs.set_fault(name, fault);
    }
    // Its pod must not count as running, because its release is the accepted risk.
    bmcs.request_power_off(ACCEPTED);
    lab.set_policy(methods(&lab), "Always").await;
    let logged = |name, start| {
        let lines = bmcs.device_log(name).into_iter();
        Vec::from_iter(lines.filter(|line| line.starts_with(start)))
    };

    lab.run(async {
        for name in FENCED {
            wait_fence(client, name, Completed, "Returned").await;
            assert!(!lab.machines[name].lock().await.has_pod().await, "{name}");
        }
        wait_fence(client, ACCEPTED, Released, "CannotPowerOn").await;
        for (name, phase, words) in STALLED {
            wait_fence(client, name, phase, "NoProof").await;
            wait_fence(client, name, phase, words).await;
            assert!(lab.machines[name].lock().await.has_pod().await, "{name}");
        }
        assert_eq!(lab.warnings().await, ["vm Suspended"]);
        assert_eq!(
            logged("locked", "").len(),
            1,
            "a rejected login was repeated"
        );
        bmcs.store_secrets(client, "-wrong", PASSWORD).await;
        wait_fence(client, "locked", PoweringOff, "").await;
    })
    .await;

    let switched = ["outlet 1 off", "outlet 2 off", "outlet 1 on", "outlet 2 on"];
    assert_eq!(logged("two-outlets", "outlet"), switched);
    for name in ["suspended", ACCEPTED] {
        assert_eq!(logged(name, "POST"), [""; 0], "{name} was resumed");
    }
    eprintln!(
        "a whole fence took {} requests",
        logged("openbmc", "").len()
    );
}
