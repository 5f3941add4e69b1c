//! Sends frames over a veth pair and checks how the eBPF programs count them on each hook.

use neighsteer_common::{
    abi::Direction,
    check::Validate,
    policy::Policy,
    verdict::{Decision, Kind},
};
use neighsteer_datapath::{
    attach::Warning,
    detach::detach,
    hook::{Hook, Mode},
    packet::PacketSocket,
    read,
};
use neighsteer_tests::frames::{ipv6, ndp::NEIGHBOR_ADVERTISEMENT};

use crate::veth::*;

const C_TAG: u16 = 0x8100;
const S_TAG: u16 = 0x88a8;

/// VLAN tags as `(TPID, TCI)`, outermost first.
type Tags = &'static [(u16, u16)];

/// Each case has the tags, the decision with gateway VLAN 5, and the decision without a gateway
/// VLAN.
const VLAN_CASES: [(Tags, Decision, Decision); 8] = [
    (&[], Decision::Normal, Decision::SteerArp),
    (&[(C_TAG, 5)], Decision::SteerArp, Decision::SteerArp),
    (&[(S_TAG, 0xe005)], Decision::SteerArp, Decision::SteerArp),
    (&[(C_TAG, 0)], Decision::Normal, Decision::SteerArp),
    (&[(C_TAG, 0xe000)], Decision::Normal, Decision::SteerArp),
    (&[(C_TAG, 7)], Decision::Normal, Decision::SteerArp),
    (
        &[(S_TAG, 5), (C_TAG, 7)],
        Decision::SteerArp,
        Decision::SteerArp,
    ),
    (
        &[(S_TAG, 7), (C_TAG, 5)],
        Decision::Normal,
        Decision::SteerArp,
    ),
];

#[test]
fn vlan_handling_is_identical_on_all_hooks() {
    let Some(pair) = VethPair::new() else { return };
    for AttachMethod { hook, clsact } in ATTACH_METHODS {
        for gateway_vlan in [Some(5), None] {
            let mut options = pair.options(hook);
            options.clsact = clsact;
            options.policy = Some(Policy {
                gateway_vlan,
                ..POLICY
            });
            neighsteer_datapath::attach::attach(&options).unwrap();
            for (tags, with_vlan, without_vlan) in VLAN_CASES {
                let decision = if gateway_vlan.is_some() {
                    with_vlan
                } else {
                    without_vlan
                };
                let before = pair.packets(Kind::ArpReply, decision);
                send(&tagged_arp_reply(BRIDGE_MAC, tags));
                pair.wait_for_packets(Kind::ArpReply, decision, before + 1);
            }
            let total_before = pair.all_packets();
            // Triple-tagged ARP is not counted, so follow it with a broadcast to detect when it has
            // been processed.
            send(&tagged_arp_reply(
                BRIDGE_MAC,
                &[(C_TAG, 5), (C_TAG, 5), (C_TAG, 5)],
            ));
            send(&arp_reply(BROADCAST));
            pair.wait_for_packets(Kind::ArpReply, Decision::Flood, 1);
            assert_eq!(
                pair.all_packets(),
                total_before + 1,
                "{hook} {gateway_vlan:?}"
            );
            pair.detach();
        }
    }
}

#[test]
fn egress_and_ingress_are_counted_separately() {
    let Some(pair) = VethPair::new() else { return };
    let mut options = pair.options(Hook::Tc);
    for clsact in [false, true] {
        options.clsact = clsact;
        options.validate = Validate::Drop;
        neighsteer_datapath::attach::attach(&options).unwrap();
        send(&arp_reply(BRIDGE_MAC));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
        let egress_socket = PacketSocket::open(UPLINK).unwrap();
        egress_socket.send(&arp_reply(BRIDGE_MAC)).unwrap();
        pair.wait_for_packets(Kind::ArpReply, Decision::Undecided, 1);
        let directions: Vec<_> = pair
            .counters()
            .iter()
            .map(|counter| counter.direction)
            .collect();
        assert_eq!(directions, [Direction::Ingress, Direction::Egress]);
        let senders = read::senders(UPLINK, &pair.bpffs()).unwrap();
        assert_eq!(senders.len(), 2, "{senders:?}");
        let events = neighsteer_datapath::events::events(UPLINK, &pair.bpffs()).unwrap();
        let directions: Vec<_> = events.iter().map(|event| event.direction).collect();
        assert_eq!(directions, [Direction::Ingress, Direction::Egress]);
        pair.detach();
    }
}

