//! Tests how the eBPF programs detect that a sender's MAC has changed and report it to userspace.

use std::{
    fs, iter,
    net::{Ipv4Addr, Ipv6Addr},
    os::fd::AsRawFd,
    time::Instant,
};

use neighsteer_common::{abi, ids::Mac};
use neighsteer_datapath::{
    attach::{AttachOptions, attach_member},
    hook::Hook,
    mac_changes::{MacChange, MacChangeMaps, MacChanges},
    packet::PacketSocket,
    pins::Pins,
    read,
};
use neighsteer_tests::{frames, lab::wait_until};
use tokio::io::unix::AsyncFd;

use crate::veth::*;

const MAC_A: Mac = Mac([2, 0, 0, 0, 0, 0xa]);
const MAC_B: Mac = Mac([2, 0, 0, 0, 0, 0xb]);
const IPV4: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 1);
const IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 1);
const OTHER_IPV4: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 99);
const OTHER_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 0x99);

/// Builds a broadcast ARP request from `mac` that does not involve this node.
fn request(mac: Mac) -> Vec<u8> {
    frames::broadcast_arp_request(mac, IPV4, OTHER_IPV4)
}

/// Inserts an 802.1Q tag after the two MAC addresses.
fn tagged(frame: &[u8], vlan: u8) -> Vec<u8> {
    [&frame[..12], &[0x81, 0, 0, vlan], &frame[12..]].concat()
}

/// Sends frames and waits until the program on `interface` has counted them.
fn deliver(pair: &VethPair, sending_interface: &str, interface: &str, frames: &[Vec<u8>]) {
    let packet_count = || {
        let counters = read::counters(interface, &pair.bpffs()).unwrap();
        counters.iter().map(|counter| counter.packets).sum::<u64>()
    };
    let socket = PacketSocket::open(sending_interface).unwrap();
    // Each chunk fits into the kernel's receive backlog.
    for chunk in frames.chunks(200) {
        let expected = packet_count() + chunk.len() as u64;
        for frame in chunk {
            socket.send(frame).unwrap();
        }
        let probe = || {
            if packet_count() == expected {
                Ok(())
            } else {
                Err(packet_count())
            }
        };
        let what = format!("{expected} frames to be counted on {interface}");
        wait_until(TIMEOUT, what, probe).unwrap();
    }
}

/// Delivers frames from the outside to the uplink.
fn deliver_to_uplink(pair: &VethPair, frames: &[Vec<u8>]) {
    deliver(pair, OUTSIDE, UPLINK, frames);
}

/// Drains the reports, waiting until at least `count` have arrived.
fn take_reports(pair: &VethPair, count: usize) -> Vec<MacChange> {
    let mut reader = MacChanges::open(UPLINK, &pair.bpffs()).unwrap();
    let mut changes = Vec::new();
    let probe = || {
        changes.extend(iter::from_fn(|| reader.next()));
        if changes.len() >= count {
            Ok(())
        } else {
            Err(changes.len())
        }
    };
    wait_until(TIMEOUT, format!("{count} reports"), probe).unwrap();
    changes
}

#[track_caller]
fn expect_reports(pair: &VethPair, expected: &[Vec<u8>]) {
    let frames: Vec<_> = take_reports(pair, expected.len())
        .into_iter()
        .map(|change| change.frame)
        .collect();
    assert_eq!(frames, expected);
}

#[test]
fn each_mac_change_is_reported_once() {
    let Some(pair) = VethPair::new() else { return };
    let frame_builders: [fn(Mac) -> Vec<u8>; 6] = [
        request,
        |mac| tagged(&request(mac), 5),
        |mac| frames::arp_reply(mac, OTHER_IPV4, Mac(BRIDGE_MAC), IPV4),
        |mac| frames::neighbor_solicitation(mac, IPV6, OTHER_IPV6),
        |mac| tagged(&frames::neighbor_solicitation(mac, IPV6, OTHER_IPV6), 5),
        |mac| frames::neighbor_advertisement(mac, OTHER_IPV6, Mac(BRIDGE_MAC), IPV6),
    ];
    for &hook in hooks() {
        pair.attach(hook);
        for build_frame in frame_builders {
            deliver_to_uplink(
                &pair,
                &[MAC_A, MAC_A, MAC_B, MAC_B, MAC_A, MAC_A].map(build_frame),
            );
            expect_reports(&pair, &[MAC_A, MAC_B, MAC_A].map(build_frame));
        }
        pair.detach();
    }
}

#[test]
fn request_does_not_suppress_later_announcement() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    let announcement = frames::broadcast_arp_request(MAC_A, IPV4, IPV4);
    let frames = [request(MAC_A), announcement];
    deliver_to_uplink(&pair, &frames);
    deliver_to_uplink(&pair, &frames);
    expect_reports(&pair, &frames);
}

#[test]
fn irrelevant_frames_neither_trigger_nor_suppress_reports() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    let solicitation = frames::neighbor_solicitation(MAC_A, IPV6, OTHER_IPV6);
    let with_byte = |offset: usize, byte| {
        let mut frame = solicitation.clone();
        frame[offset] = byte;
        frame
    };
    let hop_limit_offset = 21;
    let icmpv6_type_offset = 54;
    let router_solicitation = 133;
    let router_advertisement = 134;
    let ignored = [
        // A reply to another host.
        frames::arp_reply(MAC_A, IPV4, MAC_B, OTHER_IPV4),
        // Duplicate address probes, which have no sender address.
        frames::broadcast_arp_request(MAC_A, Ipv4Addr::UNSPECIFIED, IPV4),
        frames::neighbor_solicitation(MAC_A, Ipv6Addr::UNSPECIFIED, IPV6),
        // NDP is only valid with a hop limit of 255.
        with_byte(hop_limit_offset, 64),
        // Router discovery.
        with_byte(icmpv6_type_offset, router_solicitation),
        with_byte(icmpv6_type_offset, router_advertisement),
    ];
    deliver_to_uplink(&pair, &ignored);
    // Outgoing frames are ignored too.
    deliver(&pair, UPLINK, UPLINK, &[request(MAC_A)]);
    let reported = [
        solicitation,
        frames::broadcast_arp_request(MAC_A, IPV4, IPV4),
    ];
    deliver_to_uplink(&pair, &reported);
    expect_reports(&pair, &reported);
}

