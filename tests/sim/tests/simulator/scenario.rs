use swimlet_scenario::{Fault, Span, Target};
use swimlet_sim::{Expect, NodeId, Of, Scenario, What, Writer, parse_scenario, run, run_with};

use crate::outage;

const VALID: &str = r#"
name = "good"
shows = "A valid file that uses each kind of syntax."
lasts = "60s"

[topology]
nodes = 9

[[fault]]
name = "dead"
at = "10s"
for = "20s"
what.crash = { target = { nodes = [3] }, returns = "replaced" }

[[fault]]
at = "12s"
what = "api_down"

[[expect]]
written = { of = "dead", within = "8s" }

[[expect]]
no_false_downs = {}

[[expect]]
may_be_written = { of = [4, 5] }
"#;

fn error(text: &str) -> String {
    parse_scenario(text).unwrap_err().to_string()
}

/// The format is the one that docs/simulator.md describes.
#[test]
fn a_valid_file_parses_and_round_trips() {
    let scenario = parse_scenario(VALID).unwrap();
    assert_eq!(scenario.faults[0].lasts, Some(Span::from_secs(20)));
    assert_eq!(
        scenario.faults[0].what.target(),
        Some(&Target::Nodes(vec![3]))
    );
    assert_eq!(scenario.faults[1].what, Fault::ApiDown);
    assert!(
        matches!(&scenario.expects[0], Expect::Written { of: Of::Fault(name), times: 1, .. } if name == "dead")
    );
    let listed = Of::Nodes(vec![NodeId(4), NodeId(5)]);
    assert!(matches!(&scenario.expects[2], Expect::MayBeWritten { of, .. } if *of == listed));
    let written = scenario.to_toml().unwrap();
    assert_eq!(parse_scenario(&written).unwrap(), scenario, "{written}");
}

#[test]
fn a_schema_error_names_the_line_and_key() {
    for (from, to, line, key) in [
        ("lasts =", "last =", "line 4", "last"),
        ("nodes = 9", "node = 9", "line 7", "node"),
        ("for = \"20s\"", "during = \"20s\"", "line 12", "during"),
        ("returns =", "return =", "line 13", "return"),
        ("what.crash", "what.crush", "line 13", "crush"),
        ("within = \"8s\"", "within = \"8\"", "line 20", "\"8\""),
        (
            "no_false_downs",
            "no_false_alarms",
            "line 23",
            "no_false_alarms",
        ),
    ] {
        let message = error(&VALID.replace(from, to));
        assert!(message.contains(line), "{message}");
        assert!(message.contains(key), "{message}");
    }
}

#[test]
fn an_invalid_value_is_rejected_with_its_location() {
    for (from, to, prefix) in [
        ("nodes = 9", "nodes = 0", "[topology]: nodes = 0"),
        ("nodes = [3]", "nodes = [9]", "[[fault]] 1 (dead): node 9"),
        (
            "at = \"10s\"",
            "at = \"60s\"",
            "[[fault]] 1 (dead): at = 1m",
        ),
        (
            "at = \"12s\"",
            "at = \"12s\"\ntimes = 2",
            "[[fault]] 2: times = 2 without every",
        ),
        (
            "at = \"12s\"",
            "at = \"12s\"\nname = \"dead\"",
            "[[fault]] 2 (dead): the name",
        ),
        (
            "what = \"api_down\"",
            "what.join = { count = 1, address_of = 9 }",
            "[[fault]] 2: address_of = 9",
        ),
        (
            "of = \"dead\"",
            "of = \"daed\"",
            "[[expect]] 1: no fault is named \"daed\"",
        ),
        ("lasts = \"60s\"", "lasts = \"0s\"", "lasts: "),
    ] {
        let message = error(&VALID.replace(from, to));
        assert!(message.starts_with(prefix), "{message}");
    }
}

