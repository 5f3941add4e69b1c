//! Tests for parsing `ofproto/trace` output and comparing it with the classifier's decision.

use neighsteer_common::verdict::Decision;
use neighsteer_openflow::ids::Port;
use neighsteer_ovn::steering::plan::STEERING_PRIORITY;

use super::*;
use crate::audit::{
    DatapathPorts, Disagreement, TracedFrame, Translation, deliveries, disagreements,
};

const TWO_ROUTERS: &str = include_str!("two_routers.txt");
const UPLINK_PORT: u16 = 1;
const FOLLOWER_PORT: u16 = 3;
// Values for `TracedFrame::is_tagged`.
const TAGGED: bool = true;
const UNTAGGED: bool = false;

#[test]
fn trace_is_parsed_per_bridge() {
    let translation = Translation::parse(TWO_ROUTERS);
    assert_eq!(translation.lookups, 8);
    assert!(!translation.over_limit);
    let visits: Vec<_> = translation
        .visits
        .iter()
        .map(|visit| {
            (
                &*visit.bridge,
                visit.depth,
                visit.in_port.as_deref(),
                visit.steps.len(),
            )
        })
        .collect();
    assert_eq!(
        visits,
        [
            ("breth0", 0, Some("eth0"), 1),
            ("br-int", 1, Some("patch-br-int-to-breth0_node-1"), 4),
            ("br-int", 1, Some("patch-br-int-to-breth0_blue_node-1"), 3),
        ]
    );

    let first = &translation.visits[0].steps[0];
    assert_eq!(
        (first.table, first.priority, first.cookie),
        (0, Some(10), neighsteer_openflow::ids::Cookie(0xdeff105))
    );
    assert_eq!(
        first.actions,
        [
            "output:\"patch-breth0_node-1-to-br-int\"",
            "output:\"patch-breth0_blue_node-1-to-br-int\"",
            "NORMAL"
        ]
    );
    assert_eq!(translation.visits[1].to_controller, 1);
    // An action after a resubmit belongs to the flow that resubmitted.
    assert_eq!(
        translation.visits[1].steps[1].actions,
        ["set_field:0x1->reg1", "resubmit(,73)", "resubmit(,36)"]
    );
    assert_eq!(translation.datapath_actions, ["br-int-internal,breth0"]);
}

#[test]
fn routers_are_identified_by_ingress_patch_port() {
    let bridge = Bridge::steered();
    let translation = Translation::parse(TWO_ROUTERS);
    // The fixture has no integration bridge, so the ports keep their names from the trace.
    let delivered = deliveries(&bridge.group, &bridge.observed.names, &translation);
    assert_eq!(delivered.len(), 2);
    assert_eq!(
        *delivered[0].port,
        *"patch-br-int-to-breth0_node-1 of br-int"
    );

    let mut node = Node::new(&[Network::default_network(), Network::user_defined("blue", 3)]);
    node.add_bridge("br-int", "none", &[]);
    for localnet in ["breth0_node-1", "breth0_blue_node-1"] {
        let name = format!("patch-br-int-to-{localnet}");
        let ids = [("ovn-localnet-port", localnet)];
        node.add_port(
            "br-int",
            &name,
            "patch",
            neighsteer_ovn::fixtures::number(40),
            &ids,
        );
    }
    let names = PortNames::from_rows(&node.rows(), "breth0");
    let delivered = deliveries(&bridge.group, &names, &translation);
    let routers: Vec<_> = delivered
        .iter()
        .map(|delivery| {
            (
                delivery.router.as_deref(),
                delivery.is_source,
                delivery.learns,
            )
        })
        .collect();
    assert_eq!(
        routers,
        [
            (Some("GR_node-1"), true, true),
            (Some("GR_blue_node-1"), false, false)
        ]
    );
}

