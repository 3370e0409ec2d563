//! `swimlet demo --scenario`: each incident ends as it must, and is told from what an operator sees.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "helpers of tests are tests; clippy tells them apart by the attribute alone"
)]

use std::process::{Command, Stdio};

use serde_json::Value;

/// All that was told, one object a line.
struct Told(Vec<Value>);

/// Plays a scenario to its end, which must be a good one.
fn play(scenario: &str) -> Told {
    let output = Command::new(env!("CARGO_BIN_EXE_swimlet"))
        .args(["demo", "--json", "--scenario", scenario])
        .env_clear()
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let out = String::from_utf8(output.stdout).unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{error}\n{out}");
    let lines = out.lines().map(|line| serde_json::from_str(line).unwrap());
    let told = Told(lines.collect());
    assert_eq!(told.summary()["scenario"], scenario);
    told
}

impl Told {
    fn summary(&self) -> &Value {
        let last = self.0.last().unwrap();
        assert_eq!(last["event"], "summary");
        last
    }

    /// The names of the nodes that were written.
    fn written(&self) -> Vec<&str> {
        let written = self.summary()["written"].as_array().unwrap().iter();
        written.map(|it| it["node"].as_str().unwrap()).collect()
    }

    /// Whether something was told of which this is a part.
    fn says(&self, event: &str, part: &str) -> bool {
        let mut told = self.0.iter().filter(|line| line["event"] == event);
        told.any(|line| line.to_string().contains(part))
    }

    /// Whether the leader's metrics had this line.
    fn shows(&self, metric: &str) -> bool {
        let metrics = self.summary()["metrics"].as_array().unwrap();
        metrics.iter().any(|line| line == metric)
    }
}

/// Scenario 19: a third of the nodes is written, and no other.
#[test]
fn a_lost_zone_is_written_whole() {
    let told = play("zone-loss");
    assert_eq!(told.written().len(), 4);
    assert_eq!(told.summary()["false_writes"], 0);
    assert!(told.says("event", "BrakeOn"));
    assert!(told.shows("swimlet_nodes{verdict=\"Unreachable\"} 4"));
    assert!(told.shows("swimlet_condition_writes_total{outcome=\"written\"} 4"));
}

/// Scenarios 18 and 37: the leader on the small side steps down, and no node is marked.
#[test]
fn the_small_side_of_a_partition_makes_way() {
    let told = play("partition");
    let leaders = told.0.iter().filter(|line| line["event"] == "leader");
    assert!(leaders.count() >= 2, "nobody else came to lead");
    assert!(told.says("stepped_down", "aggregator-"));
    assert!(told.says("event", "CutOffFromPeers"));
    assert_eq!(told.written(), [""; 0]);
}

/// Scenario 20: agents are missing, and their nodes live.
#[test]
fn a_bad_firewall_rule_has_no_node_written() {
    let told = play("bad-firewall");
    assert_eq!(told.written(), [""; 0]);
    assert!(told.says("event", "BrakeOn"));
    assert!(told.says("verdict", "PortAnswers"));
    assert!(told.shows("swimlet_nodes{verdict=\"AgentMissing\"} 7"));
    assert!(told.shows("swimlet_brake_engaged{brake=\"minority\"} 1"));
}

/// Scenario 2: flap damping hides brief outages after the second, but not a permanent failure.
#[test]
fn a_flapping_node_is_marked_twice_and_when_it_dies() {
    let told = play("flapping");
    assert_eq!(told.written(), ["node-12"]);
    assert_eq!(told.summary()["written"][0]["times"], 3);
    assert!(told.says("verdict", "NoPacketAndNoEcho"));
    assert_eq!(told.summary()["false_writes"], 0);
    assert!(told.says("explain", "node-12"));
}

/// The production fencer releases the pod of a running machine only after it has cut the power, and
/// removes its taint after the reboot.
#[test]
fn a_pod_fails_over_only_after_its_machine_is_off() {
    let told = play("failover");
    assert_eq!(told.written(), ["node-12"]);
    let fences = told.0.iter().filter(|line| line["event"] == "fence");
    let mut phases: Vec<_> = fences.map(|it| it["phase"].as_str().unwrap()).collect();
    phases.dedup();
    assert_eq!(
        phases.join(" "),
        "Pending Admitted PoweringOff Releasing Released Returning Completed"
    );
    let at = |event| told.0.iter().position(|it| it["event"] == event).unwrap();
    for order in [
        ["unknown", "powering_off", "powered_off", "tainted"],
        [
            "powered_off",
            "pod_deleted",
            "replaced",
            "replacement_ready",
        ],
        ["replaced", "powered_on", "returned", "untainted"],
    ] {
        assert!(order.map(at).is_sorted(), "{order:?}");
    }
    let [old, deleted, new] =
        ["workload", "pod_deleted", "replacement_ready"].map(|it| &told.0[at(it)]);
    assert_eq!(deleted["uid"], old["uid"]);
    assert_ne!(new["uid"], old["uid"]);
    assert_ne!(new["node"], old["node"]);
    assert_eq!(told.summary()["times"][4]["step"], "replacement_ready");
    assert!(told.says("fencer", "Simulated"));
}
