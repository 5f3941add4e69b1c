//! The agent is upgraded, killed, rolled back and removed while frames arrive.

use std::{fs, net::Ipv4Addr, time::Duration};

use neighsteer_common::abi;
use neighsteer_tests::{
    frames::{Mac, arp_reply},
    lab::{BRIDGE, BRIDGE_MAC, FlowSet, NODE_IPV4},
    stream::during_stream,
};

use crate::rig::{COOKIE, Rig, TIMEOUT, eventually, packets};

/// The sender of the test's stream. No other frame has this MAC.
const NEIGHBOUR: Mac = Mac([0x02, 0xaa, 0, 0, 0, 0x77]);
/// After this long without a frame, the host's capture is complete.
const QUIET: Duration = Duration::from_millis(500);

/// Makes the agent's pins look like those of another ABI version, which lacks `missing_maps`.
fn move_pins_to_version(rig: &Rig, version: &str, missing_maps: &[&str]) {
    let versions = rig.bpffs().join("neighsteer");
    let other = versions.join(version);
    fs::rename(versions.join(format!("v{}", abi::VERSION)), &other).unwrap();
    for map in missing_maps {
        fs::remove_file(other.join(rig.lab.uplink()).join(map)).unwrap();
    }
}

#[test]
fn an_upgrade_a_crash_a_rollback_and_a_removal_lose_no_frame_of_a_stream() {
    let rig = Rig::unmanaged(2, &[]);
    let lab = &rig.lab;
    lab.set_flows(FlowSet::Legacy).unwrap();
    let before = lab.bridge_state().unwrap();
    let neighbour = Ipv4Addr::new(172, 18, 7, 7);
    let reply = arp_reply(NEIGHBOUR, neighbour, BRIDGE_MAC, NODE_IPV4);
    let host = lab.capture(lab.node_netns(), BRIDGE).unwrap();

    let mut first = rig.steering_agent();
    let (sent, mut last) = during_stream(lab, &reply, || {
        first.terminate(TIMEOUT).unwrap();
        move_pins_to_version(&rig, "v4", &["neighbours", "events"]);
        let mut upgraded = rig.steering_agent();
        upgraded.kill().unwrap();
        let mut restarted = rig.steering_agent();
        restarted.terminate(TIMEOUT).unwrap();
        move_pins_to_version(&rig, "v99", &[]);
        rig.steering_agent()
    });

    // A stop removes the flows, so the last agent's flow has counted only the end of the stream.
    eventually(
        "every frame to be counted, and the last ones steered",
        || {
            let steered = lab.flow_counters(&[COOKIE, "priority=52,arp"]).unwrap();
            match (steered, packets(&rig, "arp-reply", "steer-arp")) {
                ((1.., 1), counted) if counted == sent => Ok(()),
                seen => Err(format!("{seen:?} of {sent}")),
            }
        },
    );

    let (sent_during_cleanup, cleanup) = during_stream(lab, &reply, || {
        last.terminate(TIMEOUT).unwrap();
        rig.run(&["cleanup"])
    });
    assert!(cleanup.status.success(), "{cleanup:?}");

    let received = host.count_when_quiet(QUIET, |frame| frame == reply);
    assert_eq!(
        u64::try_from(received.unwrap()).unwrap(),
        sent + sent_during_cleanup
    );
    assert_eq!(lab.bridge_state().unwrap(), before);
    assert_eq!(fs::read_dir(rig.bpffs()).unwrap().count(), 0);
}
