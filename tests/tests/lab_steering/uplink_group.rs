//! Tests source selection on a second bridge with its own uplink. The default network is not
//! attached to that bridge, so one of the UDNs becomes the source.
//!
//! The source is the gateway router that still receives ARP/NDP under steering. The other gateway
//! routers on its bridge are followers.

use std::time::Duration;

use neighsteer_tests::{
    gaps::GapMonitor,
    lab::{Network, UPLINK_BRIDGE},
};

use crate::{
    rig::{FLOW_COUNT, Rig, STEER, bridge, eventually, has_agent_cookie},
    support::{STEERING_FLOWS_PER_PORT, unmanaged_rig_with_udns},
};

fn wait_for_source_name(rig: &Rig) -> String {
    rig.wait_for_status("the uplink bridge to be steered", |status| {
        let groups = status["groups"].as_array()?;
        let group = groups
            .iter()
            .find(|group| group["bridge"] == UPLINK_BRIDGE)?;
        let steering = bridge(status, UPLINK_BRIDGE)?;
        let follower_count = group["followers"].as_array()?.len();
        let is_steered = steering["flows"] != 0 && steering["no_flood_ports"] == follower_count;
        if status["settled"] == true && is_steered {
            group["source"].as_str().map(str::to_owned)
        } else {
            None
        }
    })
}

fn check_steered_to(rig: &Rig, network: Network) -> Result<(), String> {
    let ofport = rig
        .lab
        .ofport(&network.patch_port())
        .map_err(|error| error.to_string())?;
    let flows = rig
        .lab
        .normalised_flows(UPLINK_BRIDGE)
        .map_err(|error| error.to_string())?;
    let output = format!("output:{ofport},");
    let to_source = flows
        .iter()
        .filter(|flow| has_agent_cookie(flow))
        .filter(|flow| flow.contains(&output))
        .count();
    if to_source >= STEERING_FLOWS_PER_PORT {
        Ok(())
    } else {
        Err(format!("{flows:?}"))
    }
}

#[test]
fn source_is_stable_until_its_router_is_removed() {
    let mut rig = unmanaged_rig_with_udns(4);
    rig.lab.move_to_uplink(&[2, 3, 4]).unwrap();
    let mut agent = rig.agent(&[&STEER[..], &["--check-interval", "600"]].concat());
    assert_eq!(wait_for_source_name(&rig), Network(2).gateway_router());
    check_steered_to(&rig, Network(2)).unwrap();

    // Removing the source's network promotes the next router. A gap is any time during which one of
    // our flows is missing.
    let gaps = GapMonitor::start(&rig.lab, UPLINK_BRIDGE).unwrap();
    rig.lab.remove_udn(2).unwrap();
    eventually("our flows to output to the new source", || {
        check_steered_to(&rig, Network(3))
    });
    let report = gaps.finish().unwrap();
    assert_eq!(report.gaps, 0, "flows should be replaced without a gap");
    rig.wait_until_status(
        "five new flows that output to the new source, and two for its requests",
        |status| {
            bridge(status, UPLINK_BRIDGE)
                .is_some_and(|bridge| bridge["flows_added"] == FLOW_COUNT + 7)
        },
    );
    assert_eq!(wait_for_source_name(&rig), Network(3).gateway_router());

    // Neither adding a router whose name sorts first nor restarting the agent changes the source.
    rig.lab.move_more_to_uplink(&[1]).unwrap();
    rig.wait_until_status("two followers on the uplink's bridge", |status| {
        bridge(status, UPLINK_BRIDGE).is_some_and(|bridge| bridge["no_flood_ports"] == 2)
    });
    assert_eq!(wait_for_source_name(&rig), Network(3).gateway_router());

    agent.terminate(Duration::from_secs(20)).unwrap();
    let _agent = rig.agent(&STEER);
    assert_eq!(wait_for_source_name(&rig), Network(3).gateway_router());
    check_steered_to(&rig, Network(3)).unwrap();
    let status = rig.status();
    let steering = bridge(&status, UPLINK_BRIDGE).unwrap();
    assert_eq!(steering["flows_added"], FLOW_COUNT, "{steering}");
    assert_eq!(steering["flows_deleted"], 0, "{steering}");

    // If OVN deletes the port first, steering is interrupted until the agent receives the database
    // update.
    let gaps = GapMonitor::start(&rig.lab, UPLINK_BRIDGE).unwrap();
    rig.lab
        .vsctl([
            "--no-wait",
            "del-port",
            UPLINK_BRIDGE,
            &Network(3).patch_port(),
        ])
        .unwrap();
    eventually("our flows to output to the new source", || {
        check_steered_to(&rig, Network(1))
    });
    assert!(
        gaps.finish().unwrap().replaced > 0,
        "the agent should have replaced some of its flows"
    );
    assert_eq!(wait_for_source_name(&rig), Network(1).gateway_router());
}
