//! Each guard is worth something: without it, the runs that it guards go wrong.
//!
//! A world is built twice from one seed, once as it is shipped and once without the
//! guard. Users cannot do without: the switches are for tests alone.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot go on fails"
)]

use swimlet_sim::Guard;
use swimlet_sim::invariants::Name;
use swimlet_sim::record::{MemberId, What};
use swimlet_sim::scenario::{Outcome, Scenario, parse, run, run_with};

/// Seeds that are tried until one shows the difference; with the guard all must hold.
const SEEDS: [u64; 4] = [1, 2, 3, 4];

fn scenario(name: &str) -> Scenario {
    let path = format!("{}/scenarios/{name}.toml", env!("CARGO_MANIFEST_DIR"));
    text(&std::fs::read_to_string(path).unwrap())
}

/// The guards must hold by themselves, so kubelets do not echo: an echo would save the node anyway.
fn text(text: &str) -> Scenario {
    let mut scenario = parse(text).unwrap();
    scenario.topology.kubelets_echo = false;
    scenario
}

fn runs(scenario: &Scenario) -> Vec<Outcome> {
    let run = |seed| run(scenario, seed).unwrap();
    SEEDS.into_iter().map(run).collect()
}

/// That the scenario holds with the guard and fails without.
fn is_guarded(scenario: &Scenario, guard: Guard) {
    for outcome in runs(scenario) {
        assert!(outcome.holds(), "with {guard:?}: {:?}", outcome.failures);
    }
    let mut without = scenario.clone();
    without.topology.without = vec![guard];
    // One is enough, and the others would only take time.
    let fails = SEEDS
        .into_iter()
        .any(|seed| !run(&without, seed).unwrap().holds());
    assert!(fails, "without {guard:?} nothing failed");
}

/// Two agents claim to reach nobody, while a third refutes too late because its packets
/// are held.
const LIARS: &str = r#"
name = "liars"
shows = "Two agents claim that they reach nobody, and a third has its packets held."
lasts = "2m"

[topology]
nodes = 40

[[fault]]
name = "sick"
at = "10s"
for = "90s"
what.sick = { target = { nodes = [5] }, held = "3s", free = "1s" }

[[fault]]
name = "liars"
at = "10s"
for = "90s"
what.liar = { target = { nodes = [7, 8] } }

[[expect]]
no_false_downs = {}
"#;

/// Local health keeps the sick from accusing the healthy. Behind it stand distinct accusers and
/// indirect probes, which keep the accused alive without it, so accusations are counted.
#[test]
fn a_sick_member_with_local_health_accuses_nobody() {
    let accusations = |without: &[Guard]| {
        let mut scenario = text(SICK);
        scenario.topology.without = without.to_vec();
        let mut count = 0;
        for seed in SEEDS {
            let outcome = run_with(&scenario, seed, |record| {
                count += u32::from(matches!(record.what, What::Accused { by: SICK_AGENT, .. }));
            });
            assert!(outcome.unwrap().holds());
        }
        count
    };
    let (with, without) = (accusations(&[]), accusations(&[Guard::LocalHealth]));
    assert!(with * 4 < without, "{with} with it, {without} without");
}

/// The agent on node 9.
const SICK_AGENT: MemberId = MemberId(9);
const SICK: &str = r#"
name = "sick"
shows = "One member has its packets held for seconds, again and again."
lasts = "90s"

[topology]
nodes = 40

[[fault]]
at = "5s"
for = "80s"
what.sick = { target = { nodes = [9] }, held = "2s", free = "1s" }

[[expect]]
no_false_downs = {}
"#;

#[test]
fn distinct_accusers_keep_few_from_killing() {
    is_guarded(&text(LIARS), Guard::DistinctAccusers);
}

#[test]
fn verification_saves_a_node_whose_mesh_port_is_blocked() {
    is_guarded(&scenario("udp-blocked"), Guard::Verification);
}

