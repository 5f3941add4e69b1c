//! Tests the lab's ovnkube simulation, including per-release behaviour, gateway VLANs, flow churn
//! and localnets with hundreds of ports.
//!
//! "master" means the master branch of OVN-Kubernetes, which the lab simulates by default.

use std::{net::Ipv4Addr, time::Duration};

use neighsteer_tests::{
    frames::{BROADCAST, arp::Arp, ethernet::Tag},
    lab::{
        BRIDGE, Family, GATEWAY_IPV4, GATEWAY_MAC, Lab, Network, OvnVersion, Release, wait_until,
    },
};

const TIMEOUT: Duration = Duration::from_secs(90);

#[test]
fn neighbours_are_reachable_on_every_release_and_vlan_setup() {
    for builder in [Lab::builder(), Lab::builder().vlan(100)] {
        let builder = builder
            .release(Release::V1_1)
            .udns(1)
            .pods_on_networks([0, 1]);
        let mut lab = builder.start().unwrap();
        let vlan = lab.state().vlan;
        for release in Release::ALL {
            lab.set_release(release).unwrap();
            lab.sync_datapath().unwrap();
            for family in Family::ALL {
                let connection_count = 2;
                let connections = lab
                    .first_connections(&[Network(0), Network(1)], family, connection_count)
                    .unwrap();
                assert_eq!(connections.retried, vec![], "{release}, {vlan:?}");
                assert_eq!(connections.times.len(), 2, "{release}, {vlan:?}");
            }
            let output = lab
                .node_netns()
                .command("ping")
                .args(["-c1", "-w30", &GATEWAY_IPV4.to_string()])
                .output()
                .unwrap();
            assert!(output.status.success(), "{release}, {vlan:?}: {output:?}");
        }
    }
}

#[test]
fn leftover_no_flood_flag_breaks_ipv6_on_released_ovnkube() {
    let mut lab = Lab::builder()
        .udns(2)
        .pods_on_networks([1, 2])
        .start()
        .unwrap();
    // The lab starts as v1.4, which sets no-flood on both UDN ports. v1.3 leaves the flags alone.
    // Clear the first network's flag, so that only the second has a leftover.
    lab.set_release(Release::V1_3).unwrap();
    lab.set_no_flood(Network(1), false).unwrap();
    lab.sync_datapath().unwrap();
    let connection_count = 2;
    let connections = lab
        .first_connections(&[Network(1), Network(2)], Family::Ipv6, connection_count)
        .unwrap();
    assert!(
        matches!(connections.retried[..], [(Network(2), _)]),
        "{connections:?}"
    );
    assert_eq!(lab.no_flood_ports().unwrap(), [Network(2).patch_port()]);
}

#[test]
fn master_restores_cleared_no_flood_flag() {
    let lab = Lab::builder().udns(2).start().unwrap();
    let before = lab.no_flood_ports().unwrap();
    lab.set_no_flood(Network(2), false).unwrap();
    wait_until(TIMEOUT, "the no-flood flag to be restored", || {
        let now = lab.no_flood_ports().unwrap();
        if now == before {
            Ok(())
        } else {
            Err(format!("{now:?}"))
        }
    })
    .unwrap();
}

#[test]
fn churn_changes_one_flow_at_a_time_and_restores_bridge() {
    let lab = Lab::builder().run_manager(false).start().unwrap();
    let before = lab.bridge_state().unwrap();
    let original_flows = &before.flows;
    let changes_per_second = 10;
    let churn = lab.churn(changes_per_second).unwrap();
    let mut added = Vec::new();
    wait_until(TIMEOUT, "three different flows", || {
        let mut flows = lab.flows(BRIDGE).unwrap();
        flows.retain(|flow| !original_flows.contains(flow));
        assert!(flows.len() <= 1, "{flows:?}");
        added.extend(flows);
        added.dedup();
        if added.len() == 3 {
            Ok(())
        } else {
            Err(added.len())
        }
    })
    .unwrap();
    let change_count = churn.stop().unwrap();
    assert!(change_count >= 3);
    assert_eq!(lab.bridge_state().unwrap(), before);
}

#[test]
fn broadcast_exceeds_resubmit_limit_only_on_crowded_vlan() {
    let request = Arp::request(GATEWAY_MAC, GATEWAY_IPV4, Ipv4Addr::new(172, 18, 0, 77));
    let untagged = request.frame(BROADCAST);
    let tagged = request.frame(BROADCAST).tagged(Tag::customer(200));
    for (version, crowded_vlan) in [
        (OvnVersion::default(), None),
        (OvnVersion::newest(), Some(200)),
    ] {
        let mut lab = Lab::builder().version(version).udns(1).start().unwrap();
        let localnet_ports = 300;
        lab.add_localnet_with_ports(localnet_ports, crowded_vlan)
            .unwrap();
        for (frame, frame_vlan) in [(&untagged, None), (&tagged, Some(200))] {
            let trace = lab.trace(&lab.uplink(), &frame.to_bytes()).unwrap();
            let is_on_crowded_vlan = frame_vlan == crowded_vlan;
            assert_eq!(
                trace.over_limit, is_on_crowded_vlan,
                "VLAN {frame_vlan:?}: {:?} lookups",
                trace.lookups
            );
        }
    }
}
