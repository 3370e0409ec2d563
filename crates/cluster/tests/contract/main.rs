//! One contract, two targets: what swimlet asks of an API server, and every answer that it can get.
//!
//! Each case runs against the stand-in and against a real API server with the shipped manifests
//! applied, so that the stand-in cannot drift from it. What no server does on demand (429, HTML,
//! a connection that says nothing) is staged by the same door before both.
//!
//! `cargo test` runs them against the fake API server. `tests/run contract` sets
//! `SWIMLET_TEST_TIER=real`, which runs them against the real one instead.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "helpers of tests are tests; clippy tells them apart by the attribute alone"
)]

mod answers;
mod delay;
mod election;
mod heartbeats;
mod leases;
mod notices;
mod odd;
mod pending;
mod plain;
mod pods;
mod policies;
mod regime;
mod requests;
mod server;
mod support;
mod trust;
mod waiting;
mod watches;
mod watching;
mod writing;

use std::future::Future;
use std::pin::Pin;
use std::process::ExitCode;

use libtest_mimic::{Arguments, Failed, Trial};
use swimlet_rig::ControlPlane;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Mutex;

use self::server::Server;

/// The one real control plane: a case has it for itself, and the last one leaves it to `main`.
static REAL: Mutex<Option<ControlPlane>> = Mutex::const_new(None);

#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    run: fn(Server) -> Pin<Box<dyn Future<Output = ()>>>,
}

macro_rules! cases {
    ($($module:ident { $($case:ident,)+ })+) => {
        &[$($(Case {
            name: concat!(stringify!($module), "::", stringify!($case)),
            run: |server| Box::pin($module::$case(server)),
        },)+)+]
    };
}

