//! The agent on OVN 25.03 and on the newest pair of versions; a smoke test on 23.03, which no node with UDNs has.

mod agent;
mod learning;
mod mirroring;
#[path = "../lab_agent/rig.rs"]
#[expect(dead_code, reason = "the other tests with an agent use more of it")]
mod rig;

use neighsteer_tests::lab::{Lab, OvnVersion};

use crate::rig::Rig;

/// Makes two tests of each scenario, one for each version.
macro_rules! on_both_versions {
    ($($module:ident :: $scenario:ident,)*) => {
        mod ovn_newest {
            $(#[test] fn $scenario() { crate::$module::$scenario(super::OvnVersion::newest()); })*
        }
        mod ovn_25_03 {
            $(#[test] fn $scenario() { crate::$module::$scenario(super::OvnVersion::V25_03); })*
        }
    };
}

on_both_versions! {
    agent::the_agent_steers_says_so_and_is_cleaned_up_after,
    learning::a_request_for_the_routers_address_makes_a_binding_and_a_solicitation_only_changes_one,
    mirroring::the_first_packet_of_a_pod_to_an_unresolved_host_is_answered,
    mirroring::a_gateway_with_another_mac_reaches_every_follower,
    mirroring::a_followers_row_that_vanishes_under_a_live_source_is_put_back,
    mirroring::one_sign_of_the_source_restores_the_rows_of_all_followers,
}

#[test]
fn on_ovn_23_03_the_agent_steers_and_a_first_packet_is_answered() {
    agent::the_agent_steers_says_so_and_is_cleaned_up_after(OvnVersion::V23_03);
    mirroring::the_first_packet_of_a_pod_to_an_unresolved_host_is_answered(OvnVersion::V23_03);
}

/// A lab of a version without fan-out flows, with one pod in its last UDN.
fn rig(version: OvnVersion, udns: u16) -> Rig {
    let rig = Rig::build(Lab::builder().version(version), udns, &[udns]).mirroring_to_all();
    let running = rig.lab.versions().unwrap();
    assert!(
        running.ovn.starts_with(&format!("{version}.")),
        "{running:?}"
    );
    let open_vswitch = match version {
        OvnVersion::V23_03 => "3.1.",
        OvnVersion::V25_03 => "3.5.",
        // Debian's sid moves.
        _ => return rig,
    };
    assert!(
        running.open_vswitch.starts_with(open_vswitch),
        "{running:?}"
    );
    rig
}
