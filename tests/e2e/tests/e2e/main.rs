//! End-to-end tests on a real cluster: the image from the Dockerfile, installed by the README's Helm
//! command and run by real kubelets. `tests/run e2e [NAME]` runs these tests.

mod accounts;
mod addresses;
mod chart;
mod connections;
mod control_plane;
mod crashes;
mod databases;
mod defaults;
mod diagnostics;
mod drill;
mod echo;
mod external;
mod fencing;
mod guides;
mod habits;
mod hangs;
mod healthy_nodes;
mod image;
mod impact;
mod install;
mod kubeadm;
mod kubernetes_parity;
mod lease_settings;
mod leases_off;
mod many_pods;
mod mark_delay;
mod node_requests;
mod observe;
mod outages;
mod overdue_heartbeats;
mod partitions;
mod pause;
mod plugin;
mod pod_network;
mod policies;
mod prometheus;
mod proof;
mod repair;
mod restores;
mod revocation;
mod rollbacks;
mod second_step;
mod services;
mod slow_etcd;
mod slow_leases;
mod stage;
mod virtual_machine;
mod webhooks;
mod week;
mod without_bmc;

use std::process::ExitCode;

use swimlet_e2e::control_plane_loss::{Pings, three_servers};
use swimlet_e2e::{Mode, Setup, World};

use connections::{closed, kept};
use defaults::{failovers, isolation, pauses, power_losses, ready_pods};
use second_step::Interruption;
use stage::{Scenario, Stage};
use virtual_machine::Leases;

macro_rules! stages {
    ($($start:expr => { $($name:literal: $run:expr,)+ })+) => {
        &[$(Stage {
            start: || Box::pin($start),
            scenarios: &[$(Scenario { name: $name, run: |world| Box::pin($run(world)) },)+],
        },)+]
    };
}

