use super::*;

fn at(ms: u64) -> Moment {
    Moment::ORIGIN + Duration::from_millis(ms)
}

fn renewed(fingerprint: u64) -> LeaseRead {
    LeaseRead::Renewed {
        fingerprint,
        duration: None,
        may_have_ended: false,
    }
}

/// A read that was in flight when the suspicion opened shows an older Lease. A dead node's last renewal
/// must not look like a heartbeat during the suspicion.
#[test]
fn a_lease_read_from_before_the_suspicion_is_ignored() {
    let mut track = HeartbeatTrack::new(at(0));
    track.start_read(at(1_000));
    track.reset_baseline();
    track.complete_read(at(2_000), renewed(1));
    assert!(
        track.read_is_due(at(2_000), Duration::MAX),
        "it is read again at once"
    );
    track.start_read(at(2_000));
    track.complete_read(at(2_010), renewed(2));
    assert_eq!(track.state_since(at(900)), Heartbeats::Silent);
    // A change between two reads within the suspicion is a heartbeat.
    track.start_read(at(3_000));
    track.complete_read(at(3_010), renewed(3));
    assert_eq!(track.state_since(at(900)), Heartbeats::Moving);
}

#[test]
fn a_lease_read_that_timed_out_is_not_fresh() {
    let mut track = HeartbeatTrack::new(at(0));
    track.reset_baseline();
    track.start_read(at(0));
    track.complete_read(at(10), renewed(1));
    track.start_read(at(5_000));
    let late = at(5_000) + LEASE_READ_TIMEOUT;
    assert!(track.expire(late));
    track.complete_read(late, renewed(1));
    assert!(!track.has_fresh_read(late, Duration::ZERO));
    let again = late + LEASE_RETRY;
    track.start_read(again);
    track.complete_read(again, renewed(1));
    assert!(track.has_fresh_read(again, Duration::ZERO));
}

/// Only a live kubelet creates a Lease, or resumes renewing an abandoned one.
#[test]
fn a_lease_that_appears_is_a_heartbeat() {
    let mut track = HeartbeatTrack::new(at(0));
    track.reset_baseline();
    track.start_read(at(1_000));
    track.complete_read(at(1_010), LeaseRead::None);
    assert_eq!(track.state_since(at(900)), Heartbeats::None);
    track.start_read(at(5_000));
    track.complete_read(at(5_010), renewed(1));
    assert_eq!(track.state_since(at(900)), Heartbeats::Moving);
    assert!(track.silent_for(at(5_010)).is_zero());
}

/// A kubelet that returns from an outage may echo an old request before it renews its Lease.
#[test]
fn a_late_echo_ends_the_silence_without_refuting_newer_evidence() {
    for lease in [renewed(1), LeaseRead::None] {
        let mut track = HeartbeatTrack::new(at(0));
        let read_at = |track: &mut HeartbeatTrack, ms| {
            track.start_read(at(ms));
            track.complete_read(at(ms), lease);
            track.silent_for(at(ms)).as_secs()
        };
        read_at(&mut track, 0);
        assert_eq!(read_at(&mut track, 30_000), 30);
        let (asked_at, seen_at) = (at(1_000), at(30_000));
        track.record_echo(Echo { asked_at, seen_at });
        assert_eq!(read_at(&mut track, 31_000), 1);
        assert_ne!(track.state_since(at(2_000)), Heartbeats::Moving);
    }
}

fn read(track: &mut HeartbeatTrack, ms: u64, lease: LeaseRead) {
    track.start_read(at(ms));
    track.complete_read(at(ms), lease);
}

/// The Lease was read at 0 s.
fn watched(lease: LeaseRead) -> HeartbeatTrack {
    let mut track = HeartbeatTrack::new(at(0));
    read(&mut track, 0, lease);
    track
}

