//! Tests the map that records each ARP and NDP frame, through bpftool and through its reader.

use std::thread;

use neighsteer_common::{
    abi::{EVENTS_PER_SECOND, frames::FRAME_SLOTS},
    ids::Mac,
    verdict::{Decision, Kind},
};
use neighsteer_datapath::{
    attach::{AttachOptions, attach},
    events::events,
    frames::{FrameReader, map_id},
    hook::Hook,
    other_programs::PacketCounters,
};
use neighsteer_tests::frames::{HOST_IP6, HOST_MAC, NODE_IP6, ipv6::Ipv6, ndp::Ndp};
use serde_json::{Value, json};

use crate::veth::*;

fn routed_advertisement() -> Vec<u8> {
    let packet = Ndp::solicited_advertisement(HOST_IP6, HOST_MAC).packet(HOST_IP6, NODE_IP6);
    let routed = Ipv6 {
        hop_limit: 64,
        ..packet
    };
    routed.frame(HOST_MAC, Mac(BRIDGE_MAC)).to_bytes()
}

fn open_reader(pair: &VethPair) -> FrameReader {
    FrameReader::open(UPLINK, &pair.bpffs(), /* skips_old */ true).unwrap()
}

#[test]
fn bpftool_prints_each_frame_by_name() {
    let Some(pair) = VethPair::new() else { return };
    for hook in hooks() {
        pair.attach(*hook);
        // This reply is for another host, so it has no entry in `neighbours`.
        send(&tagged_arp_reply(HOST_MAC.0, &[(0x8100, 5)]));
        pair.wait_for_packets(Kind::ArpReply, Decision::Normal, 1);
        send(&routed_advertisement());
        pair.wait_for_packets(Kind::NeighborAdvertisement, Decision::SteerNa, 1);
        let pin = pair.pins().join("frames").display().to_string();
        let [reply, advertisement] = ["1", "2"].map(|slot| {
            let lookup = ["map", "lookup", "pinned", &pin, "key", slot, "0", "0", "0"];
            serde_json::from_str::<Value>(&run("bpftool", &lookup)).unwrap()["value"].take()
        });
        let ipv4 = |last| [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 172, 18, 0, last];
        let expected_reply = json!({
            "number": 1, "direction": "Ingress", "kind": "ArpReply", "decision": "Normal", "vlan": 5,
            "sender_address": ipv4(1), "target": ipv4(3),
        });
        let expected_advertisement = json!({
            "number": 2, "kind": "NeighborAdvertisement", "decision": "SteerNa", "vlan": 0,
            "sender_address": HOST_IP6.octets(), "target": HOST_IP6.octets(),
        });
        for (record, expected) in [
            (&reply, expected_reply),
            (&advertisement, expected_advertisement),
        ] {
            for (field, value) in expected.as_object().unwrap() {
                assert_eq!(record[field], *value, "{hook}, {field}: {record}");
            }
            assert!(record["at_ns"].as_u64() > Some(0), "{record}");
        }
        assert_eq!(reply["sender_mac"], json!(SENDER_MAC));
        assert_eq!(reply["failed"]["hop_limit_not_255"], 0);
        assert_eq!(advertisement["failed"]["hop_limit_not_255"], 1);
        pair.detach();
    }
}

#[test]
fn reader_counts_the_frames_that_were_overwritten() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    let (mut reader, socket) = (open_reader(&pair), sender());
    let slots = FRAME_SLOTS as u64;
    let mut sent = 0;
    for (frames, missed) in [(slots, 0), (slots + 7, 7), (2 * slots, slots + slots / 2)] {
        for _ in 0..frames {
            socket.send(&arp_reply(BRIDGE_MAC)).unwrap();
        }
        sent += frames;
        pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, sent);
        let batch = reader.read().unwrap();
        assert_eq!(batch.missed, missed);
        let numbers = batch.frames.iter().map(|(number, _)| *number);
        assert!(numbers.eq(sent - frames + missed + 1..=sent));
    }
}

