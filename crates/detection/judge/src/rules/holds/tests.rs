use super::*;
use crate::SeenShare;
use crate::rules::judge;
use crate::tests::{at, each_causes, each_prevents, lasting, secs, since, with};

/// A mark that is due.
#[derive(Clone)]
struct Due {
    facts: Facts,
    limits: Limits,
    mark: Ruling,
    zones_confirm: bool,
}

impl Due {
    fn chance(&self) -> ChanceToObject {
        chance_to_object(&self.facts, self.mark)
    }

    fn held_by(&self) -> Option<Rule> {
        suppressed_by(&self.facts, &self.limits, self.mark, || self.zones_confirm)
    }

    fn is_held(&self) -> bool {
        self.held_by().is_some()
    }
}

/// A crash that nothing holds back, until `change` is applied.
fn crash(change: fn(&mut Due)) -> Due {
    let facts = Facts::crashed();
    let limits = Limits {
        is_on_hold: false,
        is_paused: false,
        has_shared_cause: false,
        have_most_kubelets_failed: false,
        is_partitioned: false,
        seen: SeenShare { alive: 6, of: 10 },
        is_quorum_confirmed: true,
        is_pool_full: false,
        do_too_many_hang: false,
        has_several_zones: true,
    };
    let due = Due {
        mark: judge(&facts).unwrap(),
        facts,
        limits,
        zones_confirm: false,
    };
    assert_eq!((due.held_by(), due.chance()), (None, ChanceToObject::Given));
    with(&due, change)
}

#[test]
fn a_request_that_a_stalled_watch_may_hide_is_no_chance_to_object() {
    let due = crash(|due| due.facts.kubelet.unanswered.signs.watch_may_be_stalled = true);
    assert_eq!(due.chance(), ChanceToObject::AwaitsRenewal);
}

#[test]
fn a_mark_waits_for_an_echo_in_transit_but_not_for_ever() {
    let pending = crash(|due| due.facts.kubelet.request = PodRequest::Pending);
    assert_eq!(pending.chance(), ChanceToObject::AwaitsEcho);
    let due = crash(|due| due.facts.kubelet.echo = PodEcho::InTransit);
    each_prevents(
        &due,
        |due| due.chance() == ChanceToObject::AwaitsEcho,
        &[
            |due| due.facts.kubelet.request = PodRequest::Impossible,
            |due| due.mark.silence = since(54),
            |due| due.facts.missing_proof = Facts::cut_off_from_api().missing_proof,
        ],
    );
}

#[test]
fn the_time_before_an_election_or_in_an_api_outage_is_no_chance_to_object() {
    let mut due = crash(|due| due.mark.silence = since(40));
    due.facts.kubelet.echo = PodEcho::InTransit;
    for (could_ask_for, chance) in [
        (45, ChanceToObject::AwaitsEcho),
        (49, ChanceToObject::AwaitsRenewal),
        (50, ChanceToObject::Given),
    ] {
        due.facts.kubelet.could_be_asked = lasting(could_ask_for);
        assert_eq!(due.chance(), chance);
    }
}

#[test]
fn a_silent_kubelet_does_not_override_an_operator() {
    let mut due = crash(|due| due.facts.kubelet.set_silent(Silent::ByBreakerWait));
    due.limits.is_paused = true;
    assert_eq!(due.held_by(), Some(Rule::Paused));
    due.limits.is_on_hold = true;
    assert_eq!(due.held_by(), Some(Rule::Hold));
    due.facts.turn_off(Off::Operator);
    assert_eq!(due.held_by(), None);
}

#[test]
fn a_leader_in_a_minority_marks_nothing_that_a_partition_could_explain() {
    let mut due = crash(|due| due.limits.seen.alive = 5);
    assert_eq!(due.held_by(), Some(Rule::BrakeMinority));
    each_prevents(
        &due,
        Due::is_held,
        &[
            |due| due.mark.rule = Rule::AgentSaysKubeletFails,
            |due| due.facts.kubelet.set_silent(Silent::ByBreakerWait),
            |due| due.facts.turn_off(Off::Quorum),
        ],
    );
    due.facts.kubelet.set_silent(Silent::ByBreakerWait);
    due.mark.rule = Rule::HeartbeatExpired;
    assert!(due.is_held(), "heartbeats alone lift no breaker");
}

#[test]
fn without_any_agent_only_expired_heartbeats_need_no_quorum() {
    let due = crash(|due| due.limits.seen = SeenShare::default());
    each_prevents(
        &due,
        Due::is_held,
        &[|due| due.mark.rule = Rule::HeartbeatExpired],
    );
}

