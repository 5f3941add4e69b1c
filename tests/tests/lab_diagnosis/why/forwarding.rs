//! Tests that `why` detects a stale or missing FDB entry for a neighbour on the external bridge.

use std::time::Duration;

use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    frames::broadcast_arp_request,
    lab::{BRIDGE_MAC, Network},
};

use super::{add_flow, expect_output, expect_reachable, run_why, run_with_args, start_node};

#[test]
fn stale_localnet_fdb_entry_is_reported() {
    let mut rig = start_node();
    let localnet_port = rig.lab.add_secondary_localnet("phys").unwrap().patch_port();
    let default_port = rig.lab.ofport(&Network::DEFAULT.patch_port()).unwrap();
    let mark = Network::DEFAULT.conntrack_mark();

    // Install the flows that a node has when its pods can reach machines on a localnet network.
    for family in ["ip", "ipv6"] {
        let commit = format!("ct(commit,zone=64000,exec(set_field:{mark:#x}->ct_mark))");
        add_flow(
            &rig,
            &format!("priority=101,{family},in_port={default_port},actions={commit},NORMAL"),
        );
    }

    let advertisements = format!("priority=52,icmp6,icmpv6_type=136,dl_dst={BRIDGE_MAC}");
    add_flow(
        &rig,
        &format!("{advertisements},actions=output:{default_port},NORMAL"),
    );
    // The lab numbers secondary localnets downwards from the highest network ID.
    let first_localnet = Network(u16::MAX);
    let pod = rig.lab.pod_netns(first_localnet);
    run_with_args(pod.command("ip"), "link set eth0 up");
    let machine = rig.lab.add_peer_node(1).unwrap();
    let mac = machine.mac();
    // Sent from the localnet port, this frame makes the FDB place the machine there, as if it were
    // a VM that has since migrated away.
    let stale_frame = [broadcast_arp_request(
        mac,
        [0; 4].into(),
        [172, 18, 0, 130].into(),
    )];

    for address in machine.addresses().map(|address| address.to_string()) {
        let stale_message = format!("the FDB has that MAC on {localnet_port}");
        expect_output(EXIT_FAULT, &[&stale_message], || {
            expect_reachable(&rig, Network::DEFAULT, &address);
            rig.lab
                .send(&pod, "eth0", &stale_frame, Duration::ZERO)
                .unwrap();
            run_why(&rig, &format!("default {address}"))
        });
        // The machine sends a frame, as the advice says.
        rig.lab
            .send(machine.namespace(), "eth0", &stale_frame, Duration::ZERO)
            .unwrap();
        expect_reachable(&rig, Network::DEFAULT, &address);
        expect_output(EXIT_OK, &["nothing is wrong"], || {
            run_why(&rig, &format!("default {address}"))
        });
    }
}

#[test]
fn flow_without_normal_is_reported_even_if_router_bypasses_fdb() {
    let rig = start_node();
    // Unlike the default network, a UDN sends straight to the uplink.
    let udn_port = rig.lab.ofport(&Network(1).patch_port()).unwrap();
    let peer = rig.lab.add_peer_node(1).unwrap();
    for (address, protocol) in peer.addresses().into_iter().zip(["arp", "icmp6"]) {
        // Only the NORMAL action learns MACs, so this flow keeps the peer out of the FDB.
        let flow_prefix = format!("priority=200,{protocol},dl_dst={BRIDGE_MAC} actions=output:");
        add_flow(&rig, &format!("cookie=0x7,{flow_prefix}{udn_port},LOCAL"));
        let flow_message = format!("lacks NORMAL (cookie=0x7, table=0, {flow_prefix}patch-");
        expect_output(
            EXIT_OK,
            &["br-ex floods the packets for", &flow_message],
            || {
                rig.lab.flush_fdb().unwrap();
                run_why(&rig, &format!("tenant-1 {address}"))
            },
        );
    }
}
