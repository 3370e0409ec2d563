//! Contract tests of the Kubernetes client: its requests, and the responses that it must handle.
//!
//! The same cases run against the fake API server and against a real one with the shipped
//! manifests, so that the fake cannot drift. In both, one proxy injects faults such as 429, HTML
//! pages and dead connections.
//!
//! `cargo test` uses the fake API server. `tests/run contract` sets `SWIMLET_TEST_TIER=real`, which
//! selects the real one.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "test helpers may panic"
)]

mod api_failures;
mod election;
mod endpoints;
mod heartbeats;
mod leases;
mod long_waits;
mod mark_delay;
mod marking;
mod memory;
mod mode_switch;
mod node_requests;
mod node_watch;
mod notices;
mod pending_pods;
mod pods;
mod policies;
mod raw_api;
mod refused_marks;
mod regime;
mod replicas;
mod request_semantics;
mod restores;
mod server;
mod support;
mod trust;
mod unusual_objects;
mod watch_semantics;
mod write_queue;

use std::future::Future;
use std::pin::Pin;
use std::process::ExitCode;

use libtest_mimic::{Arguments, Failed, Trial};
use swimlet_rig::ControlPlane;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Mutex;

use self::server::Server;

/// The aggregator's allocator, for the cases that measure memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The real control plane. Cases use it one at a time, and `main` stops it.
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
    // First, so that the other cases run while these wait.
    long_waits {
        a_rotated_token_file_is_reloaded,
        pods_are_marked_although_each_node_read_is_slow,
        a_black_holed_connection_ends_leadership_and_makes_the_cache_stale,
        a_watch_from_a_future_version_causes_a_relist,
        a_pod_that_is_ready_again_is_reported_and_waits_for_the_next_order,
        html_responses_end_leadership_and_writes_until_the_server_recovers,
    }
    request_semantics {
        objects_can_be_created_read_replaced_and_deleted,
        an_update_with_a_stale_resource_version_conflicts,
        a_write_without_a_change_keeps_the_version,
        the_condition_patch_is_guarded_by_version_and_uid,
        the_condition_patch_does_not_apply_to_a_recreated_node,
        a_json_merge_patch_replaces_all_conditions,
        the_status_subresource_and_the_main_resource_are_written_separately,
        both_event_apis_share_storage_and_require_the_objects_namespace,
        the_last_manager_to_change_a_pods_ready_status_owns_it,
        a_list_is_paged_and_selects_by_sets_of_labels,
    }
    watch_semantics {
        a_watch_from_a_version_delivers_every_change_in_order,
        an_object_that_leaves_a_watchs_selector_is_delivered_as_deleted,
    }
    api_failures {
        the_node_is_read_back_after_an_html_response_to_its_patch,
        without_a_valid_token_no_node_is_marked,
        an_expired_list_is_restarted,
        a_broken_watch_resumes_without_a_new_list,
        a_silent_control_plane_node_moves_the_watches_and_is_no_outage,
    }
    election {
        a_stopped_leader_is_replaced,
        a_pause_outlasts_the_deletion_of_the_lease,
        the_leader_ends_a_pause_at_its_expiry,
        an_older_lease_shows_a_restore_of_etcd_until_it_has_caught_up,
        a_leader_that_loses_the_api_server_stops_leading,
        one_failed_call_is_no_outage_and_two_are,
        the_time_before_the_first_response_is_no_outage,
    }
    mode_switch {
        observe_stops_a_mark_in_flight_and_enforce_resumes,
        observe_stops_the_pods_of_a_marked_node,
        an_invalid_mode_means_observe_and_a_failed_read_changes_nothing,
        an_aggregator_that_started_in_observe_mode_stays_there,
    }
    endpoints {
        a_mode_switch_stops_a_pass_that_has_begun,
        only_the_conditions_of_a_marked_pods_endpoint_change,
        services_that_must_keep_the_endpoint_are_skipped,
        a_failed_worker_causes_no_slice_request_and_does_not_count_as_a_live_endpoint,
        a_controller_that_is_faster_leaves_nothing_to_write,
        a_slice_that_changes_meanwhile_is_read_again,
        a_pod_that_is_ready_again_keeps_its_endpoint,
        a_new_order_stops_the_marking,
        a_heartbeat_that_the_watch_has_not_seen_stops_the_marking,
        endpoints_wait_for_the_end_of_a_pause,
        endpoints_wait_for_the_end_of_a_hold,
        a_new_leader_marks_endpoints_only_in_enforce_mode,
        endpoints_do_not_wait_for_a_delayed_node_mark,
        a_server_error_is_retried_and_a_denial_is_not,
        a_pod_that_cannot_be_marked_does_not_delay_other_endpoints,
    }
    heartbeats {
        a_request_raises_the_generation_and_its_echo_is_reported,
        a_request_to_a_restored_pod_raises_the_generation,
        a_request_for_an_outdated_pod_changes_nothing,
        a_request_that_is_denied_or_undone_fails,
        an_aborted_request_is_repeated_and_stored_once,
        a_repeat_fails_if_another_change_raised_the_generation,
        a_request_that_is_always_aborted_fails_after_four_repeats,
        a_pause_stops_requests,
        a_follower_watches_and_sends_no_request,
        observe_mode_does_not_watch_pods_by_default,
        stalled_requests_are_bounded_and_do_not_delay_marking,
        a_terminal_or_foreign_pod_is_no_agent_pod,
        a_broken_watch_is_reported_and_a_relist_drops_deleted_pods,
        a_forbidden_watch_reports_no_pods_and_keeps_readiness,
        a_control_plane_node_is_reported_after_its_node,
    }
    node_requests {
        a_request_changes_one_field_and_its_reset_is_reported,
        a_request_fails_if_the_node_changes_or_is_not_eligible,
        requests_are_off_in_observe_mode_and_by_the_setting,
        a_pod_that_does_not_run_is_reported_with_its_state,
    }
    leases {
        leases_are_read_live,
        a_lease_renewal_after_the_decision_prevents_the_mark,
        an_abandoned_lease_counts_as_no_lease,
        every_lease_read_gets_a_result_and_excess_reads_are_rejected,
    }
    notices {
        notices_become_deduplicated_events,
    }
    unusual_objects {
        unusual_nodes_are_marked_or_skipped_as_their_fields_require,
        an_unusual_lease_is_in_use_only_with_a_current_renew_time,
    }
    pending_pods {
        pods_under_another_writers_unknown_are_marked_only_if_it_is_unreachable,
        an_answer_stops_the_marking_under_another_writers_unknown,
        a_pause_leaves_pods_pending_until_an_operator_or_its_end_marks_them,
        a_hold_leaves_pods_pending_until_an_operator_or_its_end_marks_them,
        observe_leaves_pods_pending_until_an_operator_marks_them,
        an_operator_marks_nothing_on_an_outdated_read,
    }
    mark_delay {
        annotated_and_selected_pods_wait_for_the_node,
        the_watch_follows_the_pods_that_delay_their_node,
        pods_are_marked_before_the_node,
        a_lease_renewal_stops_the_marking,
        a_status_report_stops_the_marking,
        another_order_stops_the_marking,
        pods_are_watched_only_while_some_delay_is_under_40_s,
    }
    pods {
        a_new_leader_marks_the_pods_that_its_predecessor_missed,
        marking_stops_when_the_node_recovers,
        a_pod_that_changes_meanwhile_is_read_again_and_marked,
        the_node_is_read_again_before_a_delayed_pod_patch,
        pods_are_all_marked_through_a_slow_server,
        a_429_suspends_the_marking_of_pods,
        hanging_pod_patches_do_not_block_other_pods,
        pods_are_listed_from_the_api_servers_cache,
        a_hold_stops_the_marking_of_pods,
    }
    replicas {
        only_pods_whose_services_can_spare_them_leave_early,
        a_pods_own_conditions_keep_it_in_a_service_that_could_spare_it,
        an_outdated_pod_waits_only_if_its_daemon_set_would_delete_it,
        a_waiting_pod_leaves_once_another_endpoint_is_ready,
        an_endpoint_on_a_deleted_node_does_not_count,
        every_service_and_every_page_of_slices_counts,
        lists_in_quick_succession_reuse_a_resource_version,
        failed_nodes_share_the_reads_of_their_own_services,
        no_request_is_made_without_an_order,
        pods_wait_while_a_read_is_forbidden,
    }
    refused_marks {
        a_refused_mark_is_reported_and_repeated,
        only_the_second_step_waits_for_a_slow_webhook,
        an_operator_waits_for_a_slow_webhook,
    }
    restores {
        a_healthy_pod_gets_its_former_condition,
        a_new_leader_restores_only_our_marks_of_pods_that_may_leave_early,
        a_mark_whose_response_is_lost_is_counted_and_restored,
        a_mark_in_flight_when_the_host_returns_is_restored,
        a_restored_pod_whose_containers_are_not_ready_is_marked_again,
        a_restore_is_repeated_after_a_server_error,
        nothing_is_restored_if_the_node_has_another_boot_id,
        nothing_is_restored_on_a_node_that_is_out_of_service,
        nothing_is_restored_while_a_fence_acts,
        nothing_is_restored_just_after_a_fence_has_acted,
        a_fence_that_has_not_acted_in_this_failure_stops_no_restore,
    }
    policies {
        each_node_is_handled_in_its_own_mode,
        a_policy_change_supersedes_a_decision_in_flight,
        a_label_that_the_watch_has_not_seen_stops_the_write,
        a_label_that_the_watch_has_not_seen_stops_the_marking_of_pods,
        heartbeat_requests_follow_each_nodes_mode,
    }
    regime {
        the_regime_follows_the_kubelets_leases,
        proof_checks_follow_a_changed_grace_period_in_both_directions,
        the_external_regime_is_detected_from_controller_manager_metrics,
    }
    trust {
        aggregators_that_start_together_agree_on_one_ca,
        an_invalid_or_missing_ca_is_reported_and_not_overwritten,
        a_rotation_is_requested_on_the_config_map_and_stored_in_the_secret,
        only_a_pod_bound_token_for_the_audience_identifies_a_node,
        a_deleted_node_is_reported_and_its_token_is_rejected,
    }
    write_queue {
        the_writer_honours_retry_after_and_returns_queued_decisions,
        an_alive_verdict_withdraws_a_queued_decision,
        a_withdrawal_during_the_read_prevents_the_patch,
        a_withdrawal_during_the_read_prevents_the_event_in_observe_mode,
        a_read_that_misses_the_deadline_prevents_the_patch,
        a_rejected_node_does_not_block_the_others,
        decisions_are_dropped_when_leadership_is_lost_and_regained,
        a_leader_frozen_before_its_patch_writes_nothing_when_it_resumes,
    }
    node_watch {
        a_node_missing_from_a_relist_is_reported_as_gone,
        an_undecodable_event_causes_a_relist,
        the_watch_retries_until_the_api_server_is_up,
    }
    marking {
        the_second_step_marks_the_pods_and_a_decision_the_node,
        the_external_regime_leaves_the_event_node_not_ready_to_kubernetes,
        a_status_report_between_read_and_patch_is_not_overwritten,
        a_ready_condition_newer_than_the_evidence_prevents_the_mark,
        a_recreated_or_deleted_node_is_not_marked,
        the_node_is_read_back_after_its_patch_times_out,
        observe_mode_only_records_an_event,
        no_node_is_marked_without_leadership_or_in_a_pause,
        a_hold_set_after_the_decision_prevents_the_mark,
        an_expired_hold_is_reported_and_the_node_can_be_marked,
        a_pause_takes_effect_while_the_api_server_is_slow,
    }
};

