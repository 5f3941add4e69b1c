//! Tests how gateway routers resolve neighbours, on OVN 25.03 and on the newest version.
//!
//! The source is the gateway router that still receives ARP/NDP under steering. The other gateway
//! routers on its bridge are followers.

mod bursts;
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

/// Generates one test per OVN version for each scenario.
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
    known_neighbours_are_reachable_on_first_attempt,
    known_neighbours_are_reachable_from_24_networks_at_once,
    known_neighbours_stay_reachable_despite_proxy_replies,
    known_neighbours_keep_mac_if_proxy_replies_while_agent_stalls,
    known_neighbours_ignore_stray_requests_unless_old_mac_is_dead,
    known_neighbours_keep_mac_while_vswitchd_stalls,
    concurrent_connections_share_one_request_without_retries,
    scan_does_not_revalidate_per_address,
    followers_survive_agent_failure_with_manager,
    followers_survive_agent_failure_without_manager,
    first_packet_is_not_blocked_by_main_thread,
    late_packet_in_does_not_undo_failover,
    reply_from_host_reaches_waiting_follower,
    mass_failover_leaves_no_stale_macs,
    moves_lost_in_stall_are_counted_and_fixed_on_reannouncement,
    ns_flood_bypasses_agent_queue,
    row_expires_when_probes_are_unanswered,
    followers_only_learn_hosts_they_contact,
    every_reply_type_reaches_all_waiting_routers,
    reply_is_relayed_on_gateway_vlan_and_from_localnet,
    first_pings_succeed_during_reply_flood,
    followers_resolve_after_crash_and_cleanup_removes_meters,
    failover_reaches_followers_when_source_has_no_row,
    missed_failover_reaches_followers_after_restart,
    deleted_meters_are_restored,
    known_neighbours_stay_reachable_during_scan_by_default,
    redirect_applies_only_to_gateway_traffic,
    redirect_does_not_split_host_or_uplink_megaflows,
    redirect_skips_routed_traffic_while_a_next_hop_uses_old_mac,
    redirect_survives_bond_member_failure,
    redirect_tracks_repeated_moves_on_gateway_vlan,
    redirect_is_reported_repaired_and_removed_on_pause_or_exit,
    redirect_respects_static_bindings_and_opt_out_flag,
    multicast_mac_reaches_followers,
    final_mac_reaches_followers_soon_after_flapping_stops,
    gateway_binding_and_mac_change_reach_all_routers,
    resolution_recovers_after_learn_flows_are_restored,
    limited_router_can_still_reach_both_gateways,
    scanning_tenant_is_limited_so_others_can_resolve,
    agent_steers_and_cleanup_restores_bridge,
    request_for_the_node_creates_binding_and_others_only_update,
    first_packet_to_unresolved_host_is_answered,
    gateway_mac_change_reaches_every_follower,
    deleted_follower_row_is_restored,
    source_update_restores_all_follower_rows,
}
