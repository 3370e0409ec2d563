//! `swimlet demo --scenario`: checks the outcome and the output of each incident.

use std::process::{Command, Stdio};
use std::sync::Mutex;

use serde_json::Value;

/// The demo's output, one object per line.
struct Output(Vec<Value>);

/// On macOS, all demos use the same addresses, so only one may run.
pub(crate) fn take_turn() -> impl Sized {
    static TURN: Mutex<()> = Mutex::new(());
    cfg!(target_os = "macos").then(|| TURN.lock())
}

/// Plays a scenario to its end, which must be a good one.
fn play(scenario: &str) -> Output {
    let _turn = take_turn();
    let output = Command::new(env!("CARGO_BIN_EXE_swimlet"))
        .args(["demo", "--json", "--scenario", scenario])
        .env_clear()
        // The demo must not need the system's CA certificates.
        .env("SSL_CERT_FILE", "/dev/null")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let out = String::from_utf8(output.stdout).unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{error}\n{out}");
    let lines = out.lines().map(|line| serde_json::from_str(line).unwrap());
    let output = Output(lines.collect());
    assert_eq!(output.summary()["scenario"], scenario);
    output
}

impl Output {
    fn summary(&self) -> &Value {
        let last = self.0.last().unwrap();
        assert_eq!(last["event"], "summary");
        last
    }

    /// The names of the Nodes that were marked.
    fn written(&self) -> Vec<&str> {
        self.nodes_in("written")
    }

    /// The names of the nodes whose replicas were marked.
    fn replicas_marked(&self) -> Vec<&str> {
        self.nodes_in("replicas_marked")
    }

    fn nodes_in(&self, list: &str) -> Vec<&str> {
        let marks = self.summary()[list].as_array().unwrap().iter();
        marks.map(|it| it["node"].as_str().unwrap()).collect()
    }

    /// Asserts that each marked Node waited for the default delay, and that its replica did not.
    fn assert_both_steps(&self) {
        assert_eq!(self.replicas_marked(), self.written());
        let summary = self.summary();
        for index in 0..self.written().len() {
            let after = |list: &str| summary[list][index]["after_ms"].as_u64().unwrap();
            // The delay counts from up to a probe period before the failure.
            assert!(after("written") >= 39_000, "{summary}");
            assert!(after("replicas_marked") < after("written"), "{summary}");
        }
    }

    /// Whether an event of this kind contains `part`.
    fn says(&self, event: &str, part: &str) -> bool {
        let mut output = self.0.iter().filter(|line| line["event"] == event);
        output.any(|line| line.to_string().contains(part))
    }

    /// Whether the leader's metrics had this line.
    fn shows(&self, metric: &str) -> bool {
        let metrics = self.summary()["metrics"].as_array().unwrap();
        metrics.iter().any(|line| line == metric)
    }
}

/// Scenario 19: a third of the nodes is marked, and no other.
#[test]
fn a_lost_zone_is_marked() {
    let output = play("zone-loss");
    assert_eq!(output.written().len(), 4);
    output.assert_both_steps();
    assert_eq!(output.summary()["false_writes"], 0);
    assert!(output.says("event", "BrakeOn"));
    assert!(output.shows("swimlet_nodes{verdict=\"Unreachable\"} 4"));
    assert!(output.shows("swimlet_condition_writes_total{outcome=\"written\"} 4"));
}

/// Scenarios 18 and 37: the leader on the small side steps down, and nothing is marked.
#[test]
fn the_small_side_of_a_partition_steps_down() {
    let output = play("partition");
    let leaders = output.0.iter().filter(|line| line["event"] == "leader");
    assert!(
        leaders.count() >= 2,
        "no other aggregator became the leader"
    );
    assert!(output.says("stepped_down", "aggregator-"));
    assert!(output.says("event", "CutOffFromPeers"));
    assert_eq!(output.replicas_marked(), [""; 0]);
    assert_eq!(output.written(), [""; 0]);
}

/// Scenario 20: agents are missing, and their nodes live.
#[test]
fn a_bad_firewall_rule_marks_no_node() {
    let output = play("bad-firewall");
    assert_eq!(output.replicas_marked(), [""; 0]);
    assert_eq!(output.written(), [""; 0]);
    assert!(output.says("event", "BrakeOn"));
    assert!(output.says("verdict", "PortAnswers"));
    assert!(output.shows("swimlet_nodes{verdict=\"AgentMissing\"} 7"));
    assert!(output.shows("swimlet_brake_engaged{brake=\"minority\"} 1"));
}

/// Scenario 2: flap damping hides brief outages after the fourth, but not a permanent failure. No brief
/// outage changes the Node.
#[test]
fn the_replica_of_a_flapping_node_is_marked_four_times_and_when_it_dies() {
    let output = play("flapping");
    assert_eq!(output.replicas_marked(), ["node-12"]);
    assert_eq!(output.summary()["replicas_marked"][0]["times"], 5);
    assert_eq!(output.written(), [""; 0]);
    assert!(output.shows("swimlet_mark_delayed_nodes 1"));
    assert!(output.says("verdict", "NoPacketAndNoEcho"));
    assert_eq!(output.summary()["false_writes"], 0);
    assert!(output.says("explain", "node-12"));
}

/// The production fencer releases the pod of a running machine only after it has cut the power, and
/// removes its taint after the reboot.
#[test]
fn a_pod_fails_over_only_after_its_machine_is_off() {
    let output = play("failover");
    assert_eq!(output.written(), ["node-12"]);
    output.assert_both_steps();
    let fences = output.0.iter().filter(|line| line["event"] == "fence");
    let mut phases: Vec<_> = fences.map(|it| it["phase"].as_str().unwrap()).collect();
    phases.dedup();
    assert_eq!(
        phases.join(" "),
        "Pending Admitted PoweringOff Releasing Released Returning Completed"
    );
    let at = |event| output.0.iter().position(|it| it["event"] == event).unwrap();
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
        ["workload", "pod_deleted", "replacement_ready"].map(|it| &output.0[at(it)]);
    assert_eq!(deleted["uid"], old["uid"]);
    assert_ne!(new["uid"], old["uid"]);
    assert_ne!(new["node"], old["node"]);
    assert_eq!(output.summary()["times"][4]["step"], "replacement_ready");
    assert!(output.says("fencer", "Simulated"));
}