#[test]
fn an_unmet_expectation_fails_the_run() {
    let quiet = |expects: &str| -> Scenario {
        let head = "name = \"quiet\"\nshows = \"Nothing happens.\"\nlasts = \"20s\"\n[topology]\nnodes = 5\n[[fault]]\nname = \"hold\"\nat = \"1s\"\nwhat.hold = { target = { nodes = [3] } }\n[[expect]]\n";
        parse_scenario(&format!("{head}{expects}")).unwrap()
    };
    for expects in [
        "written = { of = \"hold\", within = \"5s\" }",
        "noticed = { notice = \"agent_missing\", of = \"hold\", within = \"5s\" }",
        "decided = { of = \"hold\", verdict = \"unreachable\", within = \"5s\" }",
        "ends_as = { of = \"hold\", verdict = \"unreachable\" }",
        "members_at_most = { members = 1 }",
        "suspended = { of = \"hold\" }",
        "traffic_at_most = { datagrams_per_s = 0, bytes_per_s = 0 }",
    ] {
        let outcome = run(&quiet(expects), 1).unwrap();
        assert_eq!(
            outcome.failures.len(),
            1 + usize::from(expects.contains("traffic")),
            "{expects}: {outcome:?}"
        );
    }
}

#[test]
fn a_run_fails_if_it_ends_before_a_failed_node_is_due_to_be_marked() {
    let failures = |lasts| {
        let text = format!(
            r#"
            name = "short"
            shows = "A kubelet dies."
            lasts = "{lasts}"
            topology.nodes = 5
            fault = [{{ name = "dead", at = "5s", what.kubelet = {{ target.nodes = [4], state = "dead" }} }}]
            expect = [{{ may_be_written = {{ of = "dead" }} }}]
            "#
        );
        let file = swimlet_sim::ScenarioFile::parse(&text).unwrap();
        run(&file.scenario, 1).unwrap().failures
    };
    assert!(failures("30s")[0].text.contains("node 4"));
    assert_eq!(failures("100s"), []);
}

/// Node 7 is frozen from 20 s to 28 s, so its replicas leave after about 3 s, and return within a second.
#[test]
fn expectations_about_replicas_fail_unless_they_hold() {
    let freeze = outage::scenario("", &[(20.0, 8, outage::FREEZE)]).replace("150s", "40s");
    for (expect, failure) in [
        (
            "replicas_leave = { of = 'every', after = '1s', within = '6s' }",
            None,
        ),
        (
            "replicas_leave = { of = 'every', within = '1s' }",
            Some("node 7 left from"),
        ),
        (
            "replicas_leave = { of = 'every', after = '6s', within = '9s' }",
            Some("node 7 left from"),
        ),
        (
            "replicas_leave = { of = [6], within = '30s' }",
            Some("node 6 did not all leave"),
        ),
        (
            "replicas_stay = { of = 'every' }",
            Some("node 7 did not stay"),
        ),
        ("replicas_return = { of = 'every', within = '2s' }", None),
        (
            "replicas_return = { of = 'every', within = '10ms' }",
            Some("node 7 returned after"),
        ),
        (
            "replicas_return = { of = [7], within = '2s' }",
            Some("node 7 returned after"),
        ),
    ] {
        let scenario = parse_scenario(&format!("{freeze}[[expect]]\n{expect}")).unwrap();
        let failures = run(&scenario, 1).unwrap().failures;
        let holds = failure.map_or(failures.is_empty(), |words| {
            failures.first().is_some_and(|it| it.text.contains(words))
        });
        assert!(holds, "{expect}: {failures:?}");
    }
}

#[test]
fn the_trace_and_the_summary_show_who_marked_and_restored_replicas() {
    let faults = [(20.0, 8, outage::FREEZE), (40.0, 0, outage::CRASH)];
    let expect = "[[expect]]\nreplicas_return = { of = 'every', within = '2s' }";
    let scenario = parse_scenario(&(outage::scenario("", &faults) + expect)).unwrap();
    let mut steps = Vec::new();
    let outcome = run_with(&scenario, 1, |record| match record.what {
        What::ReplicasLeft { by, .. } => steps.push(("left", by)),
        What::ReplicasReturned { by, .. } => steps.push(("returned", by)),
        What::Written { .. } => steps.push(("node", Writer::Swimlet)),
        _ => {}
    })
    .unwrap();
    assert_eq!(
        steps,
        ["left", "returned", "left", "node"].map(|it| (it, Writer::Swimlet))
    );
    assert!(outcome.failures[0].text.contains("did not return"));
    let json = serde_json::to_value(&outcome).unwrap();
    let replicas = json["summary"]["replicas"].as_array().unwrap();
    let restored_by = Vec::from_iter(replicas.iter().map(|it| it["restored_by"].as_str()));
    assert_eq!(restored_by, [Some("swimlet"), None]);
}
