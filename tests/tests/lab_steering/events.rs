//! Tests that the agent reacts to Open vSwitch and OVN changes as they happen, without waiting for
//! its periodic check.

use std::time::Duration;

use neighsteer_tests::{
    frames::arp_reply,
    lab::{BRIDGE_MAC, Daemon, FlowSet, GATEWAY_IPV4, GATEWAY_MAC, NODE_IPV4, Network},
};

use crate::{
    rig::{STEER, bridge, eventually, packets},
    support::{
        NO_LASTING_FLOWS_FLAG, STEERING_FLOWS_PER_PORT, bridge_counter, check_steering,
        start_event_driven_agent, unmanaged_rig_with_udns, wait_for_steered_udns,
    },
};

#[test]
fn steering_recovers_after_vswitchd_crash() {
    let mut rig = unmanaged_rig_with_udns(3);
    let _agent = start_event_driven_agent(&rig);
    wait_for_steered_udns(&rig, &[1, 2, 3]);
    rig.lab.kill_daemon(Daemon::Vswitchd).unwrap();
    rig.lab.start_daemon(Daemon::Vswitchd).unwrap();
    eventually("ovnkube-node's flows", || rig.lab.set_flows(FlowSet::Base));
    wait_for_steered_udns(&rig, &[1, 2, 3]);
}

#[test]
fn manual_no_flood_changes_are_reverted() {
    let rig = unmanaged_rig_with_udns(2);
    let _agent = start_event_driven_agent(&rig);
    rig.lab.set_no_flood(Network(2), false).unwrap();
    wait_for_steered_udns(&rig, &[1, 2]);
    // The agent also clears the flag on the source, which must not have it.
    rig.lab.set_no_flood(Network::DEFAULT, true).unwrap();
    wait_for_steered_udns(&rig, &[1, 2]);
}

#[test]
fn flows_track_renumbered_ports() {
    let rig = unmanaged_rig_with_udns(2);
    let _agent = start_event_driven_agent(&rig);
    let flow_count = usize::try_from(bridge_counter(&rig, "flows")).unwrap();
    for (network, number) in [(Network(1), "71"), (Network::DEFAULT, "72")] {
        let request = format!("ofport_request={number}");
        rig.lab
            .vsctl(["set", "interface", &network.patch_port(), &request])
            .unwrap();
        assert_eq!(
            rig.lab.ofport(&network.patch_port()).unwrap().to_string(),
            number
        );
    }

    wait_for_steered_udns(&rig, &[1, 2]);
    eventually("our flows to use the source's new port number", || {
        let ours = rig.our_flows();
        let to_source = ours.iter().filter(|flow| flow.contains("output:72"));
        if to_source.count() >= STEERING_FLOWS_PER_PORT && ours.len() == flow_count {
            return Ok(());
        }
        Err(format!("{ours:?}"))
    });
}

#[test]
fn no_flood_tracks_added_and_removed_networks() {
    let mut rig = unmanaged_rig_with_udns(2);
    let _agent = start_event_driven_agent(&rig);
    rig.lab.add_udn(3).unwrap();
    wait_for_steered_udns(&rig, &[1, 2, 3]);
    rig.lab.remove_udn(1).unwrap();
    wait_for_steered_udns(&rig, &[2, 3]);
    eventually("a state file without the removed port", || {
        let state = std::fs::read_to_string(rig.lab.state_directory().join("state.json")).unwrap();
        if state.contains(&Network(1).patch_port()) {
            Err(state)
        } else {
            Ok(())
        }
    });
}

#[test]
fn secondary_localnet_is_steered_until_removed() {
    let mut rig = unmanaged_rig_with_udns(1);
    let _agent = start_event_driven_agent(&rig);
    let secondary = rig.lab.add_secondary_localnet("office").unwrap();
    eventually("the uplink and the localnet to be steered", || {
        let ingress_ports = 2;
        check_steering(&rig, ingress_ports, &[1])
    });
    let number = rig.lab.ofport(&secondary.patch_port()).unwrap();
    let in_port_match = format!("in_port={number}");
    let ours = rig.our_flows();
    assert!(
        ours.iter().any(|flow| flow.contains(&in_port_match)),
        "{ours:?}"
    );

    // Remove the localnet: first its port on br-int, then its logical switch.
    rig.lab.vsctl(["del-port", "br-int", "sec0"]).unwrap();
    let network_label = serde_json::json!(["map", [["k8s.ovn.org/network", secondary.network()]]]);
    rig.lab
        .with_database(Daemon::Northbound, |northbound| {
            northbound.transact(vec![serde_json::json!({
                "op": "delete", "table": "Logical_Switch",
                "where": [["external_ids", "includes", network_label]],
            })])
        })
        .unwrap();
    eventually("only the uplink's flows to remain", || {
        rig.lab.sync().map_err(|error| error.to_string())?;
        let ingress_ports = 1;
        check_steering(&rig, ingress_ports, &[1])
    });
}

