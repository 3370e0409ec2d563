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
fn the_recommended_profile_would_have_marked_no_transient_outage() {
    let quiet = observed("profile", |_| {});
    assert!(quiet.reason.ends_with("allows profile fast"), "{quiet:?}");
    let near = observed("profile", |facts| {
        facts.history.days[2].threshold_reached_ms = 1_000
    });
    assert_eq!(near.health, Health::Ok);
    assert!(near.reason.ends_with("no faster profile"), "{near:?}");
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
fn with_a_delay_the_default_profile_is_already_the_fastest() {
    for (profile, reached_ms, words) in [
        ("default", 0, "no profile detects a crash sooner"),
        ("cautious", 0, "allows profile default"),
        ("cautious", 1_000, "allows no faster profile"),
    ] {
        let check = observed("profile", |facts| {
            status(facts, 0).settings =
                serde_json::json!({ "node-mark-delay": { "value": "40s" } });
            status(facts, 0).profile = profile.to_owned();
            facts.history.days[2].threshold_reached_ms = reached_ms;
        });
        assert!(check.reason.ends_with(words), "{check:?}");
    }
}