#[test]
fn changes_lost_to_overflow_are_reported_on_next_frame() {
    // More reports than the buffer holds.
    const ADDRESSES: u32 = 6_500;
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    let address = |number| Ipv4Addr::from(0x0a00_0001 + number);
    let requests: Vec<_> = (0..ADDRESSES)
        .map(|number| frames::broadcast_arp_request(MAC_A, address(number), OTHER_IPV4))
        .collect();
    deliver_to_uplink(&pair, &requests);
    let min_buffered_reports = 6_000;
    let changes = take_reports(&pair, min_buffered_reports);
    let lost = &requests[changes.len()..];
    assert!(!lost.is_empty());
    // Only the first report that is read carries the number of lost reports.
    assert_eq!(changes[0].lost as usize, lost.len());
    assert!(changes[1..].iter().all(|change| change.lost == 0));
    assert!(
        changes
            .iter()
            .zip(&requests)
            .all(|(change, sent)| change.frame == *sent)
    );

    deliver_to_uplink(&pair, &requests);
    expect_reports(&pair, lost);
}

#[test]
fn report_wakes_reader_and_includes_age() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        #[expect(
            deprecated,
            reason = "its successor is unsafe, and the reader owns its descriptor"
        )]
        fn watch<T: AsRawFd + Send>(reader: T) -> AsyncFd<T> {
            AsyncFd::new(reader).unwrap()
        }
        let mut reader = watch(MacChanges::open(UPLINK, &pair.bpffs()).unwrap());
        for mac in [MAC_A, MAC_B] {
            let sent = Instant::now();
            send(&request(mac));
            let ready = tokio::time::timeout(TIMEOUT, reader.readable_mut()).await;
            let mut ready = ready.unwrap().unwrap();
            let change = ready.get_inner_mut().next().unwrap();
            assert!(!change.age.is_zero() && change.age <= sent.elapsed());
            assert_eq!(ready.get_inner_mut().next(), None);
            ready.clear_ready();
        }
    });
}

#[test]
fn reattach_keeps_unread_reports_and_clears_known_macs() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    // An earlier release with the same ABI version does not pin these maps.
    for name in [abi::MAC_CHANGES, abi::MAC_LOSSES, abi::LAST_MACS] {
        fs::remove_file(pair.pins().join(name.to_lowercase())).unwrap();
    }
    for _ in 0..2 {
        assert!(pair.attach(Hook::Tc).counters_kept);
        deliver_to_uplink(&pair, &[request(MAC_A)]);
    }
    expect_reports(&pair, &[MAC_A, MAC_A].map(request));
}

#[test]
fn reports_are_only_available_on_uplinks() {
    let Some(pair) = VethPair::new() else { return };
    // Only uplinks are attached with a policy.
    for policy in [None, Some(POLICY), None] {
        let options = AttachOptions {
            policy,
            ..pair.options(Hook::Tc)
        };
        neighsteer_datapath::attach::attach(&options).unwrap();
        let reader = MacChanges::open(UPLINK, &pair.bpffs());
        assert_eq!(reader.is_ok(), policy.is_some());
    }
}

#[test]
fn bond_members_share_reports_until_removed() {
    const SECOND_OUTSIDE: &str = "outside2";
    const SECOND_UPLINK: &str = "uplink2";
    let Some(pair) = VethPair::new() else { return };
    ip(&[
        "link",
        "add",
        SECOND_OUTSIDE,
        "type",
        "veth",
        "peer",
        "name",
        SECOND_UPLINK,
    ]);
    for name in [SECOND_OUTSIDE, SECOND_UPLINK] {
        bring_up(name);
    }
    let bond = [UPLINK, SECOND_UPLINK].map(str::to_owned);

    for member in &bond {
        let options = AttachOptions {
            interface: member.clone(),
            ..pair.options(Hook::Tc)
        };
        let is_offloaded = false;
        attach_member(&options, &bond, is_offloaded).unwrap();
    }

    let maps = |interface| MacChangeMaps::for_interface(interface, &pair.bpffs()).unwrap();
    assert_eq!(maps(UPLINK), maps(SECOND_UPLINK));
    let sent_frames = |interface| {
        let pin = Pins::new(&pair.bpffs(), interface).map("sent_frames");
        aya::maps::MapInfo::from_pin(pin).unwrap().id()
    };
    assert_eq!(sent_frames(UPLINK), sent_frames(SECOND_UPLINK));
    deliver_to_uplink(&pair, &[request(MAC_A)]);
    deliver(
        &pair,
        SECOND_OUTSIDE,
        SECOND_UPLINK,
        &[MAC_A, MAC_B].map(request),
    );
    deliver_to_uplink(&pair, &[request(MAC_A)]);
    expect_reports(&pair, &[MAC_A, MAC_B, MAC_A].map(request));

    // Attaching to the first member alone stops it from sharing reports with the second.
    pair.attach(Hook::Tc);
    deliver(&pair, SECOND_OUTSIDE, SECOND_UPLINK, &[request(MAC_B)]);
    deliver_to_uplink(&pair, &[request(MAC_A)]);
    expect_reports(&pair, &[request(MAC_A)]);
}
