use serde_json::{from_value, json};
use swimlet_policy::LabelSelector;

#[test]
fn selectors_match_as_in_kubernetes() {
    let labels = from_value(json!({"pool": "db"})).unwrap();
    let one = |key, operator, values: &[&str]| json!({"matchExpressions": [{"key": key, "operator": operator, "values": values}]});
    let mut both = one("pool", "Exists", &[]);
    both["matchLabels"] = json!({"pool": "web"});
    for (selector, matches) in [
        (json!({}), true),
        (json!({"matchLabels": {"pool": "db"}}), true),
        (json!({"matchLabels": {"pool": "db", "rack": ""}}), false),
        (one("pool", "In", &["web", "db"]), true),
        (one("rack", "In", &["db"]), false),
        (one("pool", "NotIn", &["db"]), false),
        (one("rack", "NotIn", &["db"]), true),
        (one("pool", "Exists", &[]), true),
        (one("rack", "Exists", &[]), false),
        (one("pool", "DoesNotExist", &[]), false),
        (both, false),
    ] {
        let parsed: LabelSelector = from_value(selector.clone()).unwrap();
        assert_eq!(parsed.matches(&labels), matches, "{selector}");
    }
}
