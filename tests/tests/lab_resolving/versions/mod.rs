//! The agent on OVN 25.03 and on the newest pair of versions; a smoke test on 23.03, which no node with UDNs has.

mod agent;
mod learning;
mod mirroring;

use neighsteer_tests::lab::{Lab, OvnVersion};

pub use self::{agent::*, learning::*, mirroring::*};
use crate::rig::Rig;

#[test]
fn on_ovn_23_03_the_agent_steers_and_a_first_packet_is_answered() {
    the_agent_steers_and_cleanup_restores_the_bridge(OvnVersion::V23_03);
    the_first_packet_of_a_pod_to_an_unresolved_host_is_answered(OvnVersion::V23_03);
}

/// Starts a lab without fan-out flows and with one pod in its last UDN, and checks its versions.
fn rig(version: OvnVersion, udns: u16) -> Rig {
    let rig = Rig::build(Lab::builder().version(version), udns, &[udns]);
    let running = rig.lab.versions().unwrap();
    assert!(
        running.ovn.starts_with(&format!("{version}.")),
        "{running:?}"
    );
    let open_vswitch = match version {
        OvnVersion::V23_03 => "3.1.",
        OvnVersion::V25_03 => "3.5.",
        // The version in Debian sid changes over time.
        _ => return rig,
    };
    assert!(
        running.open_vswitch.starts_with(open_vswitch),
        "{running:?}"
    );
    rig
}
