//! Gateway routers that ask for a neighbour learn it, on both pairs of versions.

#[path = "../lab_agent/rig.rs"]
#[expect(dead_code, reason = "the other tests with an agent use more of it")]
mod rig;
mod scans;
mod scenarios;

use neighsteer_tests::lab::OvnVersion;

/// Makes two tests of each scenario, one for each version.
macro_rules! on_both_versions {
    ($($scenario:ident,)*) => {
        mod ovn_23_03 {
            $(#[test] fn $scenario() { crate::scenarios::$scenario(super::OvnVersion::V23_03); })*
        }
        mod ovn_25_03 {
            $(#[test] fn $scenario() { crate::scenarios::$scenario(super::OvnVersion::V25_03); })*
        }
    };
}

on_both_versions! {
    a_router_asks_for_its_first_neighbour_and_then_knows_the_others,
    a_router_hears_from_the_agent_what_the_source_knows,
    a_gateway_reaches_all_routers_and_with_another_mac_again,
    a_question_that_the_switch_forgot_is_healed,
    a_router_whose_reply_went_to_another_gets_a_row,
    a_limited_router_keeps_its_gateway_in_both_families,
    a_tenant_that_scans_is_limited_so_that_others_can_ask,
}
