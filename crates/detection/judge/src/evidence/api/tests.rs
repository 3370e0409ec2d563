//! When the control plane counts as working, and which warnings it causes.

use super::*;
use crate::tests::{at, each_causes};

#[test]
fn only_a_success_after_a_failure_ends_an_outage() {
    use ApiHealth::{Failing, Working};
    let mut api = Api::new(at(0));
    for (time, health, recovers, working_since) in [
        (1, Working, false, 0),
        (2, Failing, false, 0),
        (3, Failing, false, 0),
        (4, Working, true, 4),
        (5, Working, false, 4),
    ] {
        assert_eq!(
            api.set_health(at(time), health).is_some(),
            recovers,
            "{time} s"
        );
        assert_eq!(api.working_since(), at(working_since), "{time} s");
    }
}

#[test]
fn the_cache_is_not_current_before_the_first_list_ends() {
    let mut api = Api::new(at(0));
    api.set_watch(at(1), WatchHealth::Fresh);
    each_causes(&api, Api::is_current, &[|api| api.finish_list(at(2))]);
}

#[test]
fn only_a_leader_warns_of_unsafe_leases_and_only_once() {
    let mut api = Api::new(at(0));
    api.set_regime(RegimeSeen {
        regime: None,
        unsafe_leases: true,
    });
    let warnings = [false, true, true].map(|leads| api.take_unsafe_leases_warning(leads));
    assert_eq!(warnings, [false, true, false]);
}

#[test]
fn slow_leases_or_a_slow_controller_make_swimlet_the_only_detector() {
    each_causes(
        &Api::new(at(0)),
        Api::is_only_detector,
        &[
            |api| api.set_leases_suffice(false),
            |api| api.regime.regime = Some(Regime::Relaxed),
            |api| api.regime.regime = Some(Regime::External),
        ],
    );
}
