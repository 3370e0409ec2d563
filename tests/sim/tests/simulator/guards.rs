//! Shows that each safeguard is needed: a scenario passes with it, and fails with the same seeds
//! without it. Only tests can disable safeguards.

use swimlet_sim::{
    Guard, MemberId, Name, Outcome, Scenario, ScenarioFile, Span, What, parse_scenario, run,
    run_file, run_with,
};

/// With the guard, all of these seeds must pass. Without it, at least one must fail.
const SEEDS: [u64; 4] = [1, 2, 3, 4];

fn load(name: &str) -> Scenario {
    load_file(name).scenario
}

pub(crate) fn load_file(name: &str) -> ScenarioFile {
    let path = format!("{}/scenarios/{name}.toml", env!("CARGO_MANIFEST_DIR"));
    ScenarioFile::parse(&std::fs::read_to_string(path).unwrap()).unwrap()
}

fn load_without_echoes(name: &str) -> Scenario {
    // A Lease renewal would prevent the false positive too.
    without_echoes(load(name).with_lease(Span::from_secs(480)))
}

fn parse_without_echoes(text: &str) -> Scenario {
    without_echoes(parse_scenario(text).unwrap())
}

/// Disables echoes, which would prevent the false positive even without the guard under test.
fn without_echoes(mut scenario: Scenario) -> Scenario {
    scenario.topology.kubelets_echo = false;
    scenario
}

/// Runs without requests through Nodes, which would prevent the false positive too.
fn run_all_seeds(scenario: &Scenario) -> Vec<Outcome> {
    let mut file = ScenarioFile::from(scenario.clone());
    deny_node_requests(&mut file);
    let run = |seed| run_file(&file, seed, |_| {}).unwrap().0;
    SEEDS.into_iter().map(run).collect()
}

/// Denies requests through Nodes, which make some guards unnecessary.
fn deny_node_requests(file: &mut ScenarioFile) {
    let denied = load_file("both-routes-denied").settings;
    file.settings.extend(denied);
}

/// Asserts that the scenario passes with the guard and fails without it.
fn assert_needs_guard(scenario: &Scenario, guard: Guard) {
    for outcome in run_all_seeds(scenario) {
        assert!(outcome.holds(), "with {guard:?}: {:?}", outcome.failures);
    }
    let mut without = scenario.clone();
    without.topology.without = vec![guard];
    let holds = run_all_seeds(&without).iter().all(Outcome::holds);
    assert!(!holds, "without {guard:?} nothing failed");
}

/// The stalled agent refutes the false reports too late.
const LIARS: &str = r#"
name = "liars"
shows = "Two agents falsely report every peer as failed, while a third node stalls."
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

/// Counts failure reports instead of Down events, because distinct reporters and indirect probes
/// keep healthy members alive even without local health.
#[test]
fn local_health_cuts_a_stalled_members_failure_reports_by_three_quarters() {
    let accusations = |without: &[Guard]| {
        let mut scenario = parse_without_echoes(STALLED_NODE);
        scenario.topology.without = without.to_vec();
        let mut count = 0;
        for seed in SEEDS {
            let outcome = run_with(&scenario, seed, |record| {
                count += u32::from(matches!(
                    record.what,
                    What::Accused {
                        by: STALLED_AGENT,
                        ..
                    }
                ));
            });
            assert!(outcome.unwrap().holds());
        }
        count
    };
    let (with, without) = (accusations(&[]), accusations(&[Guard::LocalHealth]));
    assert!(
        with * 4 < without,
        "{with} reports with local health, {without} without"
    );
}

/// The agent on node 9.
const STALLED_AGENT: MemberId = MemberId(9);
const STALLED_NODE: &str = r#"
name = "sick"
shows = "One node repeatedly stalls for seconds."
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
fn requiring_distinct_reporters_stops_two_liars_from_causing_a_false_down() {
    assert_needs_guard(&parse_without_echoes(LIARS), Guard::DistinctAccusers);
}

#[test]
fn verification_prevents_marking_a_node_whose_mesh_port_is_blocked() {
    assert_needs_guard(&load_without_echoes("udp-blocked"), Guard::Verification);
}

