use serde_json::json;

use super::*;

fn lease(renewed: &str, version: &str, uid: &str) -> Lease {
    let lease = json!({
        "metadata": {"name": "a", "uid": uid, "resourceVersion": version},
        "spec": {"renewTime": renewed, "leaseDurationSeconds": 40},
    });
    serde_json::from_value(lease).unwrap()
}

#[test]
fn the_fingerprint_follows_the_renewal_and_not_the_version() {
    let read = |renewed_at, version, uid| renewed(&lease(renewed_at, version, uid), None);
    let first = read("2026-01-01T00:00:00.000000Z", "1", "u");
    assert_eq!(first, read("2026-01-01T00:00:00.000000Z", "2", "u"));
    assert_ne!(first, read("2026-01-01T00:00:10.000000Z", "3", "u"));
    assert_ne!(first, read("2026-01-01T00:00:00.000000Z", "1", "v"));
    let LeaseRead::Renewed { duration, .. } = first else {
        panic!("{first:?}")
    };
    assert_eq!(duration, Some(Duration::from_secs(40)));
}

/// A kubelet that is restarted without Leases reports its status after its last renewal.
#[test]
fn a_status_report_after_the_last_renewal_means_renewals_may_have_ended() {
    let lease = lease("2026-01-01T00:00:05.300000Z", "1", "u");
    let at = |seconds: i64| Some(1_767_225_600_000_000 + seconds * 1_000_000);
    // Within the same second the order is unknown.
    for (heartbeat, since) in [(None, false), (at(4), false), (at(5), true), (at(20), true)] {
        let read = renewed(&lease, heartbeat);
        let LeaseRead::Renewed { may_have_ended, .. } = read else {
            panic!("{read:?}")
        };
        assert_eq!(may_have_ended, since, "{heartbeat:?}");
    }
}

/// An abandoned Lease must not look like a silent kubelet, and a renewed one must not be ignored.
#[test]
fn a_lease_that_expired_before_the_last_status_report_is_not_in_use() {
    let at = |seconds: i64| 1_767_225_600_000_000 + seconds * 1_000_000;
    let renewed_at = "2026-01-01T00:00:00.000000Z";
    let lease = lease(renewed_at, "1", "u");
    assert_eq!(
        lease
            .spec
            .as_ref()
            .unwrap()
            .renew_time
            .as_ref()
            .unwrap()
            .0
            .as_microsecond(),
        at(0)
    );
    for (heartbeat, in_use) in [
        (None, true),
        (Some(at(-300)), true),
        (Some(at(40)), true),
        (Some(at(41)), false),
        (Some(i64::MAX), false),
    ] {
        assert_eq!(is_in_use(&lease, heartbeat), in_use, "{heartbeat:?}");
    }
    let mut slow = lease.clone();
    slow.spec.as_mut().unwrap().lease_duration_seconds = Some(480);
    assert!(
        is_in_use(&slow, Some(at(300))),
        "relaxed: leases are slower than reports"
    );
    let mut unset = lease.clone();
    unset.spec.as_mut().unwrap().lease_duration_seconds = None;
    assert!(is_in_use(&unset, Some(at(40))) && !is_in_use(&unset, Some(at(41))));
    let mut never = lease;
    never.spec.as_mut().unwrap().renew_time = None;
    assert!(!is_in_use(&never, None));
}
