//! Pools, database pods and the fencer: their file format, their random choice and their invariants.

use std::time::Duration;

use swimlet_sim::{
    Feature, Invariants, Name, ScenarioFile, Span, World, generate, generate_file, shrink_file,
};

use crate::guards::load_file;

/// Checks a run whose judges never get the file's settings against the invariants for them.
fn violations_if_ignored(file: &ScenarioFile) -> Vec<Name> {
    let scenario = &file.scenario;
    let mut world = World::new(&scenario.topology, &scenario.network, 1).unwrap();
    for event in &scenario.faults {
        world.schedule(event.at, event.lasts, event.what.clone());
    }
    let mut invariants = Invariants::with_settings(world.began(), &file.settings);
    while world.now() < world.began() + scenario.lasts.duration() {
        world.run_for(Duration::from_millis(100));
        let records = world.take_records();
        invariants.records(&world, &records);
        invariants.look(&world);
    }
    let violations = invariants.violations().iter();
    violations.map(|violation| violation.name).collect()
}

/// Exploration has no expectations, so it depends on these.
#[test]
fn the_invariants_detect_a_judge_that_ignores_a_setting() {
    // An early second step is found at its pod with state, and at its Node.
    for (name, expected) in [
        ("pool-limit", &[Name::Obedient][..]),
        (
            "pool-policies",
            &[Name::Obedient, Name::Delayed, Name::Delayed],
        ),
        ("database-waits", &[Name::Delayed; 6]),
    ] {
        assert_eq!(violations_if_ignored(&load_file(name)), expected, "{name}");
    }
    let mut file = load_file("proven-off");
    file.scenario.topology.node_mark_delay = Span::from_secs(40);
    assert_eq!(violations_if_ignored(&file), [Name::NotLater]);
}

#[test]
fn random_settings_keep_the_faults_round_trip_and_cover_every_feature() {
    let (mut kinds, mut stutters) = (Vec::new(), 0);
    for seed in 0..100 {
        let file = generate_file(seed);
        let (mut faults, original) = (file.scenario.faults.clone(), generate(seed));
        // A run in external mode is longer, and adds faults that never end.
        if file.scenario.lasts > original.lasts {
            faults.retain(|fault| fault.lasts.is_some() || original.faults.contains(fault));
        }
        let (kept, hangs): (Vec<_>, Vec<_>) =
            (faults.into_iter()).partition(|fault| original.faults.contains(fault));
        assert_eq!(kept, original.faults);
        stutters += hangs.iter().filter(|fault| fault.times > 1).count();
        assert_eq!(ScenarioFile::parse(&file.to_toml().unwrap()).unwrap(), file);
        for setting in &file.settings {
            let kind = std::mem::discriminant(&setting.what);
            if !kinds.contains(&kind) {
                kinds.push(kind);
            }
        }
    }
    assert_eq!(kinds.len(), 12);
    assert!(stutters >= 10, "{stutters}");
}

#[test]
fn shrinking_keeps_only_the_setting_that_matters_in_a_valid_file() {
    let violates = |file: &ScenarioFile| {
        let mut settings = file.settings.iter();
        settings
            .any(|setting| setting.what == Feature::Database)
            .then_some(Name::Delayed)
    };
    let mut file = load_file("proven-off");
    file.scenario.expects.clear();
    let shrunk = shrink_file(&file, Name::Delayed, 100, violates);
    assert_eq!(shrunk.settings.len(), 1);
    assert!(violates(&shrunk).is_some());
    assert!(shrunk.scenario.topology.nodes < 7);
    ScenarioFile::parse(&shrunk.to_toml().unwrap()).unwrap();
}

#[test]
fn an_error_in_a_file_with_settings_names_its_place() {
    let valid = include_str!("../../scenarios/pool-limit.toml");
    for (from, to, expected) in [
        ("max_marked", "limit", "line 11"),
        ("seeds", "seed", "line 4"),
        ("[[setting]]", "[[settings]]", "line 9"),
        ("[6, 7, 8]", "[12]", "[[setting]] 1: node 12"),
        ("nodes = [6, 7, 8]", "at = \"1h\"", "[[setting]] 1: at = 1h"),
    ] {
        let error = ScenarioFile::parse(&valid.replace(from, to)).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