#[test]
fn only_a_path_that_worked_can_fail() {
    is_guarded(&text(CLOSED_PORTS), Guard::Baseline);
}

/// Where workers may not knock at each other's kubelets, their silence says nothing.
const CLOSED_PORTS: &str = r#"
name = "closed-ports"
shows = "No worker ever reached another's kubelet port, and a firewall takes one agent's mesh port away."
lasts = "150s"

[topology]
nodes = 18
start = "cold"
lease = "480s"

[[fault]]
at = "0s"
what.cut = { from = "all", to = "all", ports = ["kubelet"] }

[[fault]]
name = "blocked"
at = "80s"
what.cut = { from = "all", to = { nodes = [9] }, ports = ["mesh"], both = true }
"#;

#[test]
fn the_first_brake_stops_whoever_sees_half() {
    is_guarded(&text(MINORITY), Guard::BrakeMinority);
}

/// The leader's side is the small one and has hosts in every zone, and Leases are too slow
/// to speak up.
const MINORITY: &str = r#"
name = "minority"
shows = "The aggregators are on the small side of a partition."
lasts = "90s"

[topology]
nodes = 20
lease = "480s"

[[fault]]
name = "cut"
at = "30s"
for = "40s"
what.partition = { target = { nodes = [0, 1, 2, 3, 4, 5, 6, 7, 8] }, ports = ["mesh", "kubelet"] }
"#;

#[test]
fn the_second_brake_stops_beyond_its_share() {
    let mut scenario = text(SHARE);
    let most = |scenario: &Scenario| {
        let writes = |outcome: &Outcome| outcome.summary.writes.len();
        runs(scenario).iter().map(writes).max()
    };
    assert!(most(&scenario) <= Some(4), "{:?}", most(&scenario));
    scenario.topology.without = vec![Guard::BrakeShare];
    assert!(most(&scenario) > Some(4), "{:?}", most(&scenario));
}

/// Heartbeats are rare, so the brake is not lifted by their silence within the run.
const SHARE: &str = r#"
name = "share"
shows = "Eight of twenty nodes lose power; the share is set to a fifth."
lasts = "60s"
open = true

[topology]
nodes = 20
brake_share = 20
lease = "480s"

[[fault]]
name = "dead"
at = "20s"
what.crash = { target = { nodes = [4, 5, 7, 8, 10, 11, 13, 14] } }
"#;

#[test]
fn the_third_brake_asks_a_zone_that_sees_better() {
    is_guarded(&text(ZONES), Guard::BrakeGraded);
}

/// The zone that still reaches them cannot tell the leader, and Leases are too slow to speak up.
const ZONES: &str = r#"
name = "zones"
shows = "A router fails: four nodes are reached from one zone alone, which the leader's own does not reach."
lasts = "40s"

[topology]
nodes = 30
aggregators = 1
lease = "480s"

[[fault]]
at = "10s"
what.cut = { from = { zone = 0 }, to = { zone = 2 }, ports = ["mesh", "kubelet"], both = true }

[[fault]]
at = "10s"
what.cut = { from = { nodes = [4, 7, 10, 13] }, to = { zone = 0 }, ports = ["mesh", "kubelet"], both = true }

[[fault]]
at = "10s"
what.cut = { from = { nodes = [4, 7, 10, 13] }, to = { zone = 1 }, ports = ["mesh", "kubelet"], both = true }
"#;

/// Without a guard the invariants see it too: they are what exploration judges by.
#[test]
fn invariants_see_what_a_missing_guard_lets_through() {
    let mut scenario = scenario("udp-blocked");
    scenario.open = true;
    scenario.expects.clear();
    scenario.topology.without = vec![Guard::Verification];
    let innocent = |outcome: &Outcome| {
        let mut failures = outcome.failures.iter();
        failures.any(|failure| failure.invariant == Some(Name::Innocent))
    };
    assert!(runs(&scenario).iter().any(innocent));
}
