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

use swimlet_sim::invariants::Name;
use swimlet_sim::record::{MemberId, What};
use swimlet_sim::scenario::{Outcome, Scenario, parse, run, run_with};
use swimlet_sim::{Guard, Span};

/// Seeds that are tried until one shows the difference; with the guard all must hold.
const SEEDS: [u64; 4] = [1, 2, 3, 4];

fn file(name: &str) -> Scenario {
    let path = format!("{}/scenarios/{name}.toml", env!("CARGO_MANIFEST_DIR"));
    parse(&std::fs::read_to_string(path).unwrap()).unwrap()
}

fn scenario(name: &str) -> Scenario {
    without_echoes(file(name))
}

fn text(text: &str) -> Scenario {
    without_echoes(parse(text).unwrap())
}

/// The mesh's guards must hold by themselves: an echo would save the node anyway.
fn without_echoes(mut scenario: Scenario) -> Scenario {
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

/// Each rule of the judge, and the scenario that fails without it under the given Lease setting.
const RULES: [(Guard, &str, Option<Span>); 14] = [
    (Guard::Unreachable, "crash-of-20", None),
    (Guard::NoProof, "kubelet-loses-api", None),
    (Guard::NoWitness, "no-witness-left", Some(Span::ZERO)),
    (Guard::SilentHost, "shutdown-behind-a-webhook", None),
    (Guard::DeadPort, "hung-host-behind-a-webhook", None),
    (Guard::HeartbeatsExpired, "agentless-dies-relaxed", None),
    (Guard::OnePath, "only-path-fails", None),
    (
        Guard::OthersLive,
        "control-plane-node-fails-in-a-partition",
        None,
    ),
    (Guard::CameBack, "away-twice-fast", None),
    (Guard::ManyAtOnce, "zone-of-old-kubelets-loses-peers", None),
    (Guard::Operator, "on-hold", None),
    (Guard::SharedCause, "api-path-lost-by-many", None),
    (
        Guard::BrakeMinority,
        "deaf-watch-beyond-a-partition",
        Some(Span::ZERO),
    ),
    (Guard::BrakeGraded, "router-fails-with-deaf-watches", None),
];

/// The test `scenarios` shows that each of these holds with all rules on.
#[test]
fn each_rule_has_a_scenario_that_fails_without_it() {
    let page = format!(
        "{}/../../docs/concepts/rules.md",
        env!("CARGO_MANIFEST_DIR")
    );
    let page = std::fs::read_to_string(page).unwrap();
    let is_needless = |(rule, name, lease): &(Guard, &str, Option<Span>)| {
        assert!(page.contains(&format!("`{name}`")), "the page lacks {name}");
        let mut scenario = file(name);
        if let Some(lease) = lease {
            scenario = scenario.with_lease(*lease);
        }
        scenario.topology.without = vec![*rule];
        (1..=u64::from(scenario.seeds)).all(|seed| run(&scenario, seed).unwrap().holds())
    };
    let needless: Vec<_> = RULES.into_iter().filter(is_needless).collect();
    assert_eq!(needless, []);
}

#[test]
fn without_the_node_mark_delay_a_brief_outage_marks_the_node() {
    let mut scenario = file("delay-cable-out");
    scenario.topology.node_mark_delay = Span::ZERO;
    assert_eq!(run(&scenario, 1).unwrap().summary.writes.len(), 3);
}

/// Without a guard the invariants see it too: they are what exploration judges by.
#[test]
fn invariants_see_what_a_missing_guard_lets_through() {
    let mut scenario = scenario("udp-blocked");
    scenario.open = true;
    scenario.expects.clear();
    scenario.topology.without = vec![Guard::Verification];
    let is_wrong = |outcome: &Outcome| {
        let mut failures = outcome.failures.iter();
        failures.any(|failure| failure.invariant == Some(Name::NotWrong))
    };
    assert!(runs(&scenario).iter().any(is_wrong));
}
