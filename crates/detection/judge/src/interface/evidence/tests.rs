//! The sentences that describe evidence to an operator.

use super::*;
use crate::tests::{at, secs, with};

/// A node that no peer can check, and that has sent no heartbeat for 60 s.
fn unchecked() -> Evidence {
    Evidence {
        began: at(40),
        duration: secs(60),
        ready: None,
        agent: Agent::Silent,
        port: Port::NeverReachable,
        heartbeats: Heartbeats::None,
        heartbeats_silent: secs(60),
        lease: None,
        witnesses: Vec::new(),
        need: 3,
        rounds: 2,
        weakness: None,
        lifecycle: Vec::new(),
    }
}

/// A silent host without a witness.
fn silent() -> Evidence {
    with(&unchecked(), |evidence| evidence.port = Port::Silent)
}

fn witness(number: u64) -> Witness {
    Witness {
        zone: "a".parse().unwrap(),
        host: Some(format!("n{number}").parse().unwrap()),
        member: MemberKey(number),
        aggregator: false,
    }
}

#[test]
fn a_summary_names_one_lifecycle_condition_and_prefers_a_shutdown() {
    use Lifecycle::{Drained, GracefulNodeShutdownInProgress, MaintenancePlanned};
    for (lifecycle, ending) in [
        (vec![], ""),
        (
            vec![Drained, MaintenancePlanned],
            " The Node has the condition Drained.",
        ),
        (
            vec![Drained, GracefulNodeShutdownInProgress],
            " Its status said that the node is shutting down.",
        ),
    ] {
        let summary = Evidence {
            lifecycle,
            ..silent()
        }
        .summary();
        assert_eq!(
            summary,
            format!("No response from this host for 60.0 s.{ending}")
        );
    }
}

#[test]
fn a_summary_names_six_witnesses_and_shows_that_there_are_more() {
    for (count, more) in [(6, ""), (7, ", …")] {
        let witnesses = (1..=count).map(witness).collect();
        let summary = Evidence {
            witnesses,
            ..silent()
        }
        .summary();
        let expected = format!("from {count} hosts (n1, n2, n3, n4, n5, n6{more}) in 2");
        assert!(summary.contains(&expected), "{summary}");
    }
}
