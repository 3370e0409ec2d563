use serde_json::{from_value, json};
use swimlet_policy::Limit;

#[test]
fn a_percentage_rounds_up() {
    let of = |percent, pool| Limit::Percent(percent).of(pool);
    assert_eq!([of(10, 3), of(10, 10), of(10, 11)], [1, 1, 2]);
    assert_eq!([of(0, 9), of(100, 9), of(50, 0)], [0, 9, 0]);
    assert_eq!(Limit::Count(2).of(100), 2);
}

#[test]
fn only_counts_and_percentages_parse() {
    for good in [json!(0), json!(7), json!("0%"), json!("100%")] {
        assert_eq!(json!(from_value::<Limit>(good.clone()).unwrap()), good);
    }
    for bad in [json!(-1), json!("7"), json!("101%"), json!("1.5%")] {
        assert!(from_value::<Limit>(bad.clone()).is_err(), "{bad}");
    }
}
