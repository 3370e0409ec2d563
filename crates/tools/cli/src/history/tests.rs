//! The output and the advice, for constructed records.

use serde_json::{Value, from_value, json};

use super::advice::{Action, DAY_MS};
use super::*;
use crate::mock_server as server;

/// 2026-01-01.
const START_MS: u64 = 20_454 * DAY_MS;

pub(crate) fn record(days: u64, incidents: &[Value]) -> History {
    let day = |index| json!({ "from_ms": START_MS + index * DAY_MS, "covered_ms": DAY_MS });
    let (until_ms, days) = (START_MS + days * DAY_MS, Vec::from_iter((0..days).map(day)));
    from_value(json!({ "until_ms": until_ms, "days": days, "incidents": incidents })).unwrap()
}

pub(crate) fn incident(day: u64, outcome: &str, away_s: u64) -> Value {
    json!({
        "node": format!("node-{day}"), "began_ms": START_MS + day * (DAY_MS + 11_567_000),
        "marked_ms": 4_200, "node_marked_ms": 4_200, "away_ms": away_s * 1_000, "outcome": outcome,
    })
}

fn observing() -> v1::Status {
    from_value(json!({ "mode": "observe", "profile": "default" })).unwrap()
}

fn overview(record: History, arguments: &[&str]) -> Overview {
    let flags = command().get_matches_from([&["history"], arguments].concat());
    let now = Timestamp::from_millisecond(record.until_ms.try_into().unwrap());
    Overview::new(
        record,
        Some(&observing()),
        &Filter::parse(&flags),
        now.unwrap(),
    )
}

/// A week with default settings: one crash, and one pause that ends before the Node's mark.
fn default_week() -> Overview {
    let [mut crash, mut pause] = [incident(1, "failure", 300), incident(4, "brief", 14)];
    (crash["marked_ms"], pause["marked_ms"]) = (json!(2_900), json!(3_100));
    (crash["node_marked_ms"], pause["node_marked_ms"]) = (json!(40_000), Value::Null);
    crash["kubernetes_ms"] = json!(49_000);
    (crash["cause"], pause["cause"]) = (json!("silent"), json!("silent"));
    (crash["ending"], pause["ending"]) = (json!("rebooted"), json!("returned"));
    let mut status = observing();
    status.settings = json!({ "node-mark-delay": { "value": "40s" } });
    let record = record(7, &[crash, pause]);
    Overview::new(record, Some(&status), &Filter::default(), Timestamp::now())
}

#[test]
fn the_guide_shows_what_history_prints() {
    let page = default_week().page().plain();
    let guide = include_str!("../../../../../docs/operate/rollout.md");
    assert!(guide.contains(&page), "rollout.md should show\n{page}");
}

#[test]
fn both_steps_are_listed_and_a_pause_that_changes_no_node_allows_enforce() {
    let week = default_week();
    let marks = Vec::from_iter(week.rows().into_iter().map(|row| row[2].clone()));
    let expected = ["would: replicas 2.9 s, Node 40 s", "would: replicas 3.1 s"];
    assert_eq!(marks, expected);
    assert_eq!(week.totals.gained_ms, 0, "no pod left");
    assert_eq!(week.advice.action, Action::Enforce);
}

#[test]
fn only_a_clean_week_and_a_detected_failure_advise_enforce() {
    let action = |days, outcomes: &[&str]| {
        let incidents = Vec::from_iter(outcomes.iter().map(|outcome| incident(1, outcome, 14)));
        Advice::new(&record(days, &incidents), Some(&observing())).action
    };
    assert_eq!(action(7, &["failure"]), Action::Enforce);
    assert_eq!(action(6, &["failure"]), Action::Observe);
    assert_eq!(action(0, &[]), Action::Observe);
    assert_eq!(action(30, &[]), Action::Observe);
    assert_eq!(action(7, &["failure", "brief"]), Action::Tune);
    assert_eq!(
        action(7, &["failure", "of a later release"]),
        Action::Investigate
    );
    assert_eq!(action(8, &["failure", "live"]), Action::Investigate);
    assert_eq!(action(9, &["failure", "live"]), Action::Enforce);

    let mut folded = record(9, &[incident(1, "failure", 60)]);
    (folded.days[1].live, folded.days[5].covered_ms) = (1, 0);
    assert_eq!(Advice::new(&folded, None).action, Action::Investigate);
}

