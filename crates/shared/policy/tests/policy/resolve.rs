use std::collections::BTreeMap;

use serde_json::{Value, from_value, json};
use swimlet_policy::{Defaults, Limit, Mode, NodeLivenessPolicy, PowerOn, Profile, resolve};

const DEFAULTS: Defaults = Defaults {
    mode: Mode::Observe,
    profile: Profile::Default,
};

fn policy(name: &str, mut spec: Value) -> NodeLivenessPolicy {
    spec["nodeSelector"] = json!({"matchExpressions": [{"key": name, "operator": "Exists"}]});
    NodeLivenessPolicy::new(name, from_value(spec).unwrap())
}

fn policies() -> [NodeLivenessPolicy; 4] {
    [
        policy(
            "db",
            json!({"mode": "Enforce", "profile": "Fast", "fencing": {"maxFenced": null}}),
        ),
        policy("web", json!({"mode": "Enforce", "fencing": {}})),
        policy("edge", json!({"mode": "Observe", "profile": "Cautious"})),
        policy("plain", json!({"mode": "Enforce", "profile": "Fast"})),
    ]
}

fn labels(keys: &[&str]) -> BTreeMap<String, String> {
    let label = |key: &&str| ((*key).to_owned(), String::new());
    keys.iter().map(label).collect()
}

#[test]
fn overlapping_policies_resolve_to_the_most_cautious_and_never_fence() {
    let mut policies = policies();
    for (keys, mode, profile, fences) in [
        (&[][..], Mode::Observe, Profile::Default, false),
        (&["db"], Mode::Enforce, Profile::Fast, true),
        (&["web"], Mode::Enforce, Profile::Default, true),
        (&["plain"], Mode::Enforce, Profile::Fast, false),
        (&["db", "web"], Mode::Enforce, Profile::Default, false),
        (&["db", "plain"], Mode::Enforce, Profile::Fast, false),
        (&["db", "edge"], Mode::Observe, Profile::Cautious, false),
    ] {
        for _ in 0..2 {
            policies.reverse();
            let found = resolve(&policies, &labels(keys));
            assert_eq!(found.mode(DEFAULTS), mode, "{keys:?}");
            assert_eq!(found.profile(DEFAULTS), profile, "{keys:?}");
            assert_eq!(found.fencing().is_some(), fences, "{keys:?}");
            assert_eq!(found.overlaps(), keys.len() > 1, "{keys:?}");
        }
    }
}

#[test]
fn fencing_defaults_to_observing_one_node() {
    let policies = policies();
    let (_, fencing) = resolve(&policies, &labels(&["db"])).fencing().unwrap();
    assert_eq!(fencing.mode, Mode::Observe);
    assert_eq!(fencing.max_fenced, Limit::Count(1));
    assert_eq!(fencing.power_off_delay_seconds, 60);
    assert_eq!(fencing.power_on, PowerOn::Never);
}
