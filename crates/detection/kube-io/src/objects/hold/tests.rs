use super::*;

#[test]
fn expiry_and_reason_are_parsed_and_an_invalid_value_is_still_a_hold() {
    let end = "2026-12-17T20:00:00Z";
    let cases = [
        // (annotation, expiry, reason, invalid expiry)
        ("", None, "", None),
        ("true", None, "", None),
        ("disk swap", None, "disk swap", None),
        ("3 disks", None, "3 disks", None),
        (end, Some(end), "", None),
        (
            "2026-12-17T21:00+01:00 disk swap",
            Some(end),
            "disk swap",
            None,
        ),
        (
            "until 2026-12-17T20:00Z: disk swap",
            Some(end),
            "disk swap",
            None,
        ),
        (
            "  Until  2026-12-17T20:00Z  disk  ",
            Some(end),
            "disk",
            None,
        ),
        ("until Monday", None, "until Monday", Some("Monday")),
        ("until", None, "until", Some("")),
        (
            "2026-13-40T99:00Z x",
            None,
            "2026-13-40T99:00Z x",
            Some("2026-13-40T99:00Z"),
        ),
        // The time zone is missing.
        (
            "2026-12-17T20:00 x",
            None,
            "2026-12-17T20:00 x",
            Some("2026-12-17T20:00"),
        ),
        ("20:00 x", None, "20:00 x", Some("20:00")),
    ];
    for (text, until, reason, unreadable) in cases {
        let hold = Hold::parse(text).unwrap();
        let until = until.map(|until| until.parse().unwrap());
        assert_eq!(hold.until, until, "{text:?}");
        assert_eq!(hold.reason, reason, "{text:?}");
        assert_eq!(hold.unreadable.as_deref(), unreadable, "{text:?}");
    }
    assert_eq!(Hold::parse("false"), None);
    let endless = Hold::parse(&"x".repeat(100_000)).unwrap();
    assert_eq!(endless.reason.len(), Hold::REASON_CHARS_MAX);
}

#[test]
fn no_reason_changes_the_expiry_of_a_written_hold() {
    let time = "2026-12-17T20:00:00Z";
    for reason in ["disk swap", "false", "until it works", "12:30 swap", time] {
        for until in [None, time.parse().ok()] {
            let hold = Hold::parse(&Hold::value(until, reason)).unwrap();
            assert_eq!(hold.reason.trim_matches('"'), reason);
            assert_eq!((hold.until, hold.unreadable), (until, None), "{reason}");
        }
    }
}