#[tokio::test]
async fn an_account_that_may_not_query_the_aggregators_gets_no_advice_on_their_settings() {
    for (days, outcome) in [(1, "failure"), (7, "failure"), (7, "brief"), (7, "unknown")] {
        let stored = json!(record(days, &[incident(0, outcome, 14)])).to_string();
        // The permissions of the role `view`.
        let cluster = server::cluster(move |request, _| {
            match request.uri.path().rsplit('/').next().unwrap() {
                CONFIG_MAP => server::ok(&json!({ "data": { "v1.json": stored } })),
                "pods" => server::ok(&json!({ "items": [
                    { "metadata": { "name": "a" }, "spec": { "nodeName": "n", "containers": [] } },
                ] })),
                _ => server::refusal(403, "no"),
            }
        });
        let discovery = Discovery::run(&cluster).await;
        let overview = Overview::gather(&cluster, &discovery, &Filter::default()).await;
        let Overview {
            incidents,
            advice,
            warnings,
            ..
        } = overview.unwrap();
        assert_eq!((incidents.len(), advice.action), (1, Action::Keep));
        assert!(advice.text.starts_with("None, because"), "{advice:?}");
        assert!(warnings[0].contains("may not"), "{warnings:?}");
    }
}

#[test]
fn a_node_mark_delay_is_advised_where_brief_outages_were_marked() {
    let advice = |away_s, status: Value| {
        let record = record(
            7,
            &[incident(1, "failure", 60), incident(2, "brief", away_s)],
        );
        Advice::new(&record, Some(&from_value(status).unwrap())).text
    };
    let delayed = json!({ "settings": { "node-mark-delay": { "value": "40s" } } });
    let with_policy = |delay_s: Value, nodes: u64| {
        let mut status = delayed.clone();
        status["policies"] =
            json!([{ "name": "db", "nodes": nodes, "node_mark_delay_s": delay_s }]);
        status
    };
    for (away_s, status, expected) in [
        (14, with_policy(Value::Null, 1), "switch to enforce"),
        (14, with_policy(json!(0), 0), "switch to enforce"),
        (14, with_policy(json!(0), 1), "=40s, also in policy db:"),
        (3, json!({ "profile": "fast" }), "nodeMarkDelay=40s"),
        (14, json!({ "profile": "default" }), "nodeMarkDelay=40s"),
        (14, json!({ "profile": "cautious" }), "switch to enforce"),
        (
            14,
            json!({ "profile": "cautious", "policies": [{}] }),
            "nodeMarkDelay=40s",
        ),
        (15, json!({ "profile": "cautious" }), "nodeMarkDelay=40s"),
        (39, delayed.clone(), "switch to enforce"),
        (40, delayed.clone(), "nodeMarkDelay=50s"),
    ] {
        let text = advice(away_s, status);
        assert!(text.contains(expected), "{away_s} s: {text}");
    }
}