#[test]
fn a_silence_continues_into_the_next_suspicion_only_if_the_lease_is_unchanged() {
    for (fingerprint, silent) in [(1, 30), (2, 0)] {
        let mut track = watched(renewed(1));
        track.reset_baseline();
        read(&mut track, 30_000, renewed(fingerprint));
        assert_eq!(track.silent_for(at(30_000)).as_secs(), silent);
    }
}

#[test]
fn a_status_report_ends_the_silence_of_a_stalled_lease() {
    let mut track = watched(renewed(1));
    track.record_status_report(at(25_000));
    read(&mut track, 30_000, renewed(1));
    assert_eq!(track.silent_for(at(30_000)).as_secs(), 5);
}

#[test]
fn a_client_that_renews_slowly_is_judged_by_its_own_period() {
    let mut track = watched(renewed(1));
    read(&mut track, 60_000, renewed(2));
    assert_eq!(track.two_observed_periods(), HEARTBEAT_UNSEEN);
    read(&mut track, 120_000, renewed(3));
    assert_eq!(track.two_observed_periods().as_secs(), 120);
}

#[test]
fn an_absent_lease_is_neither_overdue_nor_studied() {
    let track = watched(LeaseRead::None);
    assert!(track.period_is_known() && track.missed_two_periods(at(900_000)));
    assert_eq!(track.lease_overdue_since(at(900_000)), None);
}

#[test]
fn one_read_of_a_lease_without_a_duration_shows_no_silence() {
    let track = watched(LeaseRead::Renewed {
        fingerprint: 1,
        duration: Some(Duration::ZERO),
        may_have_ended: false,
    });
    assert!(!track.missed_two_periods(at(0)));
    assert!(!track.has_fresh_read(at(0), Duration::ZERO));
}

#[test]
fn an_early_old_or_slow_read_allows_no_decision() {
    for (asked, answered, now, is_fresh) in [
        (2_000, 5_000, 6_000, true),
        (1_999, 2_000, 2_000, false),
        (2_000, 2_000, 3_001, false),
        (2_000, 6_001, 6_001, false),
    ] {
        let mut track = watched(renewed(1));
        track.start_read(at(asked));
        track.complete_read(at(answered), renewed(1));
        assert_eq!(
            track.has_fresh_read(at(now), Duration::from_secs(2)),
            is_fresh
        );
    }
}

#[test]
fn a_failing_api_server_is_not_flooded_with_reads() {
    let mut track = HeartbeatTrack::new(at(0));
    track.start_read(at(0));
    assert!(!track.read_is_due(at(0), Duration::ZERO));
    track.complete_read(at(0), LeaseRead::Failed);
    assert!(!track.read_is_due(at(999), Duration::ZERO));
    assert!(track.read_is_due(at(1_000), Duration::ZERO));
}

#[test]
fn a_lost_read_does_not_block_the_next_one() {
    let mut track = HeartbeatTrack::new(at(0));
    track.start_read(at(0));
    track.expire(at(10_000));
    assert!(track.read_is_due(at(11_000), Duration::ZERO));
}

#[test]
fn one_missed_renewal_does_not_end_a_proof_of_life() {
    let mut track = watched(renewed(1));
    read(&mut track, 20_000, renewed(1));
    assert_eq!(track.lease_overdue_since(at(20_000)), None);
    read(&mut track, 21_000, renewed(1));
    assert_eq!(track.lease_overdue_since(at(21_000)), Some(at(10_400)));
}

#[test]
fn a_long_lease_never_misses_a_default_renewal() {
    for (duration, is_missed) in [(40, true), (400, false)] {
        let mut track = HeartbeatTrack::new(at(0));
        for time in [at(0), at(11_000)] {
            let read = LeaseRead::Renewed {
                fingerprint: 1,
                duration: Some(Duration::from_secs(duration)),
                may_have_ended: false,
            };
            track.start_read(time);
            track.complete_read(time, read);
        }
        assert_eq!(track.missed_default_renewal(), is_missed);
    }
}
