//! Mass failures with node Leases off, under more delays and sizes than the scenario files have.

use swimlet_sim::{ScenarioFile, run_file};

/// Each entry is a fault or a setting that begins with the failure.
const HINDRANCES: [&str; 6] = [
    "[[fault]]\nat = \"60s\"\nwhat.api_slow = { by = \"2.5s\" }",
    "[[fault]]\nat = \"60s\"\nwhat.watch_lag = { by = \"1s\" }",
    "[[fault]]\nat = \"60s\"\nwhat.watch_lag = { by = \"10s\" }",
    "[[fault]]\nat = \"60s\"\nwhat = \"requests_denied\"",
    "[[setting]]\nwhat.webhook = { latency = \"2.5s\" }",
    "[[setting]]\nwhat.webhook = { latency = \"10s\" }",
];
const DIES: &str = "what.crash = { target = { zone = 2 } }\n\
    [[expect]]\nwritten = { of = \"zone\", within = \"120s\" }";
const LIVES: &str = "what.partition = { target = { zone = 2 }, ports = [\"mesh\", \"kubelet\"] }";

/// Runs a dead zone and its live twin under each hindrance, with old and new kubelets.
fn check(nodes: u32, seed: u64) -> Vec<String> {
    let mut failures = Vec::new();
    for hindrance in HINDRANCES {
        for (zone, kubelets_echo) in [(DIES, true), (DIES, false), (LIVES, true), (LIVES, false)] {
            let text = format!(
                "name = \"zone\"\nshows = \"-\"\nlasts = \"190s\"\n\
                 [topology]\nnodes = {nodes}\naggregators = 2\nkubelets_echo = {kubelets_echo}\n\
                 lease = \"86400s\"\nin_tree_grace = \"600s\"\n\
                 {hindrance}\n[[fault]]\nname = \"zone\"\nat = \"60s\"\n{zone}\n"
            );
            let file = ScenarioFile::parse(&text).unwrap();
            let (outcome, _) = run_file(&file, seed, |_| {}).unwrap();
            let first = outcome.failures.first();
            failures.extend(first.map(|failure| format!("# seed {seed}: {failure}\n{text}")));
        }
    }
    failures
}

#[test]
fn a_dead_zone_is_marked_within_120_s_and_a_live_one_never() {
    let failures = [check(6, 1), check(12, 1)].concat();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "takes minutes; .ci/full runs it"]
fn a_zone_of_any_size_is_marked_within_120_s_and_a_live_one_never() {
    let sizes = [(3, 5), (9, 5), (30, 3), (120, 1)];
    let runs = sizes.map(|(nodes, seeds)| (1..=seeds).flat_map(move |seed| check(nodes, seed)));
    let failures: Vec<_> = runs.into_iter().flatten().collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
