use swimlet_sim::explore::{generate, shrink};
use swimlet_sim::fault::Fault;
use swimlet_sim::invariants::Name;
use swimlet_sim::scenario::{Scenario, parse};

#[test]
fn generated_scenarios_are_deterministic_round_trip_and_cover_every_fault() {
    let mut kinds = std::collections::BTreeSet::new();
    for seed in 0..300 {
        let scenario = generate(seed);
        assert_eq!(scenario, generate(seed));
        let text = scenario.to_toml().unwrap();
        let read = parse(&text).unwrap_or_else(|error| panic!("seed {seed}: {error}\n{text}"));
        assert_eq!(read, scenario, "{text}");
        let kind = |event: &swimlet_sim::scenario::Event| {
            let text = format!("{:?}", event.what);
            text.split([' ', '{']).next().map(str::to_owned)
        };
        kinds.extend(scenario.faults.iter().filter_map(kind));
    }
    // The number of `Fault` variants. The generator must draw any new one too.
    assert_eq!(kinds.len(), 27, "{kinds:?}");
}

#[test]
fn shrinking_removes_irrelevant_faults_and_nodes() {
    let violates = |scenario: &Scenario| {
        let crash =
            |event: &swimlet_sim::scenario::Event| matches!(event.what, Fault::Crash { .. });
        let crashes = scenario.faults.iter().any(crash);
        (crashes && scenario.topology.nodes >= 3).then_some(Name::NotLater)
    };
    let seed = (0..)
        .find(|seed| violates(&generate(*seed)).is_some())
        .unwrap();
    let shrunk = shrink(&generate(seed), Name::NotLater, 1_000, violates);
    assert_eq!(shrunk.scenario.faults.len(), 1, "{shrunk:?}");
    assert!(shrunk.scenario.topology.nodes <= 6, "{shrunk:?}");
    assert!(parse(&shrunk.scenario.to_toml().unwrap()).is_ok());
}
