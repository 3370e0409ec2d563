use super::*;

const NOW: u32 = 500_000;

fn uid(text: impl ToString) -> UidHash {
    UidHash::of(&text.to_string())
}

/// The list of an aggregator that observed these deletions in `hour`.
fn with_deleted(deleted: &[&str], hour: u32) -> RevocationList {
    let mut list = RevocationList::default();
    for name in deleted {
        list.revoke(uid(name), hour);
    }
    list
}

/// Applies the response of `server` to `client`, and returns the number of hours transferred.
fn fetch(
    client: &mut RevocationList,
    server: &RevocationList,
    apply: impl Fn(&mut RevocationList, RevokedHour),
) -> usize {
    let hours = server.differing_hours(&client.digests());
    let count = hours.len();
    hours.into_iter().for_each(|hour| apply(client, hour));
    count
}

fn as_agent(list: &mut RevocationList, hour: RevokedHour) {
    list.replace(hour);
}

fn as_aggregator(list: &mut RevocationList, hour: RevokedHour) {
    list.merge(hour, NOW);
}

/// A steady state must transfer nothing, and a Node that an etcd restore brings back must be
/// accepted again.
#[test]
fn an_agent_mirrors_its_aggregator_and_fetches_only_changed_hours() {
    let mut aggregator = with_deleted(&["a"], NOW - 3);
    aggregator.revoke(uid("b"), NOW);
    let mut agent = with_deleted(&["of another aggregator"], NOW - 9);
    assert_eq!(fetch(&mut agent, &aggregator, as_agent), 3);
    assert!(agent.is_revoked(uid("a")) && agent.is_revoked(uid("b")) && agent.len() == 2);
    assert_eq!(fetch(&mut agent, &aggregator, as_agent), 0);

    aggregator.revoke(uid("c"), NOW);
    assert_eq!(fetch(&mut agent, &aggregator, as_agent), 1);
    assert!(agent.is_revoked(uid("c")));
    aggregator.record_present(uid("a"));
    assert_eq!(fetch(&mut agent, &aggregator, as_agent), 1);
    assert!(!agent.is_revoked(uid("a")) && agent.is_revoked(uid("b")));
}

/// One aggregator's wrong entry must not revoke a live Node, and a restart must not lose the list.
#[test]
fn aggregators_merge_revocations_except_for_existing_nodes() {
    let mut wrong = with_deleted(&["gone", "alive"], NOW - 1);
    let mut right = with_deleted(&["gone", "gone too"], NOW);
    right.record_present(uid("alive"));
    fetch(&mut right, &wrong, as_aggregator);
    assert!(!right.is_revoked(uid("alive")) && right.len() == 2);
    fetch(&mut wrong, &right, as_aggregator);
    assert!(wrong.is_revoked(uid("gone too")));
    // Both recorded this deletion, in different hours, and converge on the later one.
    assert_eq!(right.hour_of(uid("gone")), Some(NOW));
    assert_eq!(wrong.hour_of(uid("gone")), Some(NOW));

    let mut restarted = RevocationList::default();
    fetch(&mut restarted, &right, as_aggregator);
    assert_eq!(fetch(&mut restarted, &right, as_aggregator), 0);
    assert_eq!(restarted.len(), 2);
    // A Node that is merely no longer listed is not revoked, but another aggregator can now revoke
    // it.
    right.forget_present(uid("alive"));
    assert!(!right.is_revoked(uid("alive")));
    fetch(&mut right, &with_deleted(&["alive"], NOW), as_aggregator);
    assert!(right.is_revoked(uid("alive")));
}

#[test]
fn expired_revocations_are_removed_and_future_hours_are_clamped() {
    let mut list = with_deleted(&["old"], NOW - 74);
    list.revoke(uid("young"), NOW - 73);
    list.remove_expired(NOW);
    assert!(!list.is_revoked(uid("old")) && list.is_revoked(uid("young")));
    fetch(&mut list, &with_deleted(&["old"], NOW - 74), as_aggregator);
    assert!(!list.is_revoked(uid("old")));
    fetch(
        &mut list,
        &with_deleted(&["ahead"], NOW + 900),
        as_aggregator,
    );
    assert_eq!(list.hour_of(uid("ahead")), Some(NOW));
}

/// Memory stays bounded under constant Node churn.
#[test]
fn a_full_list_evicts_the_oldest_hour_and_counts_the_drops() {
    let mut list = RevocationList::default();
    for hour in 0..3 {
        for number in 0..30_000 {
            list.revoke(uid(format!("{hour}-{number}")), NOW + hour);
        }
    }
    assert_eq!((list.len(), list.dropped()), (60_000, 30_000));
    assert!(!list.is_revoked(uid("0-7")) && list.is_revoked(uid("2-29999")));
    list.revoke(uid("one too many"), NOW + 2);
    assert_eq!((list.len(), list.dropped()), (60_000, 30_001));
}
