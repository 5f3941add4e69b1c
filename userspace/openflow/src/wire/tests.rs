//! Tests for OpenFlow encoding and decoding, using known byte sequences and randomised input.

use bytes::{BufMut, BytesMut};
use neighsteer_common::ids::{Mac, OfPort};
use proptest::{collection::vec, option, prelude::*};

use super::*;
use crate::{
    description::PortDescription,
    event::{FlowEvent, PortEvent},
    flow::{Action, Flow, InstalledFlow},
    ids::{Cookie, Port},
    matching::{Match, Protocol},
};

/// The offset of the match in a bundled flow-mod.
const MATCH_OFFSET: usize = 72;

fn hex(text: &str) -> BytesMut {
    let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

/// Asserts that `request` encodes to `bytes`, which is what ovs-ofctl 3.1 sends.
#[track_caller]
fn assert_encodes_to(request: Request<'_>, version: Version, bytes: &str) {
    let bytes = hex(bytes);
    let xid = u32::from_be_bytes(bytes[4..8].try_into().unwrap());
    let mut written = BytesMut::new();
    request.encode(version, xid, &mut written).unwrap();
    assert_eq!(written, bytes);
}

/// Decodes exactly one message from hex digits.
#[track_caller]
fn decode(bytes: &str) -> Received {
    let mut bytes = hex(bytes);
    let received = Received::take(&mut bytes).unwrap().unwrap();
    assert!(bytes.is_empty());
    received
}

fn flow(text: &str) -> Flow {
    text.parse().unwrap()
}

#[test]
fn bundled_flow_add_matches_ovs_ofctl() {
    assert_encodes_to(
        Request::Add(&flow("priority=3, arp, dl_vlan=5, actions=output:2")),
        Version::V1_3,
        "04040070 00000006 4f4e4600 000008fd 00000000 00000003
         040e0058 00000006 0000000000000000 0000000000000000 00 00 0000 0000 0003
         ffffffff ffffffff ffffffff 0000 0000
         0001 0010 80000a02 0806 80000c02 1005
         0004 0018 00000000 0000 0010 00000002 0000 000000000000",
    );
}

#[test]
fn flow_delete_has_exact_cookie_and_no_actions() {
    assert_encodes_to(
        Request::Delete(&flow("cookie=7, priority=3, actions=output:2")),
        Version::V1_3,
        "04040050 00000006 4f4e4600 000008fd 00000000 00000003
         040e0038 00000006 0000000000000007 ffffffffffffffff 00 04 0000 0000 0003
         ffffffff ffffffff ffffffff 0000 0000 0001 0004 00000000",
    );
}

#[test]
fn bundle_commit_matches_ovs_ofctl() {
    let bytes = "04040018 0000000a 4f4e4600 000008fc 00000000 0004 0003";
    assert_encodes_to(Request::CommitBundle, Version::V1_3, bytes);
}

#[test]
fn monitor_request_subscribes_to_changes_by_other_clients() {
    assert_encodes_to(
        Request::FlowEvents(&[Match::default()]),
        Version::V1_3,
        "04120030 00000006 ffff 0000 00000000 4f4e4600 0000074e
         00000000 001f 0004 ffffffff ff 000000 0001 0004 00000000",
    );
}

#[test]
fn flow_dump_request_matches_ovs_ofctl() {
    assert_encodes_to(
        Request::Flows(None),
        Version::V1_3,
        "04120038 00000002 0001 0000 00000000 ff 000000 ffffffff ffffffff 00000000
         0000000000000000 0000000000000000 0001 0004 00000000",
    );
}

#[test]
fn no_flood_request_matches_ovs_ofctl() {
    let request = Request::NoFlood {
        ofport: OfPort::from_column(Some(1)).unwrap(),
        mac: Mac([0xaa, 0x55, 0xaa, 0x55, 0, 0x0f]),
        on: true,
    };
    let bytes = "010f0020 00000004 0001 aa55aa55000f 00000010 00000010 00000000 00000000";
    assert_encodes_to(request, Version::V1_0, bytes);
}

#[test]
fn hello_with_bitmap_matches_ovs_ofctl() {
    let bytes = "04000010 00000001 0001 0008 00000010";
    assert_encodes_to(Request::Hello, Version::V1_3, bytes);
}

#[test]
fn decodes_flow_monitor_deletion() {
    let received = decode(
        "04130070 00000000 ffff 0000 00000000 4f4e4600 0000074e
         0058 0001 0002 0007 0000 0000 0012 00 00 0000000000000005
         0001 0012 80000004 00000001 80000a02 0806 000000000000
         0004 0028 00000000
         0000 0010 00000002 0000 000000000000 0000 0010 fffffffa 0000 000000000000",
    );
    let deleted = flow("cookie=5, priority=7, in_port=1, arp, actions=output:2,NORMAL");
    let events = vec![FlowEvent::Deleted(deleted)];
    assert_eq!(received.message, Message::FlowEvents(events));
}

fn sample_port() -> PortDescription {
    PortDescription {
        ofport: OfPort::from_column(Some(1)).unwrap(),
        name: "p1".to_owned(),
        no_flood: true,
    }
}

#[test]
fn port_list_includes_flags_and_skips_local_port() {
    let received = decode(
        "0111006c 00000002 000d 0000
         fffe ee1bd8509f40 62723000000000000000000000000000 00000000 00000000
         00000000 00000000 00000000 00000000
         0001 aa55aa55000f 70310000000000000000000000000000 00000010 00000000
         00000000 00000000 00000000 00000000",
    );
    let mac = Mac([0xaa, 0x55, 0xaa, 0x55, 0, 0x0f]);
    assert_eq!(
        received.message,
        Message::Ports(vec![(sample_port(), mac, NO_FLOOD)])
    );
    assert!(!received.more);
}

#[test]
fn decodes_port_status_reason() {
    let port = "aa55aa55000f 70310000000000000000000000000000 00000010 00000000
                00000000 00000000 00000000 00000000";
    for (reason_and_ofport, expected) in [
        (
            "00 00000000000000 0001",
            vec![PortEvent::Added(sample_port())],
        ),
        (
            "01 00000000000000 0001",
            vec![PortEvent::Deleted(sample_port())],
        ),
        (
            "02 00000000000000 0001",
            vec![PortEvent::Modified(sample_port())],
        ),
        ("02 00000000000000 fffe", vec![]),
    ] {
        let received = decode(&format!("010c0040 00000000 {reason_and_ofport} {port}"));
        assert_eq!(received.message, Message::PortEvents(expected));
    }
}

#[test]
fn hello_versions_are_read_from_bitmap_or_header() {
    for (bytes, speaks_1_0, speaks_1_3) in [
        ("06000008 00000003", true, true),
        ("01000008 00000003", true, false),
        ("06000010 00000003 0001 0008 00000050", false, true),
    ] {
        let Message::Hello(versions) = decode(bytes).message else {
            panic!("expected {bytes} to decode as a HELLO")
        };
        let speaks = |version: Version| versions & (1 << version as u32) != 0;
        let supported = (speaks(Version::V1_0), speaks(Version::V1_3));
        assert_eq!(supported, (speaks_1_0, speaks_1_3), "{bytes}");
    }
}

#[test]
fn error_names_match_ovs_ofctl() {
    for (bytes, name) in [
        (
            "04010010 00000001 0002 0004 00000000",
            "OFPBAC_BAD_OUT_PORT",
        ),
        (
            "04010010 00000001 0002 0009 00000000",
            "OFPBAC_BAD_OUT_GROUP",
        ),
        ("04010010 00000001 0004 0009 00000000", "OFPBMC_BAD_PREREQ"),
        ("04010010 00000001 0005 0003 00000000", "OFPFMFC_OVERLAP"),
        (
            "01010010 00000001 0004 0001 00000000",
            "OFPPMFC_BAD_HW_ADDR",
        ),
        ("04010010 00000001 ffff 0909 4f4e4600", "OFPBFC_MSG_FAILED"),
        ("04010010 00000001 ffff 0004 00002320", "NXBRC_MUST_BE_ZERO"),
        (
            "04010010 00000001 ffff 000f 00002320",
            "NXBAC_BAD_CONJUNCTION",
        ),
        ("04010010 00000001 0063 0007 00000000", "error 99/7"),
        (
            "04010010 00000001 ffff 0007 00000001",
            "error 7 of experimenter 0x1",
        ),
    ] {
        assert_eq!(decode(bytes).message, Message::Error(name.to_owned()));
    }
}

#[test]
fn oversized_message_fails_without_modifying_buffer() {
    let mut bytes = BytesMut::from(&b"before"[..]);
    let mut flow = flow("actions=NORMAL");
    flow.actions = vec![Action::Normal; 5_000];
    let result = Request::Add(&flow).encode(Version::V1_3, 1, &mut bytes);
    assert!(result.is_err());
    assert_eq!(&bytes[..], b"before");
}

#[test]
fn untyped_field_is_reported_as_unwritable() {
    let flow = flow("priority=1, arp, arp_spa=10.0.0.0/8, actions=NORMAL");
    let result = Request::Add(&flow).encode(Version::V1_3, 1, &mut BytesMut::new());
    assert_eq!(result, Err(EncodeError("arp_spa=10.0.0.0/8".to_owned())));
}

#[test]
fn length_shorter_than_header_is_rejected() {
    assert_eq!(Received::take(&mut hex("0400")), Ok(None));
    assert_eq!(Received::take(&mut hex("0400001000000001")), Ok(None));
    assert!(Received::take(&mut hex("0400000700000001")).is_err());
}

/// Builds a dump reply containing one flow with the given match and instructions, and decodes it.
/// No padding is added between the two. The flow has cookie 7, table 1 and priority 0x34, and has
/// counted 3 packets and 180 bytes.
fn decode_dumped_flow(matches: &[u8], instructions: &[u8]) -> InstalledFlow {
    let mut bytes = hex("04130000 00000001 0001 0000 00000000
         0000 01 00 00000000 00000000 0034 0000 0000 0000 00000000
         0000000000000007 0000000000000003 00000000000000b4");
    bytes.put_slice(matches);
    bytes.put_slice(instructions);
    let length = u16::try_from(bytes.len()).unwrap();
    bytes[2..4].copy_from_slice(&length.to_be_bytes());
    // The flow entry follows the 16-byte reply header and starts with its own length.
    bytes[16..18].copy_from_slice(&(length - 16).to_be_bytes());
    let received = Received::take(&mut bytes).unwrap().unwrap();
    let Message::Flows(mut flows) = received.message else {
        panic!("expected a flow dump, got {received:?}")
    };
    assert_eq!(flows.len(), 1);
    flows.remove(0)
}

#[test]
fn unknown_fields_and_actions_are_shown_as_hex() {
    let matches = hex("0001 000c 0001c904 000affff 00000000");
    let instructions = hex("0004 0018 00000000 ffff 0010 00002320 00010002 00000000");
    let flow = decode_dumped_flow(&matches, &instructions).flow;
    assert_eq!(flow.matches.to_string(), "oxm(0x0001,100)=0xa/0xffff");
    let text = "action(65535,0x23200001000200000000)";
    assert_eq!(flow.actions, [Action::Other(text.into())]);
}

#[test]
fn output_to_a_reserved_or_invalid_port_is_kept_as_text() {
    for (output, text) in [
        ("fffffffd 0080", "CONTROLLER:128"),
        ("fffffff8 0000", "IN_PORT"),
        ("00010000 0000", "output:65536"),
    ] {
        let instructions = format!("0004 0018 00000000 0000 0010 {output} 000000000000");
        let flow = decode_dumped_flow(&hex("0001 0004 00000000"), &hex(&instructions)).flow;
        assert_eq!(flow.actions, [Action::Other(text.into())]);
    }
}

fn any_port() -> impl Strategy<Value = Port> {
    let number = (1..=i64::from(OfPort::MAX))
        .prop_map(|number| Port::Number(OfPort::from_column(Some(number)).unwrap()));
    prop_oneof![number, Just(Port::Local)]
}

fn any_match() -> impl Strategy<Value = Match> {
    let frame = (
        option::of(any_port()),
        option::of(any::<u32>()),
        option::of(1u16..=4095),
        option::of(any::<[u8; 6]>().prop_map(Mac)),
        option::of(any::<[u8; 6]>().prop_map(Mac)),
    );
    let protocol = prop_oneof![
        Just(Protocol::Arp),
        Just(Protocol::Ip),
        Just(Protocol::Ipv6),
        Just(Protocol::Icmp6)
    ];
    let payload = (
        option::of(protocol),
        option::of(any::<u16>()),
        option::of(any::<u32>()),
        option::of(any::<u8>()),
        option::of(any::<u128>()),
    );
    (frame, payload).prop_map(
        |(
            (in_port, pkt_mark, dl_vlan, dl_src, dl_dst),
            (protocol, arp_op, arp_tpa, icmpv6_type, target),
        )| Match {
            in_port,
            pkt_mark,
            dl_vlan,
            dl_src,
            dl_dst,
            protocol,
            arp_op,
            arp_tpa: arp_tpa.map(Into::into),
            icmpv6_type,
            nd_target: target.map(Into::into),
            ..Match::default()
        },
    )
}

fn any_actions() -> impl Strategy<Value = Vec<Action>> {
    let action = prop_oneof![
        any_port().prop_map(Action::Output),
        Just(Action::Normal),
        Just(Action::PopVlan),
        Just(Action::Flood)
    ];
    vec(action, 0..6)
}

/// Generates a message with a plausible header and a random body.
fn message_with_random_body() -> impl Strategy<Value = Vec<u8>> {
    let head = prop_oneof![
        Just("04130000 00000001 0001 0000 00000000"),
        Just("04130000 00000001 ffff 0000 00000000 4f4e4600 0000074e 0058 0001"),
        Just("04040000 00000001 4f4e4600 0000074f"),
        Just("01110000 00000001 000d 0000"),
        Just("010c0000 00000001 02"),
        Just("04010000 00000001 ffff 0909"),
        Just("04000000 00000001 0001 0008"),
    ];
    (head, vec(any::<u8>(), 0..200)).prop_map(|(head, body)| {
        let mut bytes = hex(head).to_vec();
        bytes.extend(body);
        bytes
    })
}

proptest! {
    #[test]
    fn flow_round_trips_through_add_and_dump(matches in any_match(), actions in any_actions()) {
        let flow = Flow { cookie: Cookie(7), table: 1, priority: 0x34, matches, actions };
        let mut request = BytesMut::new();
        Request::Add(&flow).encode(Version::V1_3, 1, &mut request).unwrap();
        // Skip two headers, the bundle's fields and the fixed part of the FLOW_MOD.
        let installed = decode_dumped_flow(&request[MATCH_OFFSET..], &[]);
        prop_assert_eq!(installed.flow, flow);
        prop_assert_eq!((installed.packets, installed.bytes), (3, 180));
    }

    #[test]
    fn arbitrary_bytes_never_panic(
        version in prop_oneof![Just(1u8), Just(4u8), any::<u8>()],
        kind in 0u8..30,
        body in vec(any::<u8>(), 0..200),
    ) {
        let mut bytes = BytesMut::from(&[version, kind, 0, 0, 0, 0, 0, 0][..]);
        bytes.extend(body);
        let length = u16::try_from(bytes.len()).unwrap();
        bytes[2..4].copy_from_slice(&length.to_be_bytes());
        let _ = Received::take(&mut bytes);
    }

    #[test]
    fn random_message_body_never_panics(mut bytes in message_with_random_body()) {
        let length = u16::try_from(bytes.len()).unwrap();
        bytes[2..4].copy_from_slice(&length.to_be_bytes());
        // With one byte missing, the decoder must wait for more data.
        let mut truncated = BytesMut::from(&bytes[..bytes.len() - 1]);
        prop_assert_eq!(Received::take(&mut truncated), Ok(None));
        let _ = Received::take(&mut BytesMut::from(&bytes[..]));
    }

    #[test]
    fn corrupted_flow_never_panics(
        matches in any_match(),
        actions in any_actions(),
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 1..8),
    ) {
        let flow = Flow { cookie: Cookie(7), table: 1, priority: 0x34, matches, actions };
        let mut request = BytesMut::new();
        Request::Add(&flow).encode(Version::V1_3, 1, &mut request).unwrap();
        let mut bytes = hex("04130000 00000001 0001 0000 00000000 0000 01 00 00000000 00000000
                             0034 0000 0000 0000 00000000 0000000000000007 0000000000000003
                             00000000000000b4");
        bytes.put_slice(&request[MATCH_OFFSET..]);
        let length = u16::try_from(bytes.len()).unwrap();
        bytes[16..18].copy_from_slice(&(length - 16).to_be_bytes());
        for (index, byte) in changes {
            let at = index.index(bytes.len());
            bytes[at] = byte;
        }
        // Restore the header: OpenFlow 1.3 (4), multipart reply (19) and the length.
        // The inner lengths may still contradict it.
        bytes[..4].copy_from_slice(&[4, 19, (length >> 8) as u8, (length & 0xff) as u8]);
        let _ = Received::take(&mut bytes);
    }
}
