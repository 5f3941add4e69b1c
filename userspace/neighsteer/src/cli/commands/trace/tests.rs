//! Tests how `neighsteer trace` reads and builds frames, and how it prints a recorded trace.

use std::net::IpAddr;

use neighsteer_diagnosis::audit::{PortNames, Translation, deliveries};
use neighsteer_ovn::fixtures::{Network, Node};

use super::{report::Report, *};
use crate::cli::output::tests::printed;

const ALL_BRIDGES: bool = true;
const FIRST_BRIDGE_ONLY: bool = false;

fn group() -> BridgeGroup {
    let node = Node::new(&[Network::default_network(), Network::user_defined("blue", 3)]);
    node.topology().group("breth0").unwrap().clone()
}

/// Builds the report for a frame, using recorded `ofproto/trace` output instead of a switch.
fn report(bytes: &[u8]) -> Report {
    let group = group();
    let verdict = classify(&Bytes::from(bytes), Some(&group.policy()));
    let translation = Translation::parse(include_str!(
        "../../../../../diagnosis/src/audit/tests/two_routers.txt"
    ));
    let names = PortNames::default();
    let mut seen_by = deliveries(&group, &names, &translation);
    // Attribute the recorded deliveries to this group's routers, starting with the source.
    for (delivery, router) in seen_by
        .iter_mut()
        .zip(std::iter::once(&group.source).chain(&group.followers))
    {
        delivery.port = router.patch_port.clone();
        delivery.router = Some(router.name.clone());
        delivery.is_source = router.name == group.source.name;
    }
    let traced_frame = TracedFrame {
        group: &group,
        in_port: Port::Number(group.uplink.ofport),
        decision: verdict.decision,
        is_tagged: is_tagged(bytes),
        is_steered: false,
    };
    Report {
        bridge: group.bridge.clone(),
        in_port: group.uplink.name.clone(),
        untraced_parts: Fields::from_frame(bytes).unparsed_parts.to_vec(),
        frame: hex(bytes),
        classifier: verdict.into(),
        disagreements: disagreements(traced_frame, &translation, &seen_by),
        translation,
        seen_by,
    }
}

fn arp_reply() -> Vec<u8> {
    let args = FrameArgs {
        arp_reply: true,
        from: "172.18.0.99/02:42:ac:12:00:63".parse().ok(),
        ..FrameArgs::default()
    };
    args.build_frame(&group()).unwrap()
}

#[test]
fn text_shows_decision_flows_and_receivers() {
    let report = report(&arp_reply());
    insta::assert_snapshot!(printed(|output| report.print(FIRST_BRIDGE_ONLY, output)));
}

#[test]
fn untraced_bytes_are_reported() {
    let padded = [arp_reply(), vec![0; 18]].concat();
    let text = printed(|output| report(&padded).print(FIRST_BRIDGE_ONLY, output));
    let expected = "\nnot traced  18 bytes after the headers\n";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn all_flag_shows_flows_behind_patch_ports() {
    let report = report(&arp_reply());
    insta::assert_snapshot!(printed(|output| report.print(ALL_BRIDGES, output)));
}

#[test]
fn json_has_every_flow_of_every_bridge() {
    insta::assert_snapshot!(serde_json::to_string_pretty(&report(&arp_reply())).unwrap());
}

fn read_first(text: &str) -> anyhow::Result<Vec<Vec<u8>>> {
    read(text, false)
}

fn read_each(text: &str) -> anyhow::Result<Vec<Vec<u8>>> {
    read(text, true)
}

fn read(text: &str, each: bool) -> anyhow::Result<Vec<Vec<u8>>> {
    let args = FrameArgs {
        hex: Some(text.to_owned()),
        each,
        ..FrameArgs::default()
    };
    args.read()
        .map(|frames| frames.expect("--hex should provide the frames"))
}

#[test]
fn invalid_hex_is_rejected_with_reason() {
    let message = |text: &str| format!("{:#}", read_first(text).unwrap_err());
    assert_eq!(message("zz"), "--hex is not a frame in hex");
    assert_eq!(
        message("024200"),
        "frame 1 has 3 bytes, fewer than the 14 of an Ethernet header"
    );
    assert!(message("").starts_with("there is no frame"));
    assert_eq!(
        message("0242ac12000g"),
        "cannot read the frame: line 1 is not a frame in hex: column 12 contains 'g'"
    );
}

#[test]
fn only_first_frame_is_read_by_default() {
    let two = "0242ac1200030242ac120001080600\n0242ac1200030242ac1200010806";
    assert_eq!(read_first(two).unwrap().len(), 1);
    assert_eq!(read_each(two).unwrap().len(), 2);
}

#[test]
fn destination_defaults_to_local_node() {
    let args = FrameArgs {
        na: true,
        from: "fd00::1/02:42:ac:12:00:01".parse().ok(),
        vlan: Some(5),
        ..FrameArgs::default()
    };
    let group = group();
    let frame = |args: &FrameArgs| args.build_frame(&group).unwrap();
    assert_eq!(frame(&args)[..6], group.bridge_mac.0);
    // The 802.1Q tag for VLAN 5 follows the two MACs.
    assert_eq!(frame(&args)[12..16], [0x81, 0, 0, 5]);
    let to_all = FrameArgs {
        to: "ff02::1".parse::<IpAddr>().ok(),
        ..args
    };
    assert_eq!(frame(&to_all)[..6], [0x33, 0x33, 0, 0, 0, 1]);
}

#[test]
fn arp_request_requires_ipv4_node_address() {
    let mut group = group();
    group.node_addresses.retain(IpAddr::is_ipv6);
    let args = FrameArgs {
        arp_request: true,
        from: "172.18.0.1/02:42:ac:12:00:01".parse().ok(),
        ..FrameArgs::default()
    };
    let error = args.build_frame(&group).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the node has no IPv4 address on bridge breth0: use --to"
    );
}

#[test]
fn malformed_sender_is_rejected() {
    for bad in ["172.18.0.1", "x/02:42:ac:12:00:01", "172.18.0.1/02:42", "/"] {
        assert!(bad.parse::<frame::Sender>().is_err(), "{bad}");
    }
}
