use super::*;

fn member(i: u64, role: Role) -> Member {
    let record = MemberRecord {
        role,
        name: format!("m{i}").parse().unwrap(),
        generation: Generation(i),
        zone: Zone::default(),
        addresses: swimlet_protocol::Bounded::default(),
        kubelet_port: 0,
    };
    Member::new(
        MemberKey(i),
        Arc::new(record),
        Incarnation(0),
        Moment::ORIGIN,
    )
}

fn table() -> Table {
    Table::new(MemberKey(0), None, 7)
}

fn set(table: &mut Table, key: u64, state: MemberState) {
    table.update(MemberKey(key), |member| member.state = state);
}

/// Sharing saves memory in a simulation, but must not leak one member's knowledge to another.
#[test]
fn tables_share_a_record_only_if_it_is_equal() {
    let commons = Commons::default();
    let [a, b] = [8, 9].map(|owner| Table::new(MemberKey(owner), Some(commons.clone()), 7));
    let share = |table: &Table, generation| {
        let mut record = member(1, Role::Agent).record;
        Arc::make_mut(&mut record).generation = Generation(generation);
        table.share(MemberKey(1), record)
    };
    assert!(Arc::ptr_eq(&share(&a, 1), &share(&b, 1)));
    assert_eq!(share(&a, 2).generation, Generation(2));
    assert_eq!(share(&b, 1).generation, Generation(1));
}

#[test]
fn the_digest_ignores_gone_members_and_suspicion() {
    let (mut a, mut b) = (table(), table());
    for i in 1..=3 {
        assert!(a.insert(member(i, Role::Agent)));
    }
    for i in [3, 1] {
        assert!(b.insert(member(i, Role::Agent)));
    }
    assert_ne!(a.digest(), b.digest());
    set(&mut a, 1, MemberState::Suspect);
    set(&mut a, 2, MemberState::Down);
    assert_eq!(
        a.digest(),
        b.digest(),
        "Suspect counts as Alive, and Down is excluded"
    );
    set(&mut a, 2, MemberState::Alive);
    assert_ne!(a.digest(), b.digest());
    a.remove(MemberKey(2));
    assert_eq!(a.digest(), b.digest());
}

#[test]
fn the_aggregator_list_excludes_gone_members() {
    let mut table = table();
    assert!(table.insert(member(7, Role::Aggregator)));
    assert!(table.insert(member(5, Role::Aggregator)));
    assert!(table.insert(member(6, Role::Agent)));
    assert_eq!(table.aggregators(), [MemberKey(5), MemberKey(7)]);
    set(&mut table, 5, MemberState::Left);
    assert_eq!(table.aggregators(), [MemberKey(7)]);
    assert_eq!(table.longest_gone(), Some(MemberKey(5)));
    set(&mut table, 5, MemberState::Alive);
    assert_eq!(table.aggregators(), [MemberKey(5), MemberKey(7)]);
    assert_eq!(table.longest_gone(), None);
}

#[test]
fn cached_state_counts_match_the_entries() {
    let mut table = table();
    for i in 1..=9 {
        assert!(table.insert(member(i, Role::Agent)));
    }
    set(&mut table, 1, MemberState::Suspect);
    for i in 2..=4 {
        set(&mut table, i, MemberState::Down);
    }
    set(&mut table, 4, MemberState::Left);
    set(&mut table, 3, MemberState::Alive);
    table.remove(MemberKey(2));
    table.remove(MemberKey(9));
    for state in [
        MemberState::Alive,
        MemberState::Suspect,
        MemberState::Down,
        MemberState::Left,
    ] {
        let matching = table.members().filter(|member| member.state == state);
        assert_eq!(table.count(state), matching.count(), "{state}");
    }
    assert_eq!(table.count(MemberState::Alive), 5);
}

#[test]
fn an_entry_takes_32_bytes() {
    assert_eq!(size_of::<Option<Entry>>(), 32);
}

/// Memory must not grow in a cluster whose nodes are replaced continuously.
#[test]
fn removed_members_free_their_ids_and_extras() {
    let mut table = table();
    for i in 1..100 {
        assert!(table.insert(member(i, Role::Agent)));
        assert!(table.add_to_rings(MemberKey(i)));
        table.record_contact(MemberKey(i), Moment::ORIGIN);
        if i > 10 {
            let gone = MemberKey(i - 10);
            assert!(table.remove_from_rings(gone));
            assert!(table.remove(gone).is_some());
            assert_eq!(
                (
                    table.member(gone).map(|m| m.key),
                    table.remove_from_rings(gone)
                ),
                (None, false)
            );
        }
    }
    assert_eq!((table.len(), table.members().count()), (10, 10));
    assert_eq!(
        (table.members.len(), table.directory.index().end()),
        (12, 12)
    );
    assert_eq!(table.extras.len(), 10);
    assert_eq!(
        table.observers_of(MemberKey(95)).len(),
        10,
        "the table's owner is an observer too"
    );
}

#[test]
fn sample_picks_evenly_among_live_members_that_match_the_filter() {
    use rand::SeedableRng;
    let mut rng = rand::rngs::Xoshiro256PlusPlus::seed_from_u64(7);
    let mut table = table();
    for i in 1..=40 {
        assert!(table.insert(member(i, Role::Agent)));
        if i > 4 {
            set(&mut table, i, MemberState::Left);
        }
    }
    let mut drawn = BTreeMap::new();
    for _ in 0..300 {
        let key = table.sample(&mut rng, |key| key != MemberKey(2)).unwrap();
        *drawn.entry(key.0).or_insert(0) += 1;
    }
    assert_eq!(drawn.keys().copied().collect::<Vec<_>>(), [1, 3, 4]);
    assert!(drawn.values().all(|&times| times > 60), "{drawn:?}");
    assert_eq!(table.sample(&mut rng, |_| false), None);
}

#[test]
fn an_address_has_one_owner() {
    let mut table = table();
    let address = |port| SocketAddr::from(([10, 0, 0, 1], port));
    let (a, b) = (MemberKey(1), MemberKey(2));
    for (i, port) in [(1, 1), (2, 1)] {
        let mut member = member(i, Role::Agent);
        let record = Arc::make_mut(&mut member.record);
        record.addresses = swimlet_protocol::Bounded::fill(&mut [address(port)].into_iter());
        assert!(table.insert(member));
    }
    assert_eq!(table.claim_addresses(a, &[], &[address(1)]), []);
    assert_eq!(
        table.claim_addresses(b, &[], &[address(1)]),
        [(address(1), a)]
    );
    assert_eq!(table.claim_addresses(a, &[address(1)], &[address(2)]), []);
    assert_eq!(table.claim_addresses(b, &[address(1)], &[address(1)]), []);
}
