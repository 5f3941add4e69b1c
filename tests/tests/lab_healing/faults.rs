//! Injects each kind of stale-MAC fault and checks that two-way traffic recovers within five
//! seconds, across OVN versions and node layouts.

use std::time::Duration;

use neighsteer_tests::{
    control_plane,
    frames::arp_announcement,
    healing::{
        self, OTHER_MAC, agent_with_assignments, assert_recovered, heal_each_fault, healing_agent,
        routed_streams, set_gateway_mac,
    },
    lab::{BRIDGE, BondOn, Builder, FlowSet, GATEWAY_IPV4, Lab, Network, OvnVersion, Release},
    rig::{Rig, eventually, gateway_reply},
};

use crate::{assert_no_incident, start_node};

fn assert_all_faults_heal(builder: Builder, mode_flag: &str) {
    let rig = Rig::from_lab(builder.pods_on_networks([0, 1, 2]).start().unwrap());
    let _agent = agent_with_assignments(&rig, mode_flag);
    heal_each_fault(&rig);
    assert_no_incident(&rig);
    // Healing alone must neither install flows nor take the mirror lock.
    if mode_flag == "--heal" {
        for bridge in [BRIDGE, "br-int"] {
            let flows = rig.lab.flows(bridge).unwrap();
            let our_cookie_prefix = "cookie=0x6e656967";
            assert!(!flows.iter().any(|flow| flow.contains(our_cookie_prefix)));
        }
        assert!(rig.status()["mirror_lock"].is_null());
    }
}

#[test]
fn steering_agent_heals_on_ovn_25_03() {
    assert_all_faults_heal(
        Lab::builder()
            .version(OvnVersion::V25_03)
            .release(Release::V1_3),
        "--steer",
    );
}

#[test]
fn steering_agent_heals_on_newest_ovn_with_gateway_vlan() {
    assert_all_faults_heal(
        Lab::builder().version(OvnVersion::newest()).vlan(100),
        "--steer",
    );
}

#[test]
fn heal_only_mode_works_on_ovn_25_03_with_gateway_vlan() {
    assert_all_faults_heal(
        Lab::builder().version(OvnVersion::V25_03).vlan(100),
        "--heal",
    );
}

#[test]
fn heal_only_mode_works_on_newest_ovn() {
    assert_all_faults_heal(
        Lab::builder()
            .version(OvnVersion::newest())
            .release(Release::V1_3),
        "--heal",
    );
}

#[test]
fn node_without_udns_heals_behind_ovs_bond() {
    let rig = Rig::from_lab(
        Lab::builder()
            .udns(0)
            .pods_on_networks([0])
            .start()
            .unwrap(),
    );
    let vlan = Some(100);
    rig.lab
        .bond_uplink(BondOn::PhysicalBridge(vlan), FlowSet::Legacy)
        .unwrap();
    let _agent = healing_agent(&rig, &["--heal"]);
    healing::assert_gateway_move_heals(&rig, Network::DEFAULT);
}

#[test]
fn agent_still_heals_when_ovnkube_steers() {
    let (rig, _agent) = start_node(Lab::builder().flows(FlowSet::Steering), "--steer");
    rig.wait_for_bridge("the agent to leave steering to ovnkube", |bridge| {
        bridge["standing_down"] == true
    });
    healing::assert_gateway_move_heals(&rig, Network::DEFAULT);
    assert_eq!(rig.our_flows(), Vec::<String>::new());
}

#[test]
fn routers_heal_after_meter_drops_announcement() {
    let rig = Rig::from_lab(
        Lab::builder()
            .udns(40)
            .pods_on_networks([40])
            .shuffle(false)
            .start()
            .unwrap(),
    );
    let rows = || rig.lab.mac_bindings(GATEWAY_IPV4.into()).unwrap();
    eventually("a row on each router", || {
        rig.lab
            .send_from_outside(&[gateway_reply()], Duration::ZERO)
            .unwrap();
        control_plane::wait_for_meter_refill();
        match rows().len() {
            // 40 UDNs plus the default network.
            41 => Ok(()),
            count => Err(count),
        }
    });

    let mut agent = healing_agent(&rig, &["--heal"]);
    let streams = routed_streams(&rig, Network(40));
    let fault_time = set_gateway_mac(&rig, OTHER_MAC);
    let announcement = arp_announcement(OTHER_MAC, GATEWAY_IPV4);
    rig.lab
        .send_from_outside(&[announcement], Duration::ZERO)
        .unwrap();
    assert_recovered(&rig, &streams, fault_time);

    let repair = format!("repaired a stale MAC: {GATEWAY_IPV4} answers at {OTHER_MAC}");
    agent
        .wait_for_log(&repair, neighsteer_tests::rig::TIMEOUT)
        .unwrap();
    assert!(rows().iter().all(|row| row.mac == OTHER_MAC.to_string()));
    assert_no_incident(&rig);
}