#[test]
fn filters_change_the_totals_but_not_the_advice() {
    let mut record = record(7, &[incident(1, "live", 20), incident(6, "failure", 300)]);
    (record.days[0].failures, record.days[6].failures) = (100, 10);
    record.incidents[1].pods_left_ms = Some(4_200);
    let recent = overview(record.clone(), &["--since=1d12h"]);
    assert_eq!((recent.incidents.len(), recent.totals.failures), (1, 11));
    assert_eq!(recent.totals.covered_ms, DAY_MS * 3 / 2);
    let named = overview(record, &["node-6"]);
    assert_eq!((named.incidents.len(), named.totals.failures), (1, 1));
    assert_eq!(
        [recent.advice.action, named.advice.action],
        [Action::Investigate; 2]
    );
    let page = Vec::from_iter(named.page().plain().split_whitespace()).join(" ");
    assert!(
        page.contains("45 s of that is an estimate") && page.contains("110 failures"),
        "{page}"
    );
    for invalid in ["", "7", "-1h", "1 month", "soon"] {
        assert!(parse_duration(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn a_mark_without_earlier_evidence_gets_no_time() {
    for (times, cells) in [
        (
            json!({ "kubernetes_ms": 0, "away_ms": 12_000 }),
            ["-", "marked", "over 12 s"],
        ),
        (
            json!({ "kubernetes_ms": 30, "open": true }),
            ["-", "marked", "ongoing"],
        ),
        (
            json!({ "marked_ms": 0, "node_marked_ms": 0, "enforced": true }),
            ["Node marked", "-", "?"],
        ),
        (
            json!({ "kubernetes_ms": 400, "away_ms": 12_000 }),
            ["-", "0.4 s", "12 s"],
        ),
        (
            json!({ "marked_ms": 2_900, "pods_left_ms": 3_000, "pods_restored_ms": 9_500, "enforced": true }),
            ["replicas 3.0 s, restored 9.5 s", "-", "?"],
        ),
        (
            json!({ "marked_ms": 2_900, "node_marked_ms": 40_000, "pods_left_ms": 40_100, "enforced": true }),
            ["decided 2.9 s, Node 40 s", "-", "?"],
        ),
        (
            json!({ "marked_ms": 2_900, "node_marked_ms": 40_300, "pods_left_ms": 40_100, "enforced": true }),
            ["decided 2.9 s, Node 40 s", "-", "?"],
        ),
        (
            json!({ "marked_ms": 50_000, "node_marked_ms": 50_300, "pods_left_ms": 50_100, "enforced": true }),
            ["Node 50 s", "-", "?"],
        ),
        (
            json!({ "verdict": "Unreachable", "rule": "Paused", "kubernetes_ms": 45_000 }),
            ["suppressed (Paused)", "45 s", "?"],
        ),
    ] {
        assert_eq!(row(&from_value(times).unwrap())[2..5], cells);
    }
}

#[test]
fn a_crash_a_hang_and_a_drained_reboot_each_have_their_cause() {
    for (cause, ending, planned, expected) in [
        ("silent", "rebooted", false, "crash"),
        ("hang", "rebooted", false, "hang"),
        ("shutdown", "rebooted", true, "planned reboot"),
        ("silent", "unknown", false, "silent host"),
        ("silent", "returned", false, "pause or network"),
        ("", "from a later release", false, "not known"),
    ] {
        let incident = json!({ "cause": cause, "ending": ending, "planned": planned });
        assert_eq!(row(&from_value(incident).unwrap())[6], expected);
    }
}

#[test]
fn a_malformed_incident_stays_one_line_of_text() {
    let odd = json!({
        "node": format!("{}\n\u{1b}[2J", "n".repeat(200)), "began_ms": u64::MAX,
        "marked_ms": 0, "kubernetes_ms": u64::MAX, "outcome": "failure",
    });
    let page = overview(record(1, &[odd.clone(), odd]), &[]).page().plain();
    let line = page.lines().nth(1).unwrap();
    assert!(
        line.contains("\\u{1b}[2J") && line.ends_with("failure  not known  -"),
        "{page}"
    );
}

#[test]
fn flaps_outrank_all_other_advice() {
    let status = json!({ "mode": "enforce", "regime": { "unsafe_flaps": 28, "grace_s": 600.0 } });
    let record = record(7, &[incident(1, "brief", 9)]);
    let Advice { action, text } = Advice::new(&record, Some(&from_value(status).unwrap()));
    assert_eq!(action, Action::Investigate);
    assert!(
        text.contains("28 flaps") && text.contains("doctor"),
        "{text}"
    );
}

#[test]
fn observing_is_not_advised_while_nothing_else_detects_failures() {
    let mut status = observing();
    status.regime.regime = Some("external".to_owned());
    let Advice { action, text } = Advice::new(&record(1, &[]), Some(&status));
    assert_eq!(action, Action::Investigate, "{text}");
}

#[test]
fn a_scale_down_is_planned_and_a_gap_is_a_row() {
    let mut removal = incident(1, "failure", 100);
    (removal["planned"], removal["plan"], removal["pods_left_ms"]) =
        (json!(true), json!("removal"), json!(3_000));
    let mut record = record(7, &[removal]);
    record.periods =
        from_value(json!([{ "kind": "gap", "from_ms": START_MS, "until_ms": START_MS + 90_000 }]))
            .unwrap();
    let page = Vec::from_iter(overview(record, &[]).page().plain().split_whitespace()).join(" ");
    for part in [
        "(all) no leader for 90 s",
        "planned (being removed)",
        "0 failures,",
        "1 planned",
    ] {
        assert!(page.contains(part), "{part:?} is missing in {page}");
    }
    assert!(!page.contains("Gained"), "{page}");
}

#[test]
fn a_record_that_covers_no_time_gives_no_all_clear() {
    let status = from_value(json!({ "mode": "enforce" })).unwrap();
    let text = Advice::new(&record(0, &[]), Some(&status)).text;
    assert!(text.starts_with("None yet"), "{text}");
}

#[test]
fn the_guide_shows_a_nodes_timeline() {
    let at = |seconds: u64| START_MS + 3 * 3_600_000 + seconds * 1_000;
    let crash = json!({
        "node": "n5", "began_ms": at(0), "verdict": "Unreachable", "rule": "NoPacketFromHost", "cause": "silent",
        "enforced": true, "marked_ms": 2_900, "pods_left_ms": 3_000, "node_marked_ms": 48_000, "away_ms": 176_000,
        "ending": "rebooted", "outcome": "failure",
        "cost": { "left_early": 4, "complete": true, "waited": { "stateful": 1 }, "lost_services": 1, "lost_service_names": ["shop/db"] },
    });
    let mut record = record(1, &[crash]);
    let hold = |node| json!({ "kind": "hold", "node": node, "from_ms": at(150), "until_ms": at(600), "reason": "new power supply" });
    let gap = json!({ "kind": "gap", "from_ms": at(28), "until_ms": at(41) });
    record.periods = from_value(json!([gap, hold("n5"), hold("another")])).unwrap();
    let page = overview(record, &["node/n5"]).timeline().plain();
    let timeline = page.split("\n\n").next().unwrap();
    let guide = include_str!("../../../../../docs/operate/README.md");
    assert!(
        timeline.lines().count() == 11 && guide.contains(timeline),
        "README.md should show\n{timeline}"
    );
}
