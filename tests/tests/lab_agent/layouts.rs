//! Tests steering, mirroring and diagnostics on other bridge layouts: an uplink behind a patch
//! port, Open vSwitch bonds, DPDK ports and a separate egress-gateway bridge.
//!
//! *Followers* are the gateway routers that get their MAC bindings from the default network's
//! router.

use std::{net::IpAddr, time::Duration};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    frames::{arp::Arp, arp_announcement, ethernet::Tag},
    lab::{
        BOND_MEMBERS, BRIDGE, BRIDGE_MAC, BondOn, Daemon, EGRESS_BRIDGE, EGRESS_GATEWAY_IPV4,
        EGRESS_GATEWAY_IPV6, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6, Lab, NODE_IPV4, Network,
        UPLINK_PATCH,
    },
};
use serde_json::{Value, json};

use crate::rig::{self, COOKIE, Rig, STEER, eventually};

const HOST_MAC: Mac = Mac([0x02, 0xaa, 0, 0, 0, 0x09]);
const NO_VLAN: Option<u16> = None;
const STEERING_PRIORITY: &str = "priority=52";

/// Reruns `command` until it exits with `code` and its output contains `text`.
fn wait_for_output(rig: &Rig, command: &[&str], code: i32, text: &str) {
    eventually(format_args!("{command:?} to print {text}"), || {
        let output = match command[0] {
            "status" => rig.query(command).output().unwrap(),
            _ => rig.run(command),
        };
        let has_text = String::from_utf8_lossy(&output.stdout).contains(text);
        if has_text && output.status.code() == Some(code) {
            Ok(())
        } else {
            Err(format!("{output:?}"))
        }
    });
}

fn wait_for_ping(rig: &Rig, network: Network, address: impl Into<IpAddr> + Copy) {
    eventually("an echo reply", || {
        rig.lab
            .ping(network, address.into(), Duration::from_secs(2))
            .unwrap()
            .ok_or("no reply")
    });
}

/// Waits until a bridge is steered and mirrored, and `program_count` interfaces have an eBPF program.
fn wait_for_steering(rig: &Rig, bridge: &str, program_count: usize) {
    rig.wait_for_status("the bridge to be fully set up", |status| {
        let steering = rig::bridge(status, bridge)?;
        let attached = status["datapath"]
            .as_array()?
            .iter()
            .filter(|program| program["mode"].is_string())
            .count();
        let is_steered = steering["converged"] == true && steering["flows"] != 0;
        let is_mirrored = status["mirror"][bridge]["synced"] == true;
        if is_steered && is_mirrored && attached == program_count {
            Some(())
        } else {
            None
        }
    });
}

/// Returns the number of frames matching `kind` and `decision` on each bond member, in `BOND_MEMBERS`
/// order.
fn frames_per_member(rig: &Rig, kind: &str, decision: &str) -> [u64; 2] {
    let stats = rig.stats().unwrap();
    BOND_MEMBERS.map(|member| {
        let stats = stats
            .iter()
            .find(|stats| stats["interface"] == member)
            .unwrap();
        stats["counters"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|counter| counter["kind"] == kind && counter["decision"] == decision)
            .filter_map(|counter| counter["packets"].as_u64())
            .sum()
    })
}

fn steered_replies(rig: &Rig) -> [u64; 2] {
    frames_per_member(rig, "arp-reply", "steer-arp")
}

/// Fails each bond member in turn. Followers must resolve new neighbours through the other member.
fn assert_bond_failover(rig: &Rig) {
    for (failed_index, surviving_index) in [(0, 1), (1, 0)] {
        rig.lab
            .set_carrier(BOND_MEMBERS[failed_index], false)
            .unwrap();
        let no_carrier = format!("{} (no carrier)", BOND_MEMBERS[failed_index]);
        wait_for_output(rig, &["status"], EXIT_OK, &no_carrier);
        wait_for_output(rig, &["topology"], EXIT_OK, &no_carrier);

        let before = steered_replies(rig);
        let neighbour = IpAddr::from([172, 18, 5, 1 + u8::try_from(failed_index).unwrap()]);
        rig.lab.add_external_host(neighbour).unwrap();
        wait_for_ping(rig, Network(1), neighbour);
        rig.wait_for_bindings_on_networks(neighbour, &[0, 1]);
        assert!(steered_replies(rig)[surviving_index] > before[surviving_index]);
        wait_for_output(
            rig,
            &["why", "tenant-1", &neighbour.to_string()],
            EXIT_OK,
            "nothing is wrong",
        );
        wait_for_output(rig, &["audit"], EXIT_OK, BRIDGE);

        let doctor = rig.run(&[&["doctor"], &STEER[..]].concat());
        let doctor = String::from_utf8_lossy(&doctor.stdout);
        assert!(
            doctor
                .lines()
                .any(|line| line.starts_with("warning") && line.contains(&no_carrier)),
            "{doctor}"
        );
        rig.lab
            .set_carrier(BOND_MEMBERS[failed_index], true)
            .unwrap();
    }

    for member in BOND_MEMBERS {
        rig.lab.set_carrier(member, false).unwrap();
    }
    let why = ["why", "tenant-1", "172.18.5.1"];
    wait_for_output(rig, &why, EXIT_FAULT, "the uplink has no carrier");
}