#[test]
fn port_numbers_are_replaced_with_names() {
    let text = "\
Flow: arp

bridge(\"breth0\")
----------------
 0. in_port=1,arp, priority 52, cookie 0x1
    output:3

    bridge(\"br-int\")
    ----------------
         0. in_port=40,vlan_tci=0x0000, priority 100
            resubmit(,8)
         8. metadata=0x1, priority 1
            drop
    output:99
    LOCAL

Datapath actions: userspace(pid=0,controller(reason=1)),push_vlan(vid=2,pcp=0),2,1,77
";
    let dpif_show = "\
netdev@ovs-netdev: hit:15 missed:12
  breth0:
    breth0 65534/1: (tap)
    eth0 1/2: (system)
    patch-breth0_blue_node-1-to-br-int 3/none: (patch: peer=patch-br-int-to-x)
";
    let mut node = Node::new(&[Network::user_defined("blue", 3)]);
    node.add_bridge("br-int", "none", &[]);
    let patch_ofport = neighsteer_ovn::fixtures::number(40);
    node.add_port("br-int", "patch-br-int-to-x", "patch", patch_ofport, &[]);
    let names = PortNames::from_rows(&node.rows(), "breth0");
    let named = Translation::parse(text).with_names(&names, &DatapathPorts::parse(dpif_show));
    let [outer, inner] = named.visits.as_slice() else {
        panic!("{named:?}")
    };
    assert_eq!(outer.in_port.as_deref(), Some("eth0"));
    assert_eq!(outer.steps[0].matched, "in_port=eth0,arp");
    assert_eq!(
        outer.steps[0].actions,
        [
            "output:patch-breth0_blue_node-1-to-br-int",
            "output:99",
            "LOCAL"
        ]
    );
    assert_eq!(inner.in_port.as_deref(), Some("patch-br-int-to-x"));
    assert_eq!(
        named.datapath_actions,
        ["userspace(pid=0,controller(reason=1)),push_vlan(vid=2,pcp=0),eth0,breth0,77"]
    );
}

#[test]
fn resubmit_limit_is_attributed_to_correct_bridge() {
    let text = TWO_ROUTERS.replace(
        "            23. reg14",
        "            >>>> over 4096 resubmit actions <<<<\n            23. reg14",
    );
    let translation = Translation::parse(&text);
    assert!(translation.over_limit);
    let cut_off: Vec<bool> = translation
        .visits
        .iter()
        .map(|visit| visit.cut_off)
        .collect();
    assert_eq!(cut_off, [false, false, true]);

    let failed =
        Translation::parse("Translation failed (Too many resubmits), packet is dropped.\n");
    assert!(failed.over_limit);
    assert_eq!(failed.failures.len(), 1);
}

#[test]
fn malformed_input_yields_no_lookups() {
    for text in [
        "",
        "\n\n",
        "bridge(\"",
        "   bridge(\"x\")\n-",
        "Datapath actions: ",
        " 1. x\n",
        "999. a",
    ] {
        assert_eq!(Translation::parse(text).lookups, 0, "{text:?}");
    }
}

proptest::proptest! {
    #[test]
    fn parser_never_panics(text in "([ 0-9.:a-z\"()\n>-]|bridge\\(\"b\"\\)\n|\n *[0-9]+\\. a, priority 1\n){0,60}") {
        drop(Translation::parse(&text));
    }
}

fn frame<'a>(bridge: &'a Bridge, decision: Decision, in_port: u16) -> TracedFrame<'a> {
    TracedFrame {
        group: &bridge.group,
        in_port: Port::Number(ofport(in_port)),
        decision,
        is_tagged: false,
        is_steered: true,
    }
}

#[test]
fn classifier_and_flow_mismatches_are_reported() {
    let bridge = Bridge::steered();
    let names = &bridge.observed.names;
    let mut translation = Translation::parse(TWO_ROUTERS);
    let no_deliveries = deliveries(&bridge.group, names, &Translation::default());
    let compare = |decision, in_port, translation: &Translation| {
        disagreements(
            frame(&bridge, decision, in_port),
            translation,
            &no_deliveries,
        )
    };
    assert_eq!(compare(Decision::Normal, UPLINK_PORT, &translation), []);
    assert!(matches!(
        compare(Decision::SteerArp, UPLINK_PORT, &translation)[..],
        [
            Disagreement::NotSteered {
                priority: Some(10),
                ..
            },
            Disagreement::NotSeenBySource
        ]
    ));
    // Frames arriving on a router port are not checked.
    assert_eq!(compare(Decision::SteerArp, FOLLOWER_PORT, &translation), []);
    translation.visits[0].steps[0].priority = Some(STEERING_PRIORITY);
    assert!(matches!(
        compare(Decision::Flood, UPLINK_PORT, &translation)[..],
        [Disagreement::Steered { decision: "flood" }]
    ));
}

#[test]
fn tagged_frame_may_miss_source_without_gateway_vlan() {
    let mut bridge = Bridge::steered();
    let mut translation = Translation::parse(TWO_ROUTERS);
    translation.visits[0].steps[0].priority = Some(STEERING_PRIORITY);
    let compare = |bridge: &Bridge, is_tagged| {
        let frame = TracedFrame {
            is_tagged,
            ..frame(bridge, Decision::SteerArp, UPLINK_PORT)
        };
        disagreements(frame, &translation, &[])
    };
    assert_eq!(compare(&bridge, UNTAGGED), [Disagreement::NotSeenBySource]);
    assert_eq!(compare(&bridge, TAGGED), []);
    bridge.group.gateway_vlan = Some(7);
    assert_eq!(compare(&bridge, TAGGED), [Disagreement::NotSeenBySource]);
}
