//! Agents come and go while frames come in.

use std::{fs, net::Ipv4Addr, time::Duration};

use neighsteer_common::abi;
use neighsteer_tests::{
    frames::{Mac, arp_reply},
    lab::{BRIDGE, BRIDGE_MAC, FlowSet, NODE_IPV4},
    stream::in_a_stream,
};

use crate::rig::{COOKIE, Rig, TIMEOUT, eventually, packets};

/// A neighbour that only the stream knows.
const NEIGHBOUR: Mac = Mac([0x02, 0xaa, 0, 0, 0, 0x77]);
/// The host has got all that will come.
const QUIET: Duration = Duration::from_millis(500);

/// Makes what the agent attached look like another version's, which did not have these maps.
fn hand_to(rig: &Rig, version: &str, without: &[&str]) {
    let versions = rig.bpffs().join("neighsteer");
    let other = versions.join(version);
    fs::rename(versions.join(format!("v{}", abi::VERSION)), &other).unwrap();
    for map in without {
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
    let (sent, mut last) = in_a_stream(lab, &reply, || {
        first.terminate(TIMEOUT).unwrap();
        hand_to(&rig, "v4", &["neighbours", "events"]);
        let mut upgraded = rig.steering_agent();
        upgraded.kill().unwrap();
        let mut restarted = rig.steering_agent();
        restarted.terminate(TIMEOUT).unwrap();
        hand_to(&rig, "v99", &[]);
        rig.steering_agent()
    });
    // A stop removes the flows, so the last agent's flow has counted only the end of the stream.
    eventually(
        "every frame to be counted, and the last ones steered",
        || {
            let steered = lab.steered(&[COOKIE, "priority=52,arp"]).unwrap();
            match (steered, packets(&rig, "arp-reply", "steer-arp")) {
                ((1.., 1), counted) if counted == sent => Ok(()),
                seen => Err(format!("{seen:?} of {sent}")),
            }
        },
    );

    let (more, removed) = in_a_stream(lab, &reply, || {
        last.terminate(TIMEOUT).unwrap();
        rig.run(&["cleanup"])
    });
    assert!(removed.status.success(), "{removed:?}");
    let got = host.count_when_quiet(QUIET, |frame| frame == reply);
    assert_eq!(u64::try_from(got.unwrap()).unwrap(), sent + more);
    assert_eq!(lab.bridge_state().unwrap(), before);
    assert_eq!(fs::read_dir(rig.bpffs()).unwrap().count(), 0);
}