#[test]
fn a_shutdown_lifts_a_breaker_only_after_the_wait_and_outside_a_partition() {
    let mut due = crash(|due| due.limits.seen.alive = 5);
    (due.facts.is_shutting_down, due.mark.silence) = (true, since(85));
    each_causes(
        &due,
        Due::is_held,
        &[
            |due| due.mark.verdict = Verdict::HeartbeatSilent,
            |due| due.facts.is_shutting_down = false,
            |due| due.mark.silence = since(86),
            |due| due.limits.is_partitioned = true,
        ],
    );
}

#[test]
fn the_grace_period_does_not_cut_short_a_request_through_the_node() {
    let due = crash(|due| {
        due.facts.kubelet.echo = PodEcho::NotAwaited;
        due.facts.kubelet.node_try = Some(lasting(46));
        due.mark.silence = since(50);
    });
    each_prevents(
        &due,
        |due| due.chance() == ChanceToObject::Given,
        &[|due| due.facts.kubelet.node_try = Some(lasting(45))],
    );
}

/// The leader does not ask through the Node while the pod can be asked, so that wait would never end.
#[test]
fn only_a_host_that_answers_waits_for_a_request_through_its_node() {
    each_causes(
        &crash(|due| due.facts.kubelet.may_answer_through_node = true),
        |due| due.chance() == ChanceToObject::AwaitsEcho,
        &[
            |due| due.mark.verdict = Verdict::KubeletDown,
            |due| due.mark.verdict = Verdict::ApiCutOff,
        ],
    );
}

#[test]
fn neither_a_full_pool_nor_an_unconfirmed_zone_blocks_what_kubernetes_would_mark() {
    for due in [
        crash(|due| due.limits.is_pool_full = true),
        crash(|due| due.facts.extent = Extent::Many),
    ] {
        each_prevents(
            &due,
            Due::is_held,
            &[
                |due| due.facts.kubelet.set_silent(Silent::ByBreakerWait),
                |due| due.mark.verdict = Verdict::HeartbeatSilent,
            ],
        );
    }
}

#[test]
fn a_flapping_quorum_does_not_postpone_a_mark_that_no_partition_explains() {
    fn waits(due: &Due) -> bool {
        let recent = with(&Disruptions::default(), |recent| recent.lost_quorum = true);
        stale_view(&due.facts, recent, Some(due.mark))
    }
    each_prevents(
        &crash(|_| ()),
        waits,
        &[
            |due| due.facts.kubelet.set_silent(Silent::ByBreakerWait),
            |due| due.mark.rule = Rule::AgentSaysKubeletFails,
        ],
    );
}

/// A kubelet that has lost the API server together with many others.
fn one_of_many() -> Due {
    crash(|due| {
        due.facts = Facts::cut_off_from_api();
        due.mark = judge(&due.facts).unwrap();
        due.limits.has_shared_cause = true;
    })
}

#[test]
fn a_shared_cause_holds_only_nodes_whose_pods_may_still_serve() {
    assert!(!crash(|due| due.limits.has_shared_cause = true).is_held());
    let mut due = with(&one_of_many(), |due| {
        due.mark.verdict = Verdict::KubeletDown
    });
    each_causes(
        &due,
        Due::is_held,
        &[
            |due| due.facts.kubelet.has_host_lost_api = true,
            |due| due.limits.have_most_kubelets_failed = true,
        ],
    );
    due.limits.have_most_kubelets_failed = true;
    due.facts.has_recently_lost_agent_and_kubelet = true;
    assert!(!due.is_held(), "its containers have probably stopped too");
}

#[test]
fn a_shared_cause_expires_only_for_a_kubelet_that_ignores_requests() {
    for (silent, until, is_held) in [
        (Silent::ByRequest, 649, true),
        (Silent::ByRequest, 650, false),
        (Silent::ByHeartbeats, 650, true),
    ] {
        let mut due = one_of_many();
        due.facts.kubelet.set_silent(silent);
        due.facts.fail_until(until);
        assert_eq!(due.is_held(), is_held, "{silent:?} until {until} s");
    }
    for (ignored_for, is_held) in [(45, true), (46, false)] {
        let mut due = one_of_many();
        due.facts.expiry = Some(Expiry {
            silence: Silence::between(at(0), at(900)),
            through_pod: secs(ignored_for),
            through_node: None,
            missed_renewals: true,
        });
        assert_eq!(due.is_held(), is_held, "last resort, {ignored_for} s");
    }
}