const CASES: &[Case] = cases! {
    requests {
        an_object_lives_and_dies,
        a_stale_writer_is_refused,
        a_write_without_a_change_keeps_the_version,
        the_condition_patch_is_guarded_by_version_and_uid,
        the_condition_patch_never_reaches_a_namesake,
        a_json_merge_patch_replaces_all_conditions,
        status_and_the_rest_do_not_touch_one_another,
        events_are_one_storage_and_live_beside_their_object,
    }
    watches {
        a_watch_from_a_version_tells_every_change_in_order,
        a_selected_watch_sees_objects_come_and_go,
        kubes_watcher_begins_with_a_watch_list_too,
    }
    answers {
        an_api_server_that_answers_html_is_none,
        a_write_that_html_answers_is_looked_up,
        without_a_valid_token_nothing_is_written,
        a_token_that_is_rotated_on_disk_is_taken_into_use,
        a_connection_that_says_nothing_is_noticed,
        a_list_that_expires_on_the_way_is_read_anew,
        a_watch_that_breaks_goes_on_where_it_was,
    }
    election {
        a_stopped_leader_is_followed,
        a_leader_without_the_api_server_steps_back,
        one_failed_call_is_no_outage_and_two_are,
    }
    heartbeats {
        a_request_raises_the_generation_and_its_echo_is_reported,
        a_request_for_an_outdated_pod_changes_nothing,
        a_request_that_is_denied_or_undone_fails,
        a_pause_stops_requests,
        a_follower_watches_and_sends_no_request,
        observe_mode_does_not_watch_pods_by_default,
        stalled_requests_are_bounded_and_do_not_delay_marking,
        a_terminal_or_foreign_pod_is_no_agent_pod,
        a_broken_watch_is_reported_and_a_relist_drops_deleted_pods,
        a_forbidden_watch_reports_no_pods_and_keeps_readiness,
        a_control_plane_node_is_reported_after_its_node,
    }
    leases {
        leases_are_read_live,
        a_renewal_after_the_decision_voids_it,
        a_lease_that_was_left_behind_is_none,
        every_question_about_a_lease_is_answered_and_one_too_many_refused,
    }
    notices {
        what_the_judge_wants_known_becomes_events_without_repetition,
    }
    odd {
        an_odd_node_is_taken_for_what_it_is,
        an_odd_lease_is_taken_for_what_it_is,
    }
    pending {
        pods_under_another_writers_unknown_are_marked_only_if_it_is_unreachable,
        an_answer_stops_the_marking_under_another_writers_unknown,
        a_pause_leaves_pods_pending_until_an_operator_or_its_end_marks_them,
        a_hold_leaves_pods_pending_until_an_operator_or_its_end_marks_them,
        observe_leaves_pods_pending_until_an_operator_marks_them,
        an_operator_marks_nothing_on_an_outdated_read,
    }
    delay {
        pods_are_marked_before_the_node,
        a_lease_renewal_stops_the_marking,
        a_status_report_stops_the_marking,
        a_withdrawal_stops_the_marking,
        the_marking_stops_unless_the_judge_confirms_it,
    }
    pods {
        a_new_leader_marks_the_pods_that_the_last_one_left,
        marking_stops_when_the_node_recovers,
        a_pod_that_changes_meanwhile_is_read_again_and_marked,
        a_pod_whose_turn_comes_late_is_marked_only_after_a_fresh_look_at_the_node,
        pods_are_all_marked_through_a_slow_server,
        pods_of_a_node_that_is_held_alive_are_left_alone_for_a_while,
        a_busy_server_is_asked_for_no_more_pods,
        pods_that_hang_keep_no_other_from_being_marked,
        pods_are_listed_from_the_api_servers_cache,
        a_hold_stops_the_marking_of_pods,
        in_the_external_regime_pods_are_marked_at_once,
    }
    policies {
        each_node_is_handled_in_its_own_mode,
        a_new_policy_voids_a_decision_that_is_being_written,
        a_label_that_the_watch_has_not_seen_stops_the_write,
        a_label_that_the_watch_has_not_seen_stops_the_marking_of_pods,
        heartbeat_requests_follow_each_nodes_mode,
    }
    regime {
        the_regime_follows_the_kubelets_leases,
        the_controller_managers_metrics_tell_who_watches,
    }
    trust {
        aggregators_that_start_together_agree_on_one_ca,
        a_broken_or_missing_ca_is_named_and_left_alone,
        a_rotation_is_asked_for_and_kept_in_the_cluster,
        a_pods_token_names_its_node,
        a_deleted_node_is_told_and_its_token_counts_no_more,
    }
    waiting {
        a_busy_server_is_left_alone_and_decisions_are_asked_anew,
        the_newest_decision_wins,
        a_decision_that_is_withdrawn_while_the_node_is_read_is_not_written,
        a_decision_that_is_withdrawn_while_the_node_is_read_is_not_announced,
        a_decision_whose_read_took_too_long_is_not_written,
        a_node_that_cannot_be_written_keeps_no_other_from_it,
        decisions_do_not_outlive_the_leadership_in_which_they_were_made,
        a_leader_that_was_stopped_before_its_patch_writes_nothing_when_it_goes_on,
    }
    watching {
        a_node_that_vanished_before_a_relist_is_told_as_gone,
        a_watch_from_a_version_to_come_is_given_up,
        an_event_that_cannot_be_read_is_got_round,
        an_api_server_that_is_away_at_the_start_is_waited_for,
    }
    writing {
        a_decision_becomes_one_condition_and_the_pods_follow,
        a_ready_that_lands_between_read_and_patch_wins,
        what_is_newer_than_the_evidence_voids_it,
        another_node_of_the_name_is_not_written,
        after_a_call_in_doubt_the_node_is_read_again,
        observe_changes_nothing_and_says_so,
        nothing_is_written_without_leadership_or_in_a_pause,
        a_hold_that_lands_after_the_decision_stops_the_write,
        a_hold_ends_by_itself,
        a_pause_works_while_everything_is_slow,
    }
};

/// What would only cost the real server time: the stand-in's speed is what these need.
const CASES_FOR_THE_STANDIN_ALONE: &[Case] = cases! {
    waiting {
        a_mass_death_is_written_through_a_slow_server,
    }
};

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // The cases mostly wait, so more of them run at once than a small machine has cores.
    arguments.test_threads.get_or_insert(6);
    let mut trials = Vec::new();
    if std::env::var_os("SWIMLET_TEST_TIER").is_some_and(|tier| tier == "real") {
        for &case in CASES {
            let name = format!("real::{}", case.name);
            trials.push(Trial::test(name, move || on_the_real_server(case)));
        }
    } else {
        for &case in CASES.iter().chain(CASES_FOR_THE_STANDIN_ALONE) {
            let name = format!("standin::{}", case.name);
            trials.push(Trial::test(name, move || on_the_standin(case)));
        }
    }
    let conclusion = libtest_mimic::run(&arguments, trials);
    drop(REAL.blocking_lock().take());
    conclusion.exit_code()
}

fn on_the_standin(case: Case) -> Result<(), Failed> {
    runtime()?.block_on(async {
        (case.run)(Server::standin().await).await;
        Ok(())
    })
}

fn on_the_real_server(case: Case) -> Result<(), Failed> {
    runtime()?.block_on(async {
        let mut held = REAL.lock().await;
        if held.is_none() {
            *held = Some(swimlet_fixtures::control_plane::control_plane().await);
        }
        if let Some(cluster) = held.as_ref() {
            (case.run)(Server::real(cluster).await).await;
        }
        Ok(())
    })
}

fn runtime() -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
}