#[test]
fn bond_behind_patch_port_is_steered_across_failover() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([1]));
    let bond_location = BondOn::PhysicalBridge(NO_VLAN);
    rig.lab.bond_uplink(bond_location, FlowSet::Legacy).unwrap();
    let _agent = rig.steering_agent();
    wait_for_steering(&rig, BRIDGE, BOND_MEMBERS.len());
    let uplink_description = "patch-ex-to-phy to bridge br-phy, bond bond0 of member0, member1\n";
    wait_for_output(&rig, &["topology"], EXIT_OK, uplink_description);
    wait_for_output(
        &rig,
        &[&["doctor"], &STEER[..]].concat(),
        EXIT_OK,
        uplink_description,
    );
    wait_for_output(&rig, &["audit"], EXIT_OK, BRIDGE);
    wait_for_ping(&rig, Network(1), GATEWAY_IPV6);
    rig.wait_for_bindings_on_networks(GATEWAY_IPV6.into(), &[0, 1, 2]);
    let why = ["why", "tenant-1", &GATEWAY_IPV4.to_string()];
    wait_for_output(&rig, &why, EXIT_OK, "leave br-ex by patch-ex-to-phy");
    assert_bond_failover(&rig);
}

#[test]
fn access_port_ignores_other_vlans_and_reflected_frames() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([1]));
    let access_vlan = 100;
    let bond_location = BondOn::PhysicalBridge(Some(access_vlan));
    rig.lab.bond_uplink(bond_location, FlowSet::Legacy).unwrap();
    let _agent = rig.steering_agent();
    wait_for_steering(&rig, BRIDGE, BOND_MEMBERS.len());

    wait_for_ping(&rig, Network(1), GATEWAY_IPV4);
    let why = ["why", "tenant-1", &GATEWAY_IPV4.to_string()];
    wait_for_output(&rig, &why, EXIT_OK, "nothing is wrong");
    assert_ne!(steered_replies(&rig), [0, 0]);

    // Send frames that must not be recorded as neighbours: one from a host on another VLAN, and the
    // node's own broadcasts, which the switch floods back to the other bond member.
    let other_vlan_ip = [172, 18, 6, 1].into();
    let same_vlan_ip = [172, 18, 6, 2].into();
    let other_vlan = Arp::announcement(HOST_MAC, other_vlan_ip).frame(Mac::BROADCAST);
    let other_vlan = other_vlan.tagged(Tag::customer(200)).to_bytes();
    let probe = Arp::probe(BRIDGE_MAC, same_vlan_ip).frame(Mac::BROADCAST);
    for (interface, frame) in [
        ("member0-sw", other_vlan),
        (BRIDGE, arp_announcement(BRIDGE_MAC, NODE_IPV4)),
        (BRIDGE, probe.to_bytes()),
    ] {
        let node = rig.lab.node_netns();
        rig.lab
            .send(node, interface, &[frame], Duration::ZERO)
            .unwrap();
    }
    eventually("the node's own probe to come back", || {
        let probes = frames_per_member(&rig, "arp-probe", "flood");
        if probes == [0, 0] {
            Err("no probe was counted")
        } else {
            Ok(())
        }
    });

    // A claim is a MAC that was seen using an address.
    let claims = |neighbour: &Value| neighbour["claims"].as_array().cloned().unwrap_or_default();
    // A host on the access VLAN must be recorded, with the uplink as its port.
    let listing = eventually("the announcing host to be listed", || {
        let frame = arp_announcement(HOST_MAC, same_vlan_ip);
        rig.lab.send_from_outside(&[frame], Duration::ZERO).unwrap();
        let (listing, _) = rig.query_json(&["neighbors"]);
        let listing = listing.as_array().cloned().unwrap_or_default();
        let host = listing
            .iter()
            .find(|neighbor| neighbor["address"] == same_vlan_ip.to_string());
        match host.map(claims).as_deref() {
            Some([only]) if only["port"] == UPLINK_PATCH => Ok(listing),
            _ => Err(json!(listing)),
        }
    });

    for neighbour in &listing {
        assert_ne!(neighbour["address"], other_vlan_ip.to_string());
        let is_reflected =
            |claim: &Value| claim["mac"] == BRIDGE_MAC.to_string() && claim["port"].is_string();
        assert!(!claims(neighbour).iter().any(is_reflected), "{neighbour}");
    }
    wait_for_output(
        &rig,
        &["status"],
        EXIT_OK,
        "bridge br-phy, VLAN 100, bond bond0",
    );
}

