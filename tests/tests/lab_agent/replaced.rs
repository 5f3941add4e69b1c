//! Sends a continuous stream of frames while the agent is upgraded, killed, rolled back and
//! removed, and checks that none are lost.

use std::{fs, net::Ipv4Addr, time::Duration};

use neighsteer_common::{abi, ids::Mac};
use neighsteer_datapath::pins::Pins;
use neighsteer_tests::{
    frames::arp_reply,
    lab::{BRIDGE, BRIDGE_MAC, FlowSet, Lab, NODE_IPV4},
    stream::during_stream,
};

use crate::rig::{COOKIE, Rig, TIMEOUT, eventually, packets};

/// The source MAC for the test stream. No other traffic uses it.
const NEIGHBOUR_MAC: Mac = Mac([0x02, 0xaa, 0, 0, 0, 0x77]);
/// The capture on the host is considered complete once it has been idle for this long.
const QUIET: Duration = Duration::from_millis(500);

/// Moves the agent's BPF pins and deletes `missing_maps`, as if another ABI version had created
/// them.
fn move_pins_to_version(rig: &Rig, version: &str, missing_maps: &[&str]) {
    let versions = rig.bpffs().join("neighsteer");
    let other = versions.join(version);
    let pins = Pins::new(rig.bpffs(), &rig.lab.uplink());
    for map in missing_maps {
        fs::remove_file(pins.map(map)).unwrap();
    }
    fs::rename(versions.join(format!("v{}", abi::VERSION)), other).unwrap();
}

#[test]
fn no_frames_are_lost_across_upgrade_crash_rollback_and_removal() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(2));
    let lab = &rig.lab;
    lab.set_flows(FlowSet::Legacy).unwrap();
    let before = lab.bridge_state().unwrap();
    let neighbour = Ipv4Addr::new(172, 18, 7, 7);
    let reply = arp_reply(NEIGHBOUR_MAC, neighbour, BRIDGE_MAC, NODE_IPV4);
    let host_capture = lab.capture(lab.node_netns(), BRIDGE).unwrap();

    let mut first_agent = rig.steering_agent();
    let (sent, mut last_agent) = during_stream(lab, &reply, || {
        first_agent.terminate(TIMEOUT).unwrap();
        // Upgrade from an older ABI version.
        let missing_maps = ["neighbours", "events"];
        move_pins_to_version(&rig, "v4", &missing_maps);
        let mut upgraded = rig.steering_agent();

        // Crash and restart.
        upgraded.kill().unwrap();
        let mut restarted = rig.steering_agent();
        restarted.terminate(TIMEOUT).unwrap();

        // Roll back from a newer ABI version, which has all of our maps.
        move_pins_to_version(&rig, "v99", &[]);
        rig.steering_agent()
    });

    // Stopping an agent removes its flows, so the flow counter only covers frames sent since the
    // last agent started.
    eventually(
        "every frame to be counted, and at least one to be steered",
        || {
            let (steered, flows) = lab.flow_counters(&[COOKIE, "priority=52,arp"]).unwrap();
            let counted = packets(&rig, "arp-reply", "steer-arp");
            let is_steered = steered >= 1 && flows == 1;
            if is_steered && counted == sent {
                Ok(())
            } else {
                Err(format!(
                    "counted {counted} of {sent} frames, and {flows} flows steered {steered}"
                ))
            }
        },
    );

    let (sent_during_cleanup, cleanup) = during_stream(lab, &reply, || {
        last_agent.terminate(TIMEOUT).unwrap();
        rig.run(&["cleanup"])
    });
    assert!(cleanup.status.success(), "{cleanup:?}");

    let received = host_capture.count_when_quiet(QUIET, |frame| frame == reply);
    assert_eq!(
        u64::try_from(received.unwrap()).unwrap(),
        sent + sent_during_cleanup
    );
    assert_eq!(lab.bridge_state().unwrap(), before);
    assert_eq!(fs::read_dir(rig.bpffs()).unwrap().count(), 0);
}
