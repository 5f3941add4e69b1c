//! The agent on OVN 25.03 and on the newest pair of versions; a smoke test on 23.03, which no node with UDNs has.

mod agent;
mod learning;
mod mirroring;

use neighsteer_tests::lab::{Lab, OvnVersion};

pub use self::{agent::*, learning::*, mirroring::*};
use crate::rig::Rig;

#[test]
fn on_ovn_23_03_the_agent_steers_and_a_first_packet_is_answered() {
    the_agent_steers_says_so_and_is_cleaned_up_after(OvnVersion::V23_03);
    the_first_packet_of_a_pod_to_an_unresolved_host_is_answered(OvnVersion::V23_03);
}

/// A lab of a version without fan-out flows, with one pod in its last UDN.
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
        // Debian's sid moves.
        _ => return rig,
    };
    assert!(
        running.open_vswitch.starts_with(open_vswitch),
        "{running:?}"
    );
    rig
}