#[test]
fn idle_agent_with_ordinary_flows_makes_no_changes() {
    let rig = unmanaged_rig_with_udns(3);
    let _agent = rig.agent(
        &[
            &STEER[..],
            &["--check-interval", "1", NO_LASTING_FLOWS_FLAG],
        ]
        .concat(),
    );
    rig.wait_until_status("the agent to settle", |status| {
        status["settled"] == true
            && bridge(status, "br-ex")
                .is_some_and(|bridge| bridge["checks"].as_u64().is_some_and(|count| count > 2))
    });
    wait_for_steered_udns(&rig, &[1, 2, 3]);

    // Make ovs-vswitchd log every OpenFlow message.
    rig.lab
        .appctl(Daemon::Vswitchd, &["vlog/set", "vconn:file:dbg"])
        .unwrap();
    let log = || rig.lab.daemon_log(Daemon::Vswitchd).unwrap_or_default();
    let log_offset = log().len();
    let checks = bridge_counter(&rig, "checks");
    rig.wait_for_bridge("three more periodic checks", |bridge| {
        bridge["checks"]
            .as_u64()
            .is_some_and(|count| count >= checks + 3)
    });
    let log = log();
    let new_log = &log[log_offset..];
    assert!(
        new_log.contains("OFPST_FLOW"),
        "expected OpenFlow messages in the log: {new_log}"
    );
    let changes = ["OFPT_FLOW_MOD", "OFPT_PORT_MOD", "OFPT_BUNDLE"];

    // Filter out ovn-controller, which uses OpenFlow 1.5.
    let is_from_agent = |line: &&str| {
        ["(OF1.3)", "(OF1.0)"]
            .iter()
            .any(|version| line.contains(version))
    };
    let sent: Vec<&str> = new_log
        .lines()
        .filter(is_from_agent)
        .filter(|line| changes.iter().any(|change| line.contains(change)))
        .collect();
    assert_eq!(sent, Vec::<&str>::new());
}

#[test]
fn router_mac_change_updates_flows_and_ebpf_policy() {
    let rig = unmanaged_rig_with_udns(1);
    let agent = start_event_driven_agent(&rig);
    let flow_count = usize::try_from(bridge_counter(&rig, "flows")).unwrap();
    let new_mac = "02:42:ac:12:00:33";
    let reply_to =
        |mac: &str| arp_reply(GATEWAY_MAC, GATEWAY_IPV4, mac.parse().unwrap(), NODE_IPV4);
    rig.lab
        .send_from_outside(&[reply_to(&BRIDGE_MAC.to_string())], Duration::ZERO)
        .unwrap();
    let steered_replies = || packets(&rig, "arp-reply", "steer-arp");
    let before = eventually("the frame to be counted", || match steered_replies() {
        0 => Err(0),
        frame_count => Ok(frame_count),
    });

    let setting = format!("other_config:hwaddr=\"{new_mac}\"");
    rig.lab.vsctl(["set", "bridge", "br-ex", &setting]).unwrap();
    // Changing the bridge's MAC is not enough (see `address.rs`). Change the routers' MACs too, as
    // ovnkube-node does at its next start.
    for network in rig.lab.networks() {
        let port = network.external_port();
        let setting = format!("mac=\"{new_mac}\"");
        rig.nbctl(&["set", "Logical_Router_Port", &port, &setting]);
    }

    eventually("flows and an FDB entry for the new MAC", || {
        let ours = rig.our_flows();
        let new_mac_flows = ours.iter().filter(|flow| flow.contains(new_mac)).count();
        let has_old_mac = ours
            .iter()
            .any(|flow| flow.contains(&BRIDGE_MAC.to_string()));
        let entries = rig
            .lab
            .appctl(Daemon::Vswitchd, &["fdb/show", "br-ex"])
            .map_err(|error| error.to_string())?;
        let has_fdb_entry = entries
            .lines()
            .any(|line| line.contains(new_mac) && line.contains("static"));
        let flows_use_new_mac = new_mac_flows >= STEERING_FLOWS_PER_PORT && !has_old_mac;
        if flows_use_new_mac && has_fdb_entry && ours.len() == flow_count {
            return Ok(());
        }
        Err(format!("{ours:?} {entries}"))
    });
    eventually("the eBPF program to be replaced", || {
        let log = agent.log();
        let attached = log.matches("datapath attached").count();
        if attached == 2 && !log.contains("not attached") {
            Ok(())
        } else {
            Err(log)
        }
    });
    rig.lab
        .send_from_outside(&[reply_to(new_mac)], Duration::ZERO)
        .unwrap();
    eventually("a frame to the new address to be counted", || {
        let frame_count = steered_replies();
        if frame_count > before {
            Ok(())
        } else {
            Err(frame_count)
        }
    });
}
