//! Tests that a Node object cannot hijack traffic by listing addresses that belong to the gateway
//! or to other hosts.

use std::net::{IpAddr, Ipv4Addr};

use neighsteer_common::ids::Mac;
use neighsteer_tests::lab::{GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, Network, node_manifest};
use serde_json::json;

use super::support::{Nodes, Peers};
use crate::rig::Rig;

#[test]
fn node_object_cannot_claim_other_hosts_addresses() {
    let nodes = Nodes::new(
        Rig::new(Lab::builder().udns(3).pods_on_networks([3])),
        Peers(2),
    );

    // The Node object claims the gateway's addresses, and 10,000 more in `status.addresses`.
    let claimed_ips: Vec<Ipv4Addr> = (20..60)
        .flat_map(|subnet| (1..=250).map(move |host| Ipv4Addr::new(172, 18, subnet, host)))
        .collect();
    let mac = Mac([0x02, 0xbb, 0, 0, 0, 1]);
    let mut greedy = node_manifest("greedy", "greedy", mac, GATEWAY_IPV4, GATEWAY_IPV6);
    let addresses = greedy["status"]["addresses"].as_array_mut().unwrap();
    let internal = |ip| json!({"type": "InternalIP", "address": ip});
    addresses.extend(claimed_ips.iter().map(internal));
    nodes.manifests.write_object("greedy", &greedy).unwrap();

    let _agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();

    // The gateway and an arbitrary claimed address must still resolve to their real MAC.
    let host = IpAddr::V4(claimed_ips[7]);
    nodes.rig.lab.add_external_host(host).unwrap();
    for address in [GATEWAY_IPV4.into(), GATEWAY_IPV6.into(), host] {
        nodes.rig.ping(Network(3), address);
        nodes.rig.wait_until_known_to_all(address);
        for row in nodes.rig.lab.mac_bindings(address).unwrap() {
            assert_eq!(row.mac, GATEWAY_MAC.to_string(), "{row:?}");
        }
    }

    nodes.wait_for_static_rows();

    // Every diagnostic command reports both false claims.
    let flags = nodes.flags(&[]);
    let state_directory = nodes.rig.lab.state_directory().display().to_string();
    for command in [
        [&["agent"], &flags[..], &["--dry-run"]].concat(),
        [&["doctor"], &flags[..]].concat(),
        vec!["status", "--state-dir", &state_directory],
    ] {
        let output = match command[0] {
            "status" => nodes.rig.lab.neighsteer(&command).unwrap().output(),
            _ => nodes.rig.command(&command).output(),
        };
        let text = String::from_utf8(output.unwrap().stdout).unwrap();
        for problem in [
            "node greedy has 172.18.0.1, which is a next hop of this node",
            "does not include 172.18.20.1 and 9999 more from status.addresses",
        ] {
            assert!(text.contains(problem), "{command:?}: {text}");
        }
    }
}
