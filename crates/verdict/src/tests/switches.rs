//! Each part of the judge that can be switched off is needed: without it the cluster comes
//! to harm from which it is safe with it.

use swimlet_protocol::Role;

use super::fake_cluster::{FakeCluster, key, secs};
use crate::{Limit, Mode, Off, Policy, Profile, Switches};

/// How many writes a cluster sees, with everything on, and with something off.
fn with_and_without(off: Switches, harm: impl Fn(Switches) -> usize) -> (usize, usize) {
    (harm(Switches::default()), harm(off))
}

#[test]
fn without_verification_accusers_alone_kill() {
    let off = Switches {
        verification: false,
        ..Switches::default()
    };
    let (with, without) = with_and_without(off, |switches| {
        let mut cluster = FakeCluster::with_switches(12, &["a", "b", "c"], switches);
        cluster.remove_pods();
        for _ in 0..30 {
            for accuser in ["n1", "n2", "n4", "n6"] {
                cluster.accuse(key(Role::Agent, accuser), "n3", secs(5));
            }
            cluster.run(secs(1));
        }
        cluster.writes.len()
    });
    assert_eq!(with, 0);
    assert!(without > 0);
}

#[test]
fn without_the_baseline_a_path_that_never_worked_kills() {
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
        closed.mute = true;
        cluster.run(secs(60));
        cluster.writes.len()
    });
    assert_eq!((with, without), (0, 1));
}

#[test]
fn without_distinct_accusers_one_host_kills() {
    let off = Switches {
        distinct_accusers: false,
        ..Switches::default()
    };
    let (with, without) = with_and_without(off, |switches| {
        let mut cluster = FakeCluster::with_switches(12, &["a", "b", "c"], switches);
        cluster.remove_pods();
        cluster.aggregators.clear();
        cluster.each((0..12).filter(|index| *index != 1), |host| {
            host.frozen_verifier = true;
        });
        let hidden = cluster.host("n3");
        (hidden.side, hidden.mute) = (1, true);
        cluster.run(secs(60));
        cluster.writes.len()
    });
    assert_eq!((with, without), (0, 1));
}

#[test]
fn without_the_first_brake_a_minority_writes() {
    let off = Switches::default().without(Off::Quorum);
    let (with, without) = with_and_without(off, |switches| {
        let mut cluster = FakeCluster::with_switches(60, &["a", "b", "c"], switches);
        cluster.each(0..31, |host| host.power = false);
        cluster.run(secs(12));
        cluster.writes.len()
    });
    assert_eq!(with, 0);
    assert!(without > 0);
}

#[test]
fn without_the_third_brake_a_zone_is_not_asked_to_confirm() {
    let off = Switches::default().without(Off::ZoneConfirmation);
    let (with, without) = with_and_without(off, |switches| {
        let mut cluster = FakeCluster::with_switches(30, &["a", "b", "c"], switches);
        cluster.each((0..30).filter(|index| index % 3 == 2), |host| {
            host.frozen_verifier = true;
        });
        cluster.each([0, 3, 6, 9], |host| host.power = false);
        cluster.run(secs(12));
        cluster.writes.len()
    });
    assert_eq!((with, without), (0, 4));
}

#[test]
fn without_the_pool_limit_a_pool_exceeds_it_on_witnesses_alone() {
    let off = Switches::default().without(Off::PoolLimit);
    let (with, without) = with_and_without(off, |switches| {
        let mut cluster = FakeCluster::with_switches(30, &["a", "b", "c"], switches);
        for name in ["n3", "n4"] {
            let policy = Policy::new(Mode::Enforce, Profile::Fast).in_pool("db", Limit::Count(1));
            cluster.set_policy(name, Some(policy));
            cluster.kill(name);
        }
        cluster.run(secs(12));
        cluster.writes.len()
    });
    assert_eq!((with, without), (1, 2));
}
