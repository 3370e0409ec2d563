use swimlet_scenario::Fault;
use swimlet_sim::{
    Name, Scenario, ScenarioFile, generate, generate_file, known_limit, parse_scenario, run_file,
    shrink,
};

#[test]
fn generated_scenarios_are_deterministic_round_trip_and_cover_every_fault() {
    let mut kinds = std::collections::BTreeSet::new();
    for seed in 0..300 {
        let scenario = generate(seed);
        assert_eq!(scenario, generate(seed));
        let text = scenario.to_toml().unwrap();
        let read =
            parse_scenario(&text).unwrap_or_else(|error| panic!("seed {seed}: {error}\n{text}"));
        assert_eq!(read, scenario, "{text}");
        let kind = |event: &swimlet_sim::FaultEvent| {
            let text = format!("{:?}", event.what);
            text.split([' ', '{']).next().map(str::to_owned)
        };
        kinds.extend(scenario.faults.iter().filter_map(kind));
    }
    // The number of `Fault` variants. The generator must draw any new one too.
    assert_eq!(kinds.len(), 27, "{kinds:?}");
}

#[test]
fn most_schedules_have_the_default_node_mark_delay_and_some_have_none() {
    let count = |seconds| {
        let delays = (0..200).map(|seed| generate(seed).topology.node_mark_delay);
        delays
            .filter(|it| it.duration().as_secs() == seconds)
            .count()
    };
    assert!(count(40) > 100 && count(0) > 20);
}

#[test]
fn shrinking_removes_irrelevant_faults_and_nodes() {
    let violates = |scenario: &Scenario| {
        let crash = |event: &swimlet_sim::FaultEvent| matches!(event.what, Fault::Crash { .. });
        let crashes = scenario.faults.iter().any(crash);
        (crashes && scenario.topology.nodes >= 3).then_some(Name::NotLater)
    };
    let seed = (0..)
        .find(|seed| violates(&generate(*seed)).is_some())
        .unwrap();
    let shrunk = shrink(&generate(seed), Name::NotLater, 1_000, violates);
    assert_eq!(shrunk.scenario.faults.len(), 1, "{shrunk:?}");
    assert!(shrunk.scenario.topology.nodes <= 6, "{shrunk:?}");
    assert!(parse_scenario(&shrunk.scenario.to_toml().unwrap()).is_ok());
}

/// If no seed violates the invariant any more, remove the limit from the list and the manual.
#[test]
fn a_violation_is_a_known_limit_only_if_it_needs_the_limits_cause() {
    let classify = |settings: &str| {
        let text = format!(
            r#"
            name = "early"
            shows = "A kubelet with an open request dies, and then the leader changes."
            lasts = "70s"
            open = true
            topology = {{ nodes = 6, zones = 1 }}
            setting = [{settings}]
            fault = [
              {{ at = "5s", what.stop = {{ target = {{ nodes = [4] }}, part = "agent" }} }},
              {{ at = "30s", what.kubelet = {{ target = {{ nodes = [4] }}, state = "dead" }} }},
              {{ at = "33s", for = "4s", what.crash = {{ target = "leader_host" }} }},
            ]"#
        );
        let file = ScenarioFile::parse(&text).unwrap();
        let mut runs = (1..10).map(|seed| (seed, run_file(&file, seed, |_| {}).unwrap().0));
        let (seed, outcome) = runs.find(|(_, outcome)| !outcome.holds())?;
        assert_eq!(outcome.first_violation(), Some(Name::NotHasty));
        Some(known_limit(&file, seed, &outcome).is_some())
    };
    let hung_pull = "{ nodes = [4], what.failing_pull = { hangs = true } }";
    assert_eq!(classify(hung_pull), Some(true));
    // The list leaves this cause out, because exploration never draws it.
    let throttled = r#"{ nodes = [4], what = "throttled" }"#;
    assert_eq!(classify(&format!("{hung_pull}, {throttled}")), Some(false));
}

/// If a seed no longer violates the invariant, remove its limit from the list and the manual.
#[test]
fn each_limit_on_late_marks_explains_only_its_own_schedule() {
    for (seed, page) in [
        (311_061, "relaxed.md"),
        (561_996_493, "relaxed.md"),
        (311_187, "scale.md"),
        (561_997_338, "detection-times.md"),
    ] {
        let file = generate_file(seed);
        let (outcome, _) = run_file(&file, seed, |_| {}).unwrap();
        assert_eq!(outcome.first_violation(), Some(Name::NotLater));
        let limit = known_limit(&file, seed, &outcome);
        assert!(limit.is_some_and(|text| text.contains(page)), "{limit:?}");
    }
}