#[test]
fn baselines_prevent_marking_a_node_whose_kubelet_port_was_never_reachable() {
    assert_needs_guard(&parse_without_echoes(CLOSED_PORTS), Guard::Baseline);
}

/// A kubelet port that was never reachable is no evidence of a failure.
const CLOSED_PORTS: &str = r#"
name = "closed-ports"
shows = "Kubelet ports were never reachable between nodes, and a firewall blocks one agent's mesh port."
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
const RULES: [(Guard, &str, Option<Span>); 17] = [
    (Guard::Unreachable, "crash-of-20", None),
    (Guard::NoProof, "kubelet-loses-api", None),
    (Guard::NoWitness, "no-witness-left", Some(Span::ZERO)),
    (Guard::SilentHost, "shutdown-behind-a-webhook", None),
    (Guard::Shutdown, "shutdown-announced", Some(Span::ZERO)),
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
    (Guard::Operator, "paused", None),
    (Guard::SharedCause, "api-path-lost-by-many", None),
    (
        Guard::BrakeMinority,
        "deaf-watch-beyond-a-partition",
        Some(Span::ZERO),
    ),
    (Guard::BrakeShare, "pool-limit", None),
    (Guard::BrakeGraded, "router-fails-with-deaf-watches", None),
];

/// The rules that decide their scenario only while requests through Nodes are denied too.
const WITHOUT_NODE_REQUESTS: [Guard; 4] = [
    Guard::SilentHost,
    Guard::DeadPort,
    Guard::OnePath,
    Guard::ManyAtOnce,
];

/// The test `scenarios` shows that each of these passes with all rules on.
#[test]
fn each_rule_has_a_scenario_that_fails_without_it() {
    let passes_without_rule = |(rule, name, lease): &(Guard, &str, Option<Span>)| {
        let mut file = load_file(name);
        if let Some(lease) = lease {
            file.scenario = file.scenario.with_lease(*lease);
        }
        let holds = |file: &ScenarioFile| {
            (1..=u64::from(file.scenario.seeds))
                .all(|seed| run_file(file, seed, |_| {}).unwrap().0.holds())
        };
        if WITHOUT_NODE_REQUESTS.contains(rule) {
            deny_node_requests(&mut file);
            assert!(holds(&file), "{name} fails with {rule:?}");
        }
        file.scenario.topology.without = vec![*rule];
        holds(&file)
    };
    let unneeded_rules: Vec<_> = RULES.into_iter().filter(passes_without_rule).collect();
    assert_eq!(unneeded_rules, []);
}

#[test]
fn without_the_node_mark_delay_a_brief_outage_marks_the_node() {
    let mut scenario = load("delay-cable-out");
    scenario.topology.node_mark_delay = Span::ZERO;
    assert_eq!(run(&scenario, 1).unwrap().summary.writes.len(), 3);
}

/// Exploration has no expectations, so it depends on the invariants to catch this.
#[test]
fn the_invariants_detect_a_false_positive_without_verification() {
    let mut scenario = load_without_echoes("udp-blocked");
    scenario.open = true;
    scenario.expects.clear();
    scenario.topology.without = vec![Guard::Verification];
    let has_false_positive = |outcome: &Outcome| {
        let mut failures = outcome.failures.iter();
        failures.any(|failure| failure.invariant == Some(Name::NotWrong))
    };
    assert!(run_all_seeds(&scenario).iter().any(has_false_positive));
}

/// With these seeds, the watch shows a request just after the leader has repeated it.
#[test]
fn a_repeated_request_does_not_hide_the_lag_of_a_watch() {
    let scenario = load("loses-peers-twice-while-watches-lag");
    for seed in [20, 32] {
        assert!(run(&scenario, seed).unwrap().holds(), "seed {seed}");
    }
}

#[test]
fn without_the_last_resort_a_failed_node_stays_ready_for_ever() {
    let mut file = load_file("external-api-lost-without-a-container");
    file.scenario.topology.without = vec![Guard::HeartbeatsExpired];
    let (outcome, _) = run_file(&file, 1, |_| {}).unwrap();
    assert_eq!(outcome.first_violation(), Some(Name::Complete));
}
