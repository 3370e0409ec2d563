//! The checks that use the record of incidents.

use super::*;

fn observed(name: &str, change: impl FnOnce(&mut Facts)) -> Check {
    let mut facts = healthy();
    status(&mut facts, 0).mode = "observe".to_owned();
    change(&mut facts);
    let mut checks = checks::all(&facts).into_iter();
    checks.find(|check| check.name == name).unwrap()
}

#[test]
fn a_brief_outage_that_marked_a_node_makes_doctor_advise_the_default_delay() {
    let brief = observed("profile", |facts| {
        facts.history = record(4, &[incident(2, "brief", 6)])
    });
    assert_eq!(brief.health, Health::Warning);
    assert!(brief.next.unwrap().ends_with("--set nodeMarkDelay=40s"));
}

#[test]
fn an_empty_short_or_unstored_record_never_advises_enforce() {
    let advises =
        |change: fn(&mut Facts)| observed("mode", change).reason.contains("you can switch");
    assert!(advises(|_| {}));
    assert!(!advises(|facts| facts.history.incidents.clear()));
    assert!(!advises(|facts| facts.history.days.truncate(6)));
    assert!(!advises(
        |facts| facts.history.error = Some("forbidden".to_owned())
    ));
    assert!(!advises(
        |facts| facts.history_error = Some("too old".to_owned())
    ));
}

#[test]
fn the_advised_profile_would_have_marked_no_replica_at_any_delay() {
    for (profile, reached_ms, words) in [
        ("default", 0, "no profile marks replicas sooner"),
        ("cautious", 0, "allows profile default"),
        ("cautious", 1_000, "allows no faster profile"),
    ] {
        for delay in ["0s", "40s"] {
            let check = observed("profile", |facts| {
                status(facts, 0).settings =
                    serde_json::json!({ "node-mark-delay": { "value": delay } });
                status(facts, 0).profile = profile.to_owned();
                facts.history.days[2].threshold_reached_ms = reached_ms;
            });
            assert_eq!(check.health, Health::Ok);
            assert!(check.reason.ends_with(words), "{check:?}");
        }
    }
}