#[test]
fn byte_count_includes_stripped_vlan_tag() {
    let Some(pair) = VethPair::new() else { return };
    for hook in [Hook::Tc, Hook::Xdp] {
        pair.attach(hook);
        send(&tagged_arp_reply(BRIDGE_MAC, &[(C_TAG, 5)]));
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
        // A 42-byte ARP frame plus the 4-byte tag.
        assert_eq!(pair.counters()[0].bytes, 46, "{hook}");
        pair.detach();
    }
}

#[test]
fn headers_in_nonlinear_data_are_parsed() {
    let Some(pair) = VethPair::new() else { return };
    // For frames larger than a page, a packet socket puts everything after the Ethernet header into
    // skb fragments.
    let mut arp = arp_reply(BRIDGE_MAC);
    arp.resize(6000, 0);

    let mut ndp = [BRIDGE_MAC, SENDER_MAC].concat();
    ndp.extend([0x86, 0xdd]); // EtherType
    ndp.extend([0x60, 0, 0, 0]); // IP version, traffic class and flow label
    ndp.extend([0x17, 0x50]); // Payload length
    ndp.extend([ipv6::DESTINATION_OPTIONS, 255]); // Next header and hop limit
    ndp.extend([0xfd; 32]); // Source and destination addresses

    // Two destination options of 2,048 bytes, then a Neighbor Advertisement.
    for next_header in [ipv6::DESTINATION_OPTIONS, ipv6::ICMPV6] {
        // The length field counts 8-byte units after the first.
        ndp.extend([next_header, 255]);
        ndp.extend([0; 2046]);
    }
    ndp.extend([NEIGHBOR_ADVERTISEMENT, 0, 0, 0]);
    ndp.resize(6000, 0);

    for AttachMethod { hook, clsact } in ATTACH_METHODS {
        let mut options = pair.options(hook);
        options.clsact = clsact;
        neighsteer_datapath::attach::attach(&options).unwrap();
        send(&arp);
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
        send(&ndp);
        pair.wait_for_packets(Kind::NeighborAdvertisement, Decision::SteerNa, 1);
        let bytes: u64 = pair.counters().iter().map(|counter| counter.bytes).sum();
        assert_eq!(bytes, 12_000, "{hook}");
        pair.detach();
    }
}

#[test]
fn xdp_reports_its_mode_and_warns_about_vlan_offload() {
    let Some(pair) = VethPair::new() else { return };
    run("ethtool", &["-K", UPLINK, "rxvlan", "off"]);
    let attached = pair.attach(Hook::Xdp);
    assert_eq!(attached.mode, Mode::XdpNative);
    assert_eq!(attached.warnings, []);
    run("ethtool", &["-K", UPLINK, "rxvlan", "on"]);
    let attached = pair.attach(Hook::Xdp);
    assert_eq!(
        attached.warnings,
        [Warning::RxVlanOffload {
            interface: UPLINK.to_owned()
        }]
    );
    assert_eq!(pair.attach(Hook::Tc).warnings, []);
}

#[test]
fn xdp_falls_back_to_generic_mode() {
    let Some(pair) = VethPair::new() else { return };
    let mut options = pair.options(Hook::Xdp);
    options.interface = "lo".to_owned();
    let attached = neighsteer_datapath::attach::attach(&options).unwrap();
    assert_eq!(attached.mode, Mode::XdpGeneric);
    assert!(matches!(
        attached.warnings[..],
        [Warning::GenericXdp { .. }, ..]
    ));
    let reattached = neighsteer_datapath::attach::attach(&options).unwrap();
    assert_eq!(reattached.mode, Mode::XdpGeneric);
    assert!(reattached.replaced);
    assert!(detach("lo", &pair.bpffs()).unwrap());
}

#[test]
fn counted_frames_are_passed_on() {
    let Some(pair) = VethPair::new() else { return };
    for hook in [Hook::Tc, Hook::Xdp] {
        pair.attach(hook);
        let before = rx_packets();
        send(&arp_reply(BRIDGE_MAC));
        send(&arp_reply(BROADCAST));
        pair.wait_for_packets(Kind::ArpReply, Decision::Flood, 1);
        assert_eq!(rx_packets(), before + 2, "{hook}");
        pair.detach();
    }
}

/// Returns how many frames the uplink has received and not dropped.
fn rx_packets() -> u64 {
    let output = run("ip", &["-j", "-s", "link", "show", UPLINK]);
    let links: serde_json::Value = serde_json::from_str(&output).unwrap();
    let rx = &links[0]["stats64"]["rx"];
    rx["packets"].as_u64().unwrap() - rx["dropped"].as_u64().unwrap()
}