/// Cases that would be too slow on the real API server.
const FAKE_ONLY_CASES: &[Case] = cases! {
    write_queue {
        a_mass_failure_is_fully_marked_through_a_slow_server,
    }
};

/// Cases that take much CPU time, and print figures.
const MEASUREMENTS: &[Case] = cases! {
    memory {
        one_service,
        thirty_services,
        ten_thousand_services,
    }
};

fn main() -> ExitCode {
    if let Ok(task) = std::env::var(memory::LEADER) {
        runtime().unwrap().block_on(memory::lead(&task));
        return ExitCode::SUCCESS;
    }
    let mut arguments = Arguments::from_args();
    // The cases mostly wait, so more of them run at once than a small machine has cores.
    arguments.test_threads.get_or_insert(16);
    let mut trials = Vec::new();
    if std::env::var_os("SWIMLET_TEST_TIER").is_some_and(|tier| tier == "real") {
        for &case in CASES {
            let name = format!("real::{}", case.name);
            // Here the cases run one at a time, so the long waits are left to `.ci/full`.
            let is_slow = case.name.starts_with("long_waits::");
            let trial = Trial::test(name, move || on_the_real_server(case));
            trials.push(trial.with_ignored_flag(is_slow));
        }
    } else {
        for &case in CASES.iter().chain(FAKE_ONLY_CASES) {
            let name = format!("fake_api::{}", case.name);
            trials.push(Trial::test(name, move || on_the_fake_server(case)));
        }
        for &case in MEASUREMENTS {
            let trial = Trial::test(case.name, move || on_the_fake_server(case));
            trials.push(trial.with_ignored_flag(true));
        }
    }
    let conclusion = libtest_mimic::run(&arguments, trials);
    drop(REAL.blocking_lock().take());
    conclusion.exit_code()
}

fn on_the_fake_server(case: Case) -> Result<(), Failed> {
    runtime()?.block_on(async {
        (case.run)(Server::fake_api().await).await;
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
