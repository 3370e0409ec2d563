//! Stalls of the leader that are too short to restart its evidence, and as long as the replicas' threshold.

use std::time::Duration;

use swimlet_judge::LATE_MAX;
use swimlet_sim::{Outcome, ScenarioFile, What, run_file};

use crate::outage::{LEASES_OFF, NODE};

const CUT_AT: Duration = Duration::from_secs(5);

/// Runs a cluster in which witnesses lose a live node, so that only its echo prevents a mark. Returns the
/// outcome, and whether a member took a stall for a pause.
fn lose_peers(echo_ms: u64, stalls: &str, seed: u64) -> (Outcome, bool) {
    let text = format!(
        "name = 'a'\nshows = 'b'\nlasts = '20s'\nopen = true\n\
         [topology]\nnodes = 8\n{LEASES_OFF}\
         [[setting]]\nnodes = [{0}]\nwhat.slow_api_server = {{ by = '{echo_ms}ms' }}\n\
         [[fault]]\nat = '{CUT_AT:?}'\nname = 'cut'\n\
         what.partition = {{ target = {{ nodes = [{0}] }}, ports = ['mesh', 'kubelet'] }}\n\
         [[fault]]\n{stalls}\nwhat.freeze = {{ target = 'leader_host', part = 'aggregator' }}\n\
         [[expect]]\nreplicas_stay = {{ of = 'cut' }}\n\
         [[expect]]\ndecided = {{ of = 'cut', verdict = 'mesh_cut_off', within = '15s' }}",
        NODE.0
    );
    let mut was_noticed = false;
    let show =
        |record: &swimlet_sim::Record| was_noticed |= matches!(record.what, What::Suspended { .. });
    let (outcome, _) = run_file(&ScenarioFile::parse(&text).unwrap(), seed, show).unwrap();
    (outcome, was_noticed)
}

/// The kubelet takes nearly all of the 1.5 s that it is allowed, and the stall begins at any moment of its case.
#[test]
fn no_unnoticed_stall_marks_the_replicas_of_a_live_node() {
    for lasts in [LATE_MAX / 4, LATE_MAX / 2, LATE_MAX] {
        for (seed, step) in (1..).zip(0..30) {
            let at = CUT_AT + Duration::from_millis(100) * step;
            for repeats in [
                String::new(),
                format!("every = '{:?}'\ntimes = 4", lasts + lasts / 50),
            ] {
                let stalls = format!("at = '{at:?}'\nfor = '{lasts:?}'\n{repeats}");
                let (outcome, was_noticed) = lose_peers(1_400, &stalls, seed);
                assert_eq!(outcome.failures, [], "seed {seed}: {stalls}");
                assert!(!was_noticed, "seed {seed}: {stalls}");
            }
        }
    }
}

/// Shows that the test above has no other safeguard than the echo.
#[test]
fn an_echo_that_is_later_than_allowed_does_not_prevent_the_mark() {
    let (outcome, _) = lose_peers(1_900, "at = '1s'\nfor = '100ms'", 1);
    assert!(!outcome.summary.replicas.is_empty());
}
