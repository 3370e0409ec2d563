use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use swimlet_policy::Condition;

#[test]
fn the_transition_time_changes_only_with_the_status() {
    let at = |second| Time(Timestamp::from_second(second).unwrap());
    let mut all = Vec::new();
    Condition::new("Released", false, "A", "", at(1)).set_in(&mut all);
    Condition::new("Released", false, "B", "", at(2)).set_in(&mut all);
    assert_eq!(all, [Condition::new("Released", false, "B", "", at(1))]);
    Condition::new("Released", true, "C", "", at(3)).set_in(&mut all);
    assert_eq!(all, [Condition::new("Released", true, "C", "", at(3))]);
}