#[test]
fn bond_on_external_bridge_is_steered_on_every_member() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([1]));
    let lab = &rig.lab;
    lab.bond_uplink(BondOn::ExternalBridge, FlowSet::Base)
        .unwrap();
    let _agent = rig.agent(&STEER);
    wait_for_steering(&rig, BRIDGE, BOND_MEMBERS.len());

    for member in BOND_MEMBERS {
        let in_port = format!("in_port={},", lab.ofport(member).unwrap());
        let (_, flow_count) = lab
            .flow_counters(&[COOKIE, STEERING_PRIORITY, &in_port])
            .unwrap();
        assert_eq!(flow_count, 4, "one flow each for ARP, NS, NA and RA");
    }

    wait_for_output(&rig, &["audit"], EXIT_OK, BRIDGE);
    wait_for_ping(&rig, Network(1), GATEWAY_IPV4);
    let why = ["why", "tenant-1", &GATEWAY_IPV4.to_string()];
    wait_for_output(&rig, &why, EXIT_OK, "leave br-ex by bond0");

    lab.set_carrier(BOND_MEMBERS[0], false).unwrap();
    wait_for_output(
        &rig,
        &["status"],
        EXIT_OK,
        "bond bond0 of member0 (no carrier), member1",
    );

    let neighbour = IpAddr::from([172, 18, 5, 1]);
    lab.add_external_host(neighbour).unwrap();
    wait_for_ping(&rig, Network(1), neighbour);
    rig.wait_for_bindings_on_networks(neighbour, &[0, 1]);
    wait_for_output(&rig, &["audit"], EXIT_OK, BRIDGE);
    wait_for_output(&rig, &why, EXIT_OK, "nothing is wrong");
}

