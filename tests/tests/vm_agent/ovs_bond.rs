//! Tests that replies are steered, counted and mirrored on the kernel datapath when the uplink is a
//! patch port leading to an Open vSwitch bond.

use std::{net::IpAddr, time::Duration};

use neighsteer_tests::{
    lab::{BOND_MEMBERS, BondOn, FlowSet, Network, UPLINK_PATCH},
    rig::{COOKIE, eventually},
};
use serde_json::json;

use super::{query, start_rig, start_steering_agent, status};

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn steering_survives_failure_of_either_bond_member() {
    let Some(rig) = start_rig() else { return };
    let lab = &rig.lab;
    let vlan = Some(100);
    let bond_location = BondOn::PhysicalBridge(vlan);
    lab.bond_uplink(bond_location, FlowSet::Base).unwrap();

    let _agent = start_steering_agent(&rig, &["--mirror=all"]);
    eventually("an eBPF program on each member", || {
        let datapath = status(lab)["datapath"].clone();
        if (0..BOND_MEMBERS.len()).all(|member| datapath[member]["mode"].is_string()) {
            Ok(())
        } else {
            Err(datapath)
        }
    });

    // Fail each member in turn, and resolve a new neighbour through the other one.
    for (member, host_number) in BOND_MEMBERS.into_iter().zip(1..) {
        lab.set_carrier(member, false).unwrap();
        eventually("the agent to see that a member has failed", || {
            let path = status(lab)["groups"][0]["uplink_path"].to_string();
            let only_one_failed = path.matches("(no carrier)").count() == 1;
            if only_one_failed && path.contains(&format!("{member} (no carrier)")) {
                Ok(())
            } else {
                Err(path)
            }
        });
        let neighbour = IpAddr::from([172, 18, 5, host_number]);
        lab.add_external_host(neighbour).unwrap();
        eventually("an echo reply, and a MAC binding on every router", || {
            let round_trip = lab
                .ping(Network(1), neighbour, Duration::from_secs(5))
                .unwrap();
            let rows = lab.mac_bindings(neighbour).unwrap();
            if round_trip.is_some() && rows.len() == lab.networks().count() {
                Ok(())
            } else {
                Err(format!("ping time: {round_trip:?}, rows: {rows:?}"))
            }
        });
        eventually("the neighbour's reply to be counted", || {
            let neighbours = query(&rig, &["neighbors", &neighbour.to_string()]);
            // A claim records a MAC seen using the address. `answered` counts its replies.
            let claim = &neighbours[0]["claims"][0];
            if claim["port"] == UPLINK_PATCH
                && claim["answered"].as_u64().is_some_and(|count| count > 0)
            {
                Ok(())
            } else {
                Err(neighbours.to_string())
            }
        });
        lab.set_carrier(member, true).unwrap();
    }

    eventually("the replies to match our flow", || {
        let (packets, flows) = lab.flow_counters(&[COOKIE, "priority=52,arp"]).unwrap();
        if packets >= 2 && flows == 1 {
            Ok(())
        } else {
            Err(format!("{packets} packets matched {flows} flows"))
        }
    });
    eventually("all incidents to close", || {
        let open = query(&rig, &["incidents"])["open"].clone();
        if open == json!([]) { Ok(()) } else { Err(open) }
    });
}
