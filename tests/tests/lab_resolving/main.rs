//! Tests how gateway routers resolve neighbours, on OVN 25.03 and on the newest version.

mod corrections;
mod idle;
mod known_neighbours;
mod redirects;
mod relay;
mod resolver;
mod scans;
mod scenarios;
mod shared_lookup;
mod twins;
mod versions;

use neighsteer_tests::{lab::OvnVersion, rig};

/// Makes two tests of each scenario, one for each version.
macro_rules! on_both_versions {
    ($($scenario:ident,)*) => {
        mod ovn_newest {
            $(#[test] fn $scenario() { crate::scenarios::$scenario(super::OvnVersion::newest()); })*
        }
        mod ovn_25_03 {
            $(#[test] fn $scenario() { crate::scenarios::$scenario(super::OvnVersion::V25_03); })*
        }
    };
}

on_both_versions! {
    known_neighbours_need_no_retry_from_a_pool_or_a_monitor_and_no_ovn_controller,
    known_neighbours_need_no_retry_from_24_networks_at_once,
    known_neighbours_stay_reachable_if_a_firewall_replies_for_them_too,
    known_neighbours_move_after_a_stray_request_only_if_their_old_mac_is_dead,
    known_neighbours_keep_their_mac_if_ovs_vswitchd_is_too_busy_to_send_the_probes,
    connections_that_start_together_wait_for_no_retry_and_cause_one_request,
    a_scan_causes_no_revalidation_for_each_address,
    followers_resolve_without_a_working_agent_beside_a_manager,
    followers_resolve_without_a_working_agent_and_without_a_manager,
    a_first_packet_does_not_wait_for_the_agents_main_thread,
    a_late_packet_in_does_not_undo_a_failover,
    the_hosts_reply_reaches_the_follower_that_waits_for_it,
    a_thousand_addresses_that_move_at_once_leave_no_old_mac,
    addresses_that_move_while_the_agent_stalls_are_counted_and_follow_the_next_announcement,
    during_a_flood_of_ns_no_request_depends_on_the_agents_queue,
    a_row_ages_out_if_its_probes_get_no_reply,
    a_router_has_one_row_for_each_conversation,
    one_reply_in_any_form_reaches_five_routers_that_wait_for_it,
    a_reply_is_relayed_on_a_gateway_vlan_and_from_a_localnet_port,
    first_pings_of_five_networks_are_answered_also_in_a_flood_of_replies,
    followers_resolve_neighbours_while_no_agent_runs_and_cleanup_takes_the_meters,
    a_failover_reaches_followers_if_the_source_has_no_row,
    a_failover_while_no_agent_runs_reaches_followers_at_the_next_start,
    meters_that_are_deleted_come_back,
    with_default_settings_known_neighbours_stay_reachable_beside_a_scan,
    a_gateway_is_redirected_in_both_families_and_other_traffic_to_its_old_mac_is_not,
    a_redirect_does_not_split_the_datapath_flows_of_the_host_or_the_uplink,
    routed_packets_are_not_redirected_while_a_route_or_policy_leads_to_the_old_mac,
    a_gateway_is_redirected_behind_a_bond_also_after_a_member_has_failed,
    addresses_that_swap_move_on_and_move_back_are_redirected_on_a_gateway_vlan,
    a_redirect_is_shown_and_restored_and_ends_with_a_pause_or_the_agent,
    no_redirect_overrides_a_static_binding_or_the_flag,
    a_multicast_mac_reaches_followers,
    the_last_mac_of_a_dispute_reaches_followers_before_their_pause_ends,
    a_gateway_reaches_all_routers_and_with_another_mac_again,
    a_router_resolves_again_once_the_learn_flows_are_back,
    a_limited_router_keeps_its_gateway_in_both_families,
    a_tenant_that_scans_is_limited_so_that_others_can_resolve,
    the_agent_steers_and_cleanup_restores_the_bridge,
    a_request_for_the_routers_address_makes_a_binding_and_a_solicitation_only_changes_one,
    the_first_packet_of_a_pod_to_an_unresolved_host_is_answered,
    a_gateway_with_another_mac_reaches_every_follower,
    a_followers_row_that_vanishes_under_a_live_source_is_put_back,
    one_update_of_the_source_restores_the_rows_of_all_followers,
}
