//! Each test turns off one safeguard, and shows the mark that it prevents.

use swimlet_judge::{Limit, Mode, Off, Policy, Profile, Switches};
use swimlet_protocol::Role;

use super::fake_cluster::{FakeCluster, key, secs};

/// The number of marks with all safeguards on, and with the switches `off`.
fn with_and_without(off: Switches, count_marks: impl Fn(Switches) -> usize) -> (usize, usize) {
    (count_marks(Switches::default()), count_marks(off))
}

#[test]
fn without_verification_accusations_alone_mark_a_live_node() {
    let off = Switches {
        verification: false,
        ..Switches::default()
    };
    let (with, without) = with_and_without(off, |switches| {
        let mut cluster = FakeCluster::with_switches(12, &["a", "b", "c"], switches);
        cluster.host("n3").stalled_watch = true;
        for _ in 0..30 {
            for accuser in ["n1", "n2", "n4", "n6"] {
                cluster.accuse(key(Role::Agent, accuser), "n3", secs(5));
            }
            cluster.run(secs(1));
        }
        cluster.marked_nodes()
    });
    assert_eq!(with, 0);
    assert!(without > 0);
}

#[test]
fn without_the_baseline_a_path_that_never_worked_marks_a_live_node() {
    let off = Switches {
        baseline: false,
        ..Switches::default()
    };
    let (with, without) = with_and_without(off, |switches| {
        let mut cluster = FakeCluster::with_switches(12, &["a", "b", "c"], switches);
        cluster.remove_pods();
        let closed = cluster.host("n3");
        (closed.agent_baseline, closed.port_baseline) = (false, false);
        (closed.mesh_blocked, closed.port_blocked) = (true, true);
        closed.heartbeats_stopped = true;
        cluster.run(secs(60));
        cluster.marked_nodes()
    });
    assert_eq!((with, without), (0, 1));
}

#[test]
fn without_distinct_accusers_one_witness_marks_a_live_node() {
    let off = Switches {
        distinct_accusers: false,
        ..Switches::default()
    };
    let (with, without) = with_and_without(off, |switches| {
        let mut cluster = FakeCluster::with_switches(12, &["a", "b", "c"], switches);
        cluster.remove_pods();
        cluster.aggregators.clear();
        cluster.update_hosts((0..12).filter(|index| *index != 1), |host| {
            host.frozen_verifier = true;
        });
        let isolated = cluster.host("n3");
        (isolated.side, isolated.heartbeats_stopped) = (1, true);
        cluster.run(secs(60));
        cluster.marked_nodes()
    });
    assert_eq!((with, without), (0, 1));
}

#[test]
fn without_the_quorum_breaker_a_minority_marks_nodes() {
    let off = Switches::default().without(Off::Quorum);
    let (with, without) = with_and_without(off, |switches| {
        let mut cluster = FakeCluster::with_switches(60, &["a", "b", "c"], switches);
        cluster.update_hosts(0..31, |host| host.power = false);
        cluster.run(secs(12));
        cluster.marked_nodes()
    });
    assert_eq!(with, 0);
    assert!(without > 0);
}

#[test]
fn without_zone_confirmation_a_mass_failure_is_marked_unconfirmed() {
    let off = Switches::default().without(Off::ZoneConfirmation);
    let (with, without) = with_and_without(off, |switches| {
        let mut cluster = FakeCluster::with_switches(30, &["a", "b", "c"], switches);
        cluster.update_hosts((0..30).filter(|index| index % 3 == 2), |host| {
            host.frozen_verifier = true;
        });
        cluster.update_hosts([0, 3, 6, 9], |host| host.power = false);
        cluster.run(secs(12));
        cluster.marked_nodes()
    });
    assert_eq!((with, without), (0, 4));
}

#[test]
fn without_the_pool_limit_a_pool_exceeds_it_on_witnesses_alone() {
    let off = Switches::default().without(Off::PoolLimit);
    let (with, without) = with_and_without(off, |switches| {
        let mut cluster = FakeCluster::with_switches(30, &["a", "b", "c"], switches);
        for name in ["n3", "n4"] {
            let policy = Policy::new(Mode::Enforce, Profile::Default).in_pool(
                "db",
                Limit::Count(1),
                Mode::Enforce,
            );
            cluster.set_policy(name, Some(policy));
            cluster.kill(name);
        }
        cluster.run(secs(12));
        cluster.marked_nodes()
    });
    assert_eq!((with, without), (1, 2));
}
