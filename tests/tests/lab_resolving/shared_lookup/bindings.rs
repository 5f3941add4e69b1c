//! Tests which bindings the shared lookup exposes. Followers should see the source's current
//! dynamic bindings, but not static, deleted or excluded ones.
//!
//! The shared lookup lets a router without a binding (a follower) use the binding of the one router
//! that receives ARP/NDP (the source).

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use neighsteer_tests::{
    frames::{BROADCAST, arp_announcement, broadcast_arp_request, hex, unsolicited_advertisement},
    lab::{BRIDGE, EXTERNAL_INTERFACE, NODE_IPV4, Network, wait_until},
};

use super::{
    MACS, NodeSize, SentFrame, first_frame_on, first_frames, first_frames_ignoring_requests,
    insert_bindings, nth_unused_address_pair, on_two_releases, row_count, start_lookup_agent,
    start_node,
};
use crate::rig::{Rig, eventually};

#[test]
fn follower_only_uses_current_dynamic_bindings() {
    on_two_releases(|builder| {
        let rig = start_node(builder, NodeSize { udns: 2, pods: 1 });
        let excluded = nth_unused_address_pair(1);
        let [ipv4_flag, ipv6_flag] = excluded.map(|ip| format!("--node-address={ip}"));
        let _agent = start_lookup_agent(&rig, &[&ipv4_flag, &ipv6_flag]);
        insert_bindings(&rig, Network::DEFAULT, &excluded, MACS[0]);
        assert_eq!(
            first_frames(&rig, excluded),
            [SentFrame::Request; 2],
            "a binding for a node address must not be shared"
        );
        assert_eq!(
            first_frames(&rig, nth_unused_address_pair(2)),
            [SentFrame::Request; 2],
            "an unknown host must trigger a request"
        );

        insert_bindings(
            &rig,
            Network::DEFAULT,
            &nth_unused_address_pair(7),
            BROADCAST,
        );
        assert_eq!(
            first_frames(&rig, nth_unused_address_pair(7)),
            [SentFrame::Request; 2],
            "a binding with the broadcast MAC must not be shared"
        );

        check_static_bindings_are_not_shared(&rig);
        check_deleted_binding_is_not_used(&rig);
        check_unrelated_request_creates_no_row(&rig);
        check_mac_change_before_row_is_mirrored(&rig);
    });
}

/// A follower uses its own static binding in preference to the source's dynamic one, and never
/// uses a static binding of the source.
fn check_static_bindings_are_not_shared(rig: &Rig) {
    let source_hosts = nth_unused_address_pair(3);
    let follower_hosts = nth_unused_address_pair(4);
    for (network, hosts) in [
        (Network::DEFAULT, source_hosts),
        (Network(1), follower_hosts),
    ] {
        for host in hosts {
            let ip = host.to_string();
            let mac = MACS[1].to_string();
            rig.lab
                .insert_static_binding(&network.external_port(), &ip, &mac)
                .unwrap();
        }
    }
    insert_bindings(rig, Network::DEFAULT, &follower_hosts, MACS[0]);
    assert_eq!(
        first_frames(rig, follower_hosts),
        [SentFrame::DatagramTo(MACS[1]); 2]
    );
    wait_until_sent(rig, source_hosts, SentFrame::Request);
    assert_eq!(row_count(rig, Network(1), &source_hosts), 0);
}

fn check_deleted_binding_is_not_used(rig: &Rig) {
    let hosts = nth_unused_address_pair(5);
    insert_bindings(rig, Network::DEFAULT, &hosts, MACS[0]);
    assert_eq!(
        first_frames(rig, hosts),
        [SentFrame::DatagramTo(MACS[0]); 2]
    );
    for host in hosts {
        rig.lab
            .delete_mac_binding(Network::DEFAULT, &host.to_string())
            .unwrap();
    }
    rig.lab.sync_datapath().unwrap();
    assert_eq!(first_frames(rig, hosts), [SentFrame::Request; 2]);
}

/// While the agent is down, followers receive ARP requests meant for other hosts. A router only
/// learns from these if `lookup_arp_ip` finds the sender, and that action reads the same table as
/// the shared lookup.
fn check_unrelated_request_creates_no_row(rig: &Rig) {
    let known = Ipv4Addr::new(172, 18, 61, 1);
    let other_host = Ipv4Addr::new(172, 18, 61, 2);
    // A request for the node does create a row, which shows that both frames were processed.
    let marker = Ipv4Addr::new(172, 18, 61, 3);
    insert_bindings(rig, Network::DEFAULT, &[known.into()], MACS[0]);
    let port = rig.lab.ofport(&Network(1).patch_port()).unwrap();
    for frame in [
        broadcast_arp_request(MACS[0], known, other_host),
        broadcast_arp_request(MACS[0], marker, NODE_IPV4),
    ] {
        let frame: String = hex(&frame).split_whitespace().collect();
        let packet = format!("in_port=controller packet={frame} actions=output:{port}");
        rig.lab
            .ofctl_on(BRIDGE, &["packet-out"], &[&packet])
            .unwrap();
    }
    eventually("the follower to learn the marker address", || {
        let rows = row_count(rig, Network(1), &[marker.into()]);
        if rows == 1 { Ok(()) } else { Err(rows) }
    });
    rig.lab.sync().unwrap();
    assert_eq!(row_count(rig, Network(1), &[known.into()]), 0);
}

/// If a host changes its MAC while the follower still relies on the lookup, both the follower's
/// traffic and its eventual row must use the new MAC.
fn check_mac_change_before_row_is_mirrored(rig: &Rig) {
    let hosts = nth_unused_address_pair(6);
    insert_bindings(rig, Network::DEFAULT, &hosts, MACS[0]);
    assert_eq!(
        first_frames(rig, hosts),
        [SentFrame::DatagramTo(MACS[0]); 2]
    );
    let announcements = hosts.map(|host| match host {
        IpAddr::V4(ip) => arp_announcement(MACS[1], ip),
        IpAddr::V6(ip) => unsolicited_advertisement(MACS[1], ip),
    });
    rig.lab
        .send_from_outside(&announcements, Duration::ZERO)
        .unwrap();
    wait_until_sent(rig, hosts, SentFrame::DatagramTo(MACS[1]));
    eventually("the follower to get its own rows", || {
        assert_eq!(
            first_frames_ignoring_requests(rig, hosts),
            [SentFrame::DatagramTo(MACS[1]); 2]
        );
        let rows = row_count(rig, Network(1), &hosts);
        if rows == 2 { Ok(()) } else { Err(rows) }
    });

    for host in hosts {
        assert_eq!(
            rig.wait_for_bindings_on_networks(host, &[0, 1]),
            [&*MACS[1].to_string(); 2]
        );
    }
}

/// Waits until the router sends `expected` for each host.
///
/// The deadline is short enough that neither a periodic flow refresh nor a mirrored row can satisfy
/// it.
#[track_caller]
fn wait_until_sent(rig: &Rig, hosts: [IpAddr; 2], expected: SentFrame) {
    for host in hosts {
        wait_until(
            Duration::from_secs(4),
            format_args!("{expected:?} for {host}"),
            || {
                let sent = first_frame_on(rig, EXTERNAL_INTERFACE, Network(1), host);
                if sent == expected {
                    Ok(())
                } else {
                    Err(format!("{sent:?}"))
                }
            },
        )
        .unwrap();
    }
}
