//! Unhealthy conditions.

use serde_json::{from_value, json};
use swimlet_policy::UnhealthyCondition;

#[test]
fn only_a_valid_entry_has_a_duration() {
    for (type_, status, duration, seconds) in [
        ("Ready", "False", "60s", Some(60)),
        ("Ready", "Unknown", "5m", Some(300)),
        ("KernelDeadlock", "True", "1h2m3s", Some(3723)),
        ("Ready", "False", "59s", None),
        ("Ready", "False", "300", None),
        ("Ready", "False", "90000ms", None),
        ("Ready", "True", "5m", None),
        ("PodNetworkUnhealthy", "True", "5m", None),
    ] {
        let entry = json!({"type": type_, "status": status, "duration": duration});
        let condition: UnhealthyCondition = from_value(entry.clone()).unwrap();
        let valid = condition.valid_duration().map(|it| it.as_secs());
        assert_eq!(valid, seconds, "{entry}");
    }
}
