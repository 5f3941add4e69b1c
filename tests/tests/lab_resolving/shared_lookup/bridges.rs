//! Tests the shared lookup on nodes with several bridges. A router port must only see bindings from
//! the source on the same bridge.
//!
//! The shared lookup lets a router without a binding (a follower) use the binding of the one router
//! that receives ARP/NDP (the source).

use std::net::IpAddr;

use neighsteer_tests::{
    lab::{BRIDGE, Daemon, EGRESS_BRIDGE, EXTERNAL_INTERFACE, Lab, Network, UPLINK_BRIDGE},
    tools::run_checked,
};

use super::{
    MACS, NodeSize, SentFrame, first_frame_on, insert_bindings, nth_unused_address_pair,
    on_two_releases, start_lookup_agent, start_node,
};
use crate::rig::{Rig, eventually};

/// The source networks for br-ex and the second bridge, in the same order as [`MACS`].
const SOURCES: [Network; 2] = [Network::DEFAULT, Network(2)];
const FOLLOWERS: [Network; 2] = [Network(1), Network(3)];
/// The external host's end of the egress gateway bridge's uplink.
const EGRESS_INTERFACE: &str = "ext1";

/// Sets the tunnel key of each source router. Flows on br-int identify a router by this key.
fn request_tunnel_keys(rig: &Rig, keys: [u32; 2]) {
    for (source, key) in SOURCES.into_iter().zip(keys) {
        let option = format!("options:requested-tnl-key={key}");
        rig.nbctl(&["set", "Logical_Router", &source.gateway_router(), &option]);
    }
}

#[test]
fn bridges_sharing_a_mac_stay_isolated_after_tunnel_key_swap() {
    on_two_releases(|builder| {
        let mut rig = start_node(builder, NodeSize { udns: 3, pods: 3 });
        request_tunnel_keys(&rig, [1001, 1002]);
        rig.lab.move_to_uplink(&[2, 3]).unwrap();
        let second_interface = format!("{}p", rig.lab.second_uplink());
        run_checked(rig.lab.external_netns().command("ip").args([
            "link",
            "set",
            &second_interface,
            "up",
        ]));
        let interfaces = [EXTERNAL_INTERFACE, &second_interface];
        let _agent = start_lookup_agent(&rig, &[]);
        rig.wait_for_lookup(UPLINK_BRIDGE, "active");

        // Routers on the second bridge must not see a binding from br-ex.
        let only_on_br_ex = nth_unused_address_pair(1);
        insert_bindings(&rig, SOURCES[0], &only_on_br_ex, MACS[0]);
        for host in only_on_br_ex {
            for network in [SOURCES[1], FOLLOWERS[1]] {
                assert_eq!(
                    first_frame_on(&rig, &second_interface, network, host),
                    SentFrame::Request
                );
            }
        }

        // A router may resolve on demand while the lookup is starting, but it must never use the
        // MAC learnt on the other bridge.
        let mut host_numbers = 2..;
        let mut wait_for_own_macs = |rig: &Rig| {
            eventually("each follower to use its source's binding", || {
                let hosts = nth_unused_address_pair(host_numbers.next().unwrap());
                for (source, mac) in SOURCES.into_iter().zip(MACS) {
                    insert_bindings(rig, source, &hosts, mac);
                }
                for host in hosts {
                    for bridge in 0..2 {
                        match first_frame_on(rig, interfaces[bridge], FOLLOWERS[bridge], host) {
                            SentFrame::DatagramTo(mac) => assert_eq!(mac, MACS[bridge], "{host}"),
                            SentFrame::Request => return Err(rig.status()["shared_lookup"].take()),
                        }
                    }
                }
                Ok(())
            });
        };
        wait_for_own_macs(&rig);

        // Swap the keys, so that a stale lookup flow would point at the wrong source.
        rig.lab.stop_daemon(Daemon::Northd).unwrap();
        request_tunnel_keys(&rig, [1002, 1001]);
        rig.lab.rebuild_southbound().unwrap();
        wait_for_own_macs(&rig);
        rig.wait_for_lookup(BRIDGE, "active");
    });
}

#[test]
fn egress_gateway_port_only_uses_bindings_from_its_bridge() {
    let rig = start_node(Lab::builder(), NodeSize { udns: 2, pods: 2 });
    rig.lab.add_egress_gateway_bridge().unwrap();
    let _agent = start_lookup_agent(&rig, &[]);
    rig.wait_for_lookup(EGRESS_BRIDGE, "active");

    // OVN learns any address from a reply, so a host on br-ex can create this row.
    let host = IpAddr::from([172, 19, 7, 7]);
    insert_bindings(&rig, Network::DEFAULT, &[host], MACS[0]);
    assert_eq!(
        first_frame_on(&rig, EGRESS_INTERFACE, Network(1), host),
        SentFrame::Request
    );

    // The same binding is shared once the source has it on its egress gateway port.
    let row = rig.lab.mac_bindings(host).unwrap().remove(0);
    run_checked(
        rig.lab
            .tool("ovn-sbctl")
            .args(["create", "MAC_Binding"])
            .args([
                format!("logical_port=exgw-{}", row.logical_port),
                format!("datapath={}", row.datapath),
                format!("timestamp={}", row.timestamp),
                format!("ip={host}"),
                format!("mac=\"{}\"", MACS[1]),
            ]),
    );
    rig.lab.sync_datapath().unwrap();
    assert_eq!(
        first_frame_on(&rig, EGRESS_INTERFACE, Network(2), host),
        SentFrame::DatagramTo(MACS[1])
    );
}
