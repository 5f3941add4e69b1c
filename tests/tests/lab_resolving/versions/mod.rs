//! Compatibility scenarios, run on OVN 25.03 and on the newest OVN and Open vSwitch. OVN 23.03 is
//! only smoke-tested, since nodes with UDNs never run it.

mod agent;
mod learning;
mod mirroring;

use neighsteer_tests::lab::{Lab, OvnVersion};

pub use self::{agent::*, learning::*, mirroring::*};
use crate::rig::Rig;

#[test]
fn steering_and_resolution_work_on_ovn_23_03() {
    agent_steers_and_cleanup_restores_bridge(OvnVersion::V23_03);
    first_packet_to_unresolved_host_is_answered(OvnVersion::V23_03);
}

/// Starts a lab without fan-out flows and with one pod in its last UDN, and checks its versions.
fn rig_with_udns(version: OvnVersion, udns: u16) -> Rig {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(udns)
            .pods_on_networks([udns]),
    );
    let running = rig.lab.versions().unwrap();
    assert!(
        running.ovn.starts_with(&format!("{version}.")),
        "{running:?}"
    );
    let open_vswitch = match version {
        OvnVersion::V23_03 => "3.1.",
        OvnVersion::V25_03 => "3.5.",
        // The version in Debian experimental changes over time.
        _ => return rig,
    };
    assert!(
        running.open_vswitch.starts_with(open_vswitch),
        "{running:?}"
    );
    rig
}