/// Within a part of `.ci/full`, the longest stages come first. That script selects a stage by the name of
/// its first scenario. swimlet delays marking a node that fails for the third time, so a scenario with a
/// time limit comes early in its stage, or takes another worker. Every stage but that of the databases has the
/// default `nodeMarkDelay`, so a scenario waits for the mark of a replica unless it needs that of the Node.
const STAGES: &[Stage] = stages! {
    // `.ci/run` runs these.
    fencing::cluster() => {
        "fencing_a_running_node_is_released_only_once_it_is_off": fencing::cable_out_with_faulty_bmc,
        "fencing_is_confined_by_validation_and_admission": fencing::admission,
    }
    World::with_web_servers(Setup::new(5, 1), Mode::Observe) => {
        "observe_mode_reports_a_crash_and_marks_nothing": observe::worker_crashes,
        "observe_drill_measures_kubernetes_beside_swimlet": drill::observe_mode,
        "policies_set_the_mode_of_a_pool_and_observe_wins_an_overlap": policies::overlapping_pools,
    }
    World::with_web_servers(Setup::new(6, 1), Mode::Enforce) => {
        "steady_state_has_no_writes_to_nodes_or_pods": healthy_nodes::steady_state,
        "members_run_without_privileges": healthy_nodes::unprivileged,
        "a_crashed_node_is_marked_and_its_pods_leave_their_service": crashes::worker_crashes,
        "the_plugin_explains_why_a_node_was_marked": plugin::explains_a_mark,
        "a_follower_takes_over_and_marks_the_leaders_node": crashes::leaders_node_crashes,
        "a_hung_host_loses_its_replica_until_its_kubelet_answers": hangs::brief,
    }
    pod_network::cluster() => {
        "pod_network_that_never_worked_is_found": pod_network::never_worked,
        "connections_to_a_crashed_node_are_closed": closed::crash,
    }
    leases_off::cluster() => {
        "leases_off_no_pod_is_patched_in_steady_state": leases_off::steady_state,
        "leases_off_a_node_that_loses_its_peers_is_not_marked": leases_off::node_loses_its_peers,
        "leases_off_a_node_answers_through_its_status_while_pod_updates_are_denied": node_requests::kubelet_answers_through_its_node,
        "leases_off_a_kubelet_that_loses_the_api_server_is_marked": proof::kubelet_loses_the_api_server,
        "leases_off_a_zone_that_loses_power_is_marked": leases_off::zone_loses_power,
    }
    diagnostics::cluster(Setup::new(5, 0)) => {
        "diagnostics_work_after_an_early_doctor_and_behind_a_firewall": diagnostics::firewall,
        "by_default_a_pause_marks_and_restores_only_replicas": mark_delay::pause,
        "by_default_a_crash_marks_replicas_first_and_the_node_later": mark_delay::crash,
    }
    // Last, so that few other clusters start while it measures.
    control_plane::with_cleaner() => {
        "control_plane_loss_requests_and_watches_recover": control_plane::one_loss,
    }

    // The part `defaults`: the times that the README promises.
    defaults::cluster(Setup::new(6, 1)) => {
        "full_defaults_a_live_node_without_peers_is_not_marked_in_ten_trials": isolation::ten_trials,
        "full_defaults_a_replica_leaves_in_4_s_and_2_5_times_as_soon_as_with_tuned_kubernetes": power_losses::beside_tuned_kubernetes,
    }
    failovers::cluster() => {
        "full_defaults_a_fence_device_that_reports_on_keeps_the_delay": failovers::device_reports_on,
        "full_defaults_a_failover_is_as_fast_as_without_a_delay_if_the_power_is_off": failovers::power_is_off,
        "full_defaults_a_failover_is_at_most_35_s_later_if_the_power_is_on": failovers::power_is_on,
    }
    defaults::cluster(Setup::new(6, 0)) => {
        "full_defaults_pauses_of_8_20_and_33_s_do_no_damage": pauses::do_no_damage,
        "full_defaults_no_ready_pod_stays_on_a_node_that_fails_again_under_its_mark": ready_pods::node_fails_again,
        "full_defaults_no_ready_pod_stays_when_the_kubelet_dies_after_a_restore": ready_pods::kubelet_dies,
        "full_defaults_no_ready_pod_stays_when_writes_are_paused_after_a_restore": ready_pods::writes_are_paused,
    }
    failovers::cluster_with_cleaner() => {
        "full_defaults_clients_of_a_replica_recover_as_fast_as_without_a_delay": failovers::clients_of_a_replica,
    }
    defaults::cluster(leases_off::setup(6)) => {
        "full_defaults_with_leases_off_a_node_is_marked_within_45_s": power_losses::with_leases_off,
    }

    // The part `pods`.
    second_step::cluster() => {
        "full_pods_behind_a_slow_webhook_or_a_policy_leave_no_later_than_with_kubernetes": second_step::webhook_and_policy,
        "full_pods_leave_in_time_after_a_pause_in_the_second_step": |world| second_step::interrupted(world, Interruption::Pause),
        "full_pods_leave_in_time_after_a_hold_in_the_second_step": |world| second_step::interrupted(world, Interruption::Hold),
        "full_pods_leave_in_time_after_a_change_to_observe_in_the_second_step": |world| second_step::interrupted(world, Interruption::Observe),
        "full_pods_leave_in_time_after_an_uninstall_in_the_second_step": |world| second_step::interrupted(world, Interruption::Uninstall),
    }
    services::cluster() => {
        "full_pods_of_leader_only_and_node_local_services_lose_no_request": services::unplugged,
        "full_pods_whose_probes_fail_in_a_pause_do_not_stay_ready": services::probes_fail,
        "full_pods_are_not_evicted_by_a_drain_in_a_pause": services::drain,
        "full_pods_are_restored_by_the_next_leader_within_3_s": services::leader_changes,
        "full_pods_leave_once_another_host_of_their_service_returns": services::two_hosts,
    }

    // The part `hangs`.
    hangs::cluster() => {
        "full_hangs_of_4_s_or_of_one_program_and_restarts_mark_nothing": hangs::lesser_faults,
        "full_hangs_of_20_s_end_within_3_s_and_evict_close_and_fence_nothing": hangs::twenty_seconds,
        "full_hangs_of_an_overloaded_machine_mark_no_node_and_leave_no_pod_marked": hangs::overload,
    }
    defaults::cluster(Setup::new(6, 0)) => {
        "full_hangs_a_replica_leaves_in_8_s_and_5_times_as_soon_as_with_kubernetes": hangs::beside_kubernetes,
    }
    defaults::cluster(leases_off::setup(6)) => {
        "full_hangs_with_leases_off_a_replica_leaves_in_8_s": hangs::with_leases_off,
        "full_hangs_mark_nothing_early_if_the_rule_is_off": hangs::turned_off,
    }

    // The part `guides`.
    kubeadm::cluster() => {
        "full_kubeadm_both_lease_stages_survive_an_upgrade_and_are_reverted": kubeadm::both_stages_and_back,
    }
    World::without_swimlet(Setup::new(5, 1)) => {
        "full_impact_predicts_each_outage": impact::predictions,
    }
    echo::cluster_with_cleaner(Setup::new(5, 0)) => {
        "full_week_of_maintenance_does_no_harm_and_a_crash_still_fails_over": week::maintenance_then_crash,
    }
    guides::cluster() => {
        "full_guides_install_enforce_and_uninstall_with_helm": guides::with_helm,
        "full_guides_install_enforce_and_uninstall_with_kustomize": guides::with_kustomize,
    }
    rollbacks::cluster() => {
        "full_rollback_of_etcd_is_reported_and_the_runbook_fixes_it": rollbacks::etcd_restored,
        "full_rollback_to_observe_takes_effect_while_a_node_is_down": rollbacks::to_observe,
    }

    // The part `leases`.
    proof::cluster() => {
        "full_leases_off_a_kubelet_with_another_host_name_is_reported_and_not_marked": overdue_heartbeats::changed_host_name,
        "full_leases_off_a_saturated_priority_level_marks_nothing": proof::priority_level_is_saturated,
        "full_leases_off_a_deleted_service_account_marks_nothing": proof::service_account_is_deleted,
    }
    proof::cluster() => {
        "full_leases_off_a_crash_in_a_stuck_rollout_is_marked_within_60_s": node_requests::crash_in_a_stuck_rollout,
        "full_leases_off_a_failed_kubelet_is_marked_during_a_rollout": proof::kubelet_fails_during_a_rollout,
        "full_leases_off_an_agent_restart_behind_a_slow_pull_marks_nothing": node_requests::restart_behind_a_slow_pull,
        "full_leases_off_a_slow_agent_start_after_a_reboot_marks_nothing": proof::slow_start_after_a_reboot,
    }
    leases_off::cluster() => {
        "full_leases_off_a_crash_with_restored_agent_pods_is_marked_within_15_s": kubernetes_parity::crash_with_restored_agent_pods,
        "full_leases_off_a_node_that_shuts_down_is_marked": leases_off::shutdown,
        "full_leases_off_a_zone_that_loses_its_peers_is_not_marked": leases_off::zone_loses_its_peers,
        "full_leases_off_a_throttled_kubelet_is_not_marked": kubernetes_parity::kubelet_is_throttled,
        "full_leases_off_three_nodes_of_six_without_a_runtime_are_marked": kubernetes_parity::three_nodes_lose_their_runtime,
    }
    slow_leases::cluster() => {
        "full_slow_leases_survive_a_restart_a_join_an_election_and_rejected_renewals": slow_leases::disruptions,
    }
    World::without_swimlet(leases_off::setup(8)) => {
        "full_leases_off_three_crashes_are_marked_while_etcd_is_slow": slow_etcd::three_nodes_crash,
    }
    lease_settings::with_slow_leases() => {
        "full_slow_leases_a_crash_a_dead_kubelet_and_a_node_without_an_agent_are_marked": lease_settings::failures_are_marked,
    }
    leases_off::cluster_of(8) => {
        "full_leases_off_three_hung_hosts_of_eight_are_marked": kubernetes_parity::three_hosts_hang,
    }
    lease_settings::with_unsafe_leases() => {
        "full_slow_leases_under_a_short_grace_period_are_reported": lease_settings::unsafe_leases_are_reported,
    }

    // The part `external`, which builds a controller manager and a kubelet with KEP-6371.
    external::undeclared_cluster() => {
        "full_external_the_last_resort_marks_a_renamed_kubelet_and_a_node_without_an_agent": external::last_resort,
    }
    external::cluster() => {
        "full_external_the_guide_works_there_and_back_with_a_crash_in_each_step": external::there_and_back,
    }

    // The part `outages`.
    outages::cluster() => {
        "full_partition_of_most_agents_trips_the_quorum_breaker_and_marks_nothing": partitions::mesh_port_blocked,
        "full_partition_a_leader_in_the_minority_steps_down_and_marks_nothing": partitions::leader_in_minority,
        "full_partition_a_node_that_still_reaches_the_api_server_is_not_marked": partitions::node_loses_its_peers,
        "full_restart_or_crash_of_an_agent_marks_nothing": healthy_nodes::agent_restart,
        "full_restart_of_agent_and_kubelet_marks_nothing": healthy_nodes::agent_and_kubelet_restart,
        "full_addresses_a_node_whose_firewall_rejects_everything_is_not_marked": addresses::rejecting_firewall,
        "full_addresses_a_node_with_only_an_external_ip_is_marked": addresses::external_ip_only,
        "full_addresses_a_dead_node_whose_address_floats_to_another_host_is_marked": addresses::floating_address,
        "full_outage_of_the_api_server_marks_only_the_node_that_crashed_in_it": outages::crash_with_api_server_down,
        "full_outage_of_etcd_marks_nothing": outages::etcd_frozen,
        "full_restart_of_the_controller_manager_causes_no_second_mark": outages::controller_manager_restarted,
        "full_outage_a_leader_without_the_api_server_is_replaced": outages::leader_without_api_server,
        "full_revocation_disconnects_an_agent_until_its_node_is_created_again": revocation::node_deleted_and_recreated,
    }
    World::with_web_servers(Setup::new(6, 1), Mode::Enforce) => {
        "full_pause_pending_pods_are_marked_by_the_operator_or_after_the_pause": pause::pending_pods,
        "full_webhook_slow_a_control_plane_node_without_peers_is_not_marked": webhooks::slow_and_control_plane_node_loses_peers,
        "full_webhook_down_a_worker_without_peers_is_not_marked_until_it_crashes": webhooks::down_and_worker_loses_peers,
        "full_repair_cuts_no_power_if_all_workers_fail_at_once": repair::all_kubelets_die,
    }
    outages::cluster_of_three_servers() => {
        "full_outage_a_crash_is_marked_within_8_s_of_the_return_of_etcd": |world| outages::crash_with_control_plane_outage(world, outages::Outage::Etcd),
        "full_outage_a_crash_is_marked_within_8_s_of_the_return_of_the_api_servers": |world| outages::crash_with_control_plane_outage(world, outages::Outage::ApiServers),
    }
    control_plane::with_a_long_controller_lease() => {
        "full_outage_of_a_control_plane_node_empties_no_service": control_plane::brief_unplug,
    }
    World::start(Setup::new(5, 1), Mode::Observe) => {
        "full_observe_mode_distinguishes_a_live_node_from_a_brief_outage": observe::live_node_and_brief_outage,
    }

    // The part `accounts`.
    World::start(Setup::new(6, 1), Mode::Enforce) => {
        "full_accounts_of_four_incidents_agree_on_every_surface": accounts::four_incidents,
    }

    // The part `fencing`.
    fencing::cluster_with_a_short_grace_period() => {
        "full_fencing_a_crashed_node_is_released_and_returns": fencing::crash,
        "full_fencing_a_frozen_node_that_kubernetes_marked_is_released_once_it_is_off": fencing::hung_kubelet_then_power_loss,
        "full_fencing_moves_a_volume_a_deployment_and_a_job": fencing::workloads_move,
        "full_fencing_ignores_a_wrong_device_and_an_old_shutdown_taint": fencing::false_proof,
        "full_repair_a_node_with_a_dead_kubelet_is_power_cycled": repair::dead_kubelet,
        "full_repair_a_crashed_node_is_deleted_once": repair::released_node_is_deleted,
        "full_fencing_waits_for_an_operator_if_the_bmc_is_down": fencing::operator_confirms,
    }
    fencing::cluster_with_agents_image() => {
        "full_fencing_works_with_the_images_ipmi_snmp_and_rest_agents": fencing::agents_from_the_image,
    }

    // The part `connections`.
    connections::cluster(6, Mode::Enforce) => {
        "full_connections_of_outside_clients_recover_through_conntrack": closed::node_port,
        "full_connections_to_a_replica_are_closed_within_8_s": closed::timed_crashes,
        "full_connections_are_closed_within_2_s_of_the_mark": closed::timed_node_marks,
        "full_connections_to_a_force_deleted_pod_are_closed_and_accepted_ones_stay": closed::pod_deleted,
        "full_connections_are_closed_by_order_of_the_next_leader": closed::leader_changes,
        "full_connections_stay_when_a_live_pod_takes_the_address": kept::reused_address,
        "full_connections_stay_when_a_kubelet_dies": kept::dead_kubelet,
        "full_connections_are_closed_although_the_node_is_deleted": closed::node_deleted,
    }
    databases::cluster_without_a_delay() => {
        "full_databases_wait_and_keep_their_connections_in_a_brief_outage": databases::unplugged,
        "full_databases_wait_at_most_45_s_and_delay_no_other_node": databases::power_losses,
        "full_databases_wait_for_kubernetes_if_swimlet_stops": databases::all_aggregators_crash,
    }
    drill::cluster() => {
        "full_drill_agrees_within_1_5_s_for_a_worker": drill::worker,
        "full_drill_agrees_for_a_control_plane_node_and_names_kube_proxy": drill::control_plane_node,
    }
    connections::cluster_with_three_api_servers() => {
        "full_connections_to_the_leaders_node_recover_within_3_s_of_kube_proxy": closed::leaders_node,
    }
    connections::cluster(4, Mode::Observe) => {
        "full_connections_stay_in_observe_mode": kept::observe_mode,
    }

    // The part `timings`.
    control_plane::with_cleaner() => {
        "full_timing_control_plane_losses_requests_recover_in_9_s_and_watches_in_11_s": control_plane::repeated_losses,
    }
    many_pods::cluster() => {
        "full_timing_100_replicas_are_marked_in_6_s_and_restored_in_3_s": many_pods::pause,
        "full_timing_100_replicas_are_restored_in_3_s_if_their_host_returns_during_the_marks": many_pods::return_during_the_marks,
    }
    without_bmc::cluster() => {
        "full_without_bmc_the_guides_recipes_are_valid": without_bmc::recipes_are_valid,
        "full_without_bmc_proxmox_or_a_plug_moves_a_pod_within_10_s": without_bmc::crashes,
    }

    // The part `vm`.
    virtual_machine::cluster(Leases::Default) => {
        "full_vm_saturated_cpus_cause_no_early_mark_in_three_trials": virtual_machine::hangs::saturated_cpus,
    }
    virtual_machine::cluster(Leases::Default) => {
        "full_vm_without_memory_a_replica_leaves_within_10_s_in_three_trials": virtual_machine::hangs::no_memory,
    }
    virtual_machine::cluster(Leases::Off) => {
        "full_vm_the_connection_cleaner_works_under_apparmor": virtual_machine::connection_cleaner,
        "full_vm_a_poweroff_is_marked_within_10_s": virtual_machine::poweroff,
        "full_vm_a_power_loss_during_a_shutdown_is_marked_within_10_s": virtual_machine::power_loss_during_shutdown,
        "full_vm_a_host_out_of_memory_is_marked_and_explained": virtual_machine::out_of_memory,
    }
    virtual_machine::cluster(Leases::Default) => {
        "full_vm_a_kernel_panic_is_marked_once_within_10_s": virtual_machine::kernel_panic,
        "full_vm_a_cordoned_node_keeps_its_power_in_a_plain_reboot": virtual_machine::reboot_keeps_power,
        "full_vm_the_agent_survives_a_host_without_free_pids": virtual_machine::no_pids,
    }

    // The part `other-stages`.
    pod_network::healthy_cluster() => {
        "full_pod_network_without_forwarding_sets_the_condition": pod_network::forwarding_off,
        "full_pod_network_with_a_missing_route_names_the_pair": pod_network::missing_route,
        "full_pod_network_with_an_mtu_black_hole_names_the_node": pod_network::mtu_black_hole,
        "full_pod_network_has_no_finding_for_a_rollout_or_a_dead_host": pod_network::rollout_and_dead_host,
    }
    restores::cluster() => {
        "full_restore_a_container_that_dies_in_a_pause_is_not_ready_at_its_first_report": restores::container_dies,
        "full_restore_a_replica_leaves_again_if_its_kubelet_has_lost_the_api_server": restores::kubelet_is_cut_off,
        "full_restore_is_left_to_the_kubelet_after_a_reboot": restores::reboot,
        "full_restore_is_left_to_the_kubelet_under_a_marked_node": restores::marked_node,
    }
    World::start(Setup::new(4, 1), Mode::Enforce) => {
        "full_install_a_request_on_a_tainted_node_is_echoed_and_evicts_nothing": install::tainted_node,
        "full_install_force_replace_keeps_the_ca": install::force_replace,
        "full_install_a_crash_is_marked_afterwards": install::crash,
        "full_diagnostics_fix_a_replaced_signing_key": install::replaced_signing_key,
    }
    diagnostics::cluster(Setup::new(5, 0)) => {
        "full_diagnostics_name_and_fix_a_webhook_that_blocks_marks": diagnostics::mutating_webhook,
        "full_diagnostics_fix_a_missing_binding_and_replaced_service_accounts": diagnostics::missing_binding_and_accounts,
    }
    habits::cluster() => {
        "full_habits_a_kubelet_with_an_address_filter_keeps_its_pods_running": habits::kubelet_address_filter,
        "full_habits_drains_end_down_to_one_node_and_keep_a_leader": habits::drains,
    }
    chart::cluster() => {
        "full_chart_other_ports_and_tolerations_work": chart::other_ports_and_tolerations,
    }
    World::without_swimlet(Setup::new(5, 1)) => {
        "full_image_pushed_by_the_script_is_pulled_and_marks_a_crash": image::pushed_and_pulled,
    }
    World::without_swimlet(Setup::new(1, 1)) => {
        "full_helm_waits_for_a_cluster_of_one_node": install::small_cluster,
    }

    // `.ci/compat` runs these with other Kubernetes releases.
    fencing::cluster_with_web_servers() => {
        "full_compat_a_crashed_node_is_marked": crashes::worker_crashes,
        "full_compat_a_node_that_loses_its_peers_is_not_marked": partitions::node_loses_its_peers,
        "full_compat_a_crashed_node_is_fenced": fencing::crash,
        "full_compat_the_fencer_is_confined": fencing::admission,
    }

    // The baseline and the soaks.
    World::without_swimlet(three_servers(Pings::Default)) => {
        "full_baseline_control_plane_losses_take_longer_with_kubernetes_alone": control_plane::kubernetes_alone,
    }
    leases_off::cluster() => {
        "soak_with_leases_off_marks_no_node": leases_off::soak,
    }
    pod_network::healthy_cluster() => {
        "soak_of_network_probes_has_no_finding": pod_network::soak,
    }
};

fn main() -> ExitCode {
    stage::run(STAGES)
}