#[test]
fn egress_gateway_bridge_forms_separate_group() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([1, 2]));
    rig.lab.add_egress_gateway_bridge().unwrap();
    let mut agent = rig.steering_agent();
    let uplink_count = 2;
    wait_for_steering(&rig, EGRESS_BRIDGE, uplink_count);

    wait_for_output(
        &rig,
        &["topology"],
        EXIT_OK,
        "bridge br-ex1 (netdev, egress gateway)",
    );
    wait_for_output(&rig, &["audit"], EXIT_OK, EGRESS_BRIDGE);

    let mut egress_ports: Vec<_> = rig
        .lab
        .networks()
        .map(|network| format!("exgw-{}", network.external_port()))
        .collect();
    egress_ports.sort();
    for gateway in [
        EGRESS_GATEWAY_IPV4.into(),
        IpAddr::from(EGRESS_GATEWAY_IPV6),
    ] {
        wait_for_ping(&rig, Network(1), gateway);
        eventually("rows on the egress-gateway ports only", || {
            // This gateway is not a next hop, so its row is only mirrored to followers that send
            // traffic to it.
            wait_for_ping(&rig, Network(2), gateway);
            let rows = rig.lab.mac_bindings(gateway).unwrap();
            let found = rows.iter().map(|row| &row.logical_port);
            if found.eq(&egress_ports) {
                Ok(())
            } else {
                Err(format!("{rows:?}"))
            }
        });
        let why = ["why", "tenant-1", &gateway.to_string()];
        wait_for_output(&rig, &why, EXIT_OK, "leave br-ex1 by egress0");
    }

    wait_for_ping(&rig, Network(1), GATEWAY_IPV4);
    rig.wait_for_bindings_on_networks(GATEWAY_IPV4.into(), &[0, 1, 2]);
    let why = ["why", "tenant-1", &GATEWAY_IPV4.to_string()];
    wait_for_output(&rig, &why, EXIT_OK, "leave br-ex by");
    wait_for_output(&rig, &["bindings"], EXIT_OK, EGRESS_BRIDGE);
    wait_for_output(
        &rig,
        &[&["doctor"], &STEER[..]].concat(),
        EXIT_OK,
        "steering on br-ex1",
    );
    wait_for_output(&rig, &["status", "--details"], EXIT_OK, "mirror br-ex1");

    // `cleanup` removes this bridge's FDB entry even if an OVN-Kubernetes flow is present.
    agent.kill().unwrap();
    let ovnkube_flow = ["cookie=0xdeff105,priority=1,actions=NORMAL"];
    rig.lab
        .ofctl_on(EGRESS_BRIDGE, &["add-flow"], &ovnkube_flow)
        .unwrap();
    let has_static_entry = || {
        let show = ["fdb/show", EGRESS_BRIDGE];
        rig.lab
            .appctl(Daemon::Vswitchd, &show)
            .unwrap()
            .contains("static")
    };
    assert!(has_static_entry());
    assert!(rig.run(&["cleanup"]).status.success());
    assert!(
        !has_static_entry(),
        "ovnkube-node does not need an FDB entry on this bridge"
    );
    let flows = rig.lab.flows(EGRESS_BRIDGE).unwrap();
    assert!(!flows.iter().any(|flow| flow.contains(COOKIE)), "{flows:?}");
}

/// The lab's Open vSwitch is built without DPDK, so p0 exists only in the database. A bond on the
/// last bridge carries the actual traffic.
#[test]
fn dpdk_port_behind_patched_bridges_is_steered_without_warning() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([1]));
    rig.lab
        .bond_uplink(BondOn::PhysicalBridge(NO_VLAN), FlowSet::Legacy)
        .unwrap();
    rig.lab.vsctl(["del-port", "patch-phy-to-ex"]).unwrap();
    let mut commands = "-- add-port br-phy p0 -- set interface p0 type=dpdk".to_owned();
    for bridge in ["br-sfc", "br-hbn"] {
        commands += &format!(" -- add-br {bridge} -- set bridge {bridge} datapath_type=netdev");
    }

    // Chain the bridges with patch ports: br-ex, br-sfc, br-hbn, br-phy.
    for (bridge, port, peer) in [
        ("br-sfc", "patch-phy-to-ex", UPLINK_PATCH),
        ("br-sfc", "sfc-hbn", "hbn-sfc"),
        ("br-hbn", "hbn-sfc", "sfc-hbn"),
        ("br-hbn", "hbn-phy", "phy-hbn"),
        ("br-phy", "phy-hbn", "hbn-phy"),
    ] {
        commands += &format!(
            " -- add-port {bridge} {port} -- set interface {port} type=patch options:peer={peer}"
        );
    }

    rig.lab
        .vsctl(["--no-wait"].into_iter().chain(commands.split_whitespace()))
        .unwrap();
    let _agent = rig.steering_agent();
    let attached_programs = 0;
    wait_for_steering(&rig, BRIDGE, attached_programs);

    wait_for_ping(&rig, Network(1), GATEWAY_IPV4);
    rig.wait_for_bindings_on_networks(GATEWAY_IPV4.into(), &[0, 1, 2]);
    wait_for_output(
        &rig,
        &["status"],
        EXIT_OK,
        "note: frames of br-ex are not counted: ports of type dpdk",
    );
    wait_for_output(&rig, &["audit"], EXIT_OK, "verdict: br-ex is steered");
    wait_for_output(
        &rig,
        &["why", "tenant-1", &GATEWAY_IPV4.to_string()],
        EXIT_OK,
        "nothing is wrong",
    );
    let doctor = rig.run(&[&["doctor"], &STEER[..]].concat());
    let doctor = String::from_utf8_lossy(&doctor.stdout);
    assert!(doctor.contains("dpdk"), "{doctor}");

    let is_alarm = |line: &str| {
        line.starts_with("error") || (line.starts_with("warning") && line.contains(BRIDGE))
    };
    assert!(!doctor.lines().any(is_alarm), "{doctor}");
}