#[test]
fn records_of_several_cpus_are_whole_and_none_is_lost_uncounted() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    let mut reader = open_reader(&pair);
    let frames = [arp_reply(BROADCAST), routed_advertisement()];
    let mut accounted = 0;
    let mut read = || {
        let batch = reader.read().unwrap();
        accounted += batch.missed + batch.frames.len() as u64;
        for (_, event) in batch.frames {
            let is_ndp = event.verdict.kind == Kind::NeighborAdvertisement;
            assert_eq!(event.bytes, frames[usize::from(is_ndp)]);
        }
    };
    thread::scope(|scope| {
        let senders = frames.each_ref().map(|frame| {
            let socket = sender();
            scope.spawn(move || (0..2 * FRAME_SLOTS).for_each(|_| socket.send(frame).unwrap()))
        });
        while !senders.iter().all(|sender| sender.is_finished()) {
            read();
        }
    });
    pair.wait_for_packets(Kind::ArpReply, Decision::Flood, 2 * FRAME_SLOTS as u64);
    pair.wait_for_packets(
        Kind::NeighborAdvertisement,
        Decision::SteerNa,
        2 * FRAME_SLOTS as u64,
    );
    read();
    assert_eq!(accounted, pair.all_packets());
}

#[test]
fn reader_goes_on_after_another_attachment() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    let (mut reader, id) = (open_reader(&pair), map_id(UPLINK, &pair.bpffs()));
    attach(&AttachOptions {
        policy: None,
        ..pair.options(Hook::Tc)
    })
    .unwrap();
    send(&arp_reply(BRIDGE_MAC));
    pair.wait_for_packets(Kind::ArpReply, Decision::Undecided, 1);
    assert_eq!(reader.read().unwrap().frames.len(), 1);
    assert!(id.is_some() && id == map_id(UPLINK, &pair.bpffs()));
}

#[test]
fn flood_of_invalid_frames_hides_no_new_sender() {
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    let (socket, invalid) = (sender(), routed_advertisement());
    for _ in 0..2 * EVENTS_PER_SECOND {
        socket.send(&invalid).unwrap();
    }
    socket.send(&arp_reply(BRIDGE_MAC)).unwrap();
    pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
    let events = events(UPLINK, &pair.bpffs()).unwrap();
    assert!(events.iter().any(|it| it.verdict.kind == Kind::ArpReply));
}

#[test]
fn frames_can_be_read_with_the_deployed_capabilities() {
    if let Some(bpffs) = inherited_bpffs() {
        assert!(map_id(UPLINK, &bpffs).is_some());
        let mut reader = FrameReader::open(UPLINK, &bpffs, /* skips_old */ false).unwrap();
        assert_eq!(reader.read().unwrap().frames.len(), 1);
        return;
    }
    let Some(pair) = VethPair::new() else { return };
    pair.attach(Hook::Tc);
    send(&arp_reply(BRIDGE_MAC));
    pair.wait_for_packets(Kind::ArpReply, Decision::SteerArp, 1);
    let test = "frame_records::frames_can_be_read_with_the_deployed_capabilities";
    rerun_with_deployed_capabilities(test, &pair.bpffs());
}

#[test]
fn frame_with_the_bridges_own_mac_counts_as_seen_in_both_directions() {
    let Some(pair) = VethPair::new() else { return };
    let index = pair.attach(Hook::Tc).interface_index;
    let mut reflected = arp_reply(BROADCAST);
    reflected[6..12].copy_from_slice(&BRIDGE_MAC);
    send(&reflected);
    pair.wait_for_packets(Kind::ArpReply, Decision::Flood, 1);
    let counters = PacketCounters::open(UPLINK, index, &pair.bpffs()).unwrap();
    let counts = counters
        .read()
        .unwrap()
        .map(|it| (it.interface, it.neighbour));
    assert_eq!(counts, [(1, 1), (0, 1)]);
}
