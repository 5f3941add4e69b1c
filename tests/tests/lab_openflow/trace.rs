//! Compares the classifier with Open vSwitch: `ofproto/trace` must hit the matching priority-52
//! flow if and only if the decision is to steer. Traces use the userspace parser, while the
//! classifier follows the kernel's. `neighsteer_common::classify` lists the differences.

use std::sync::Arc;

use neighsteer_common::{classify::classify, frame::Bytes, policy::Policy, verdict::Decision};
use neighsteer_diagnosis::audit::Fields;
use neighsteer_openflow::unixctl::{UnixCtl, UnixCtlSession};
use neighsteer_ovn::{
    model::topology::{
        AgeThreshold, BridgeGroup, GatewayRouter, IngressPort, host_endpoint::HostEndpoint,
    },
    steering::plan::{self, Gates, Install},
};
use neighsteer_tests::{
    corpus,
    dummy_switch::DummySwitch,
    frames::{BRIDGE_MAC, hex},
    generate::{self, Case},
    lab::Trace,
    oracle::{self, Datapath},
};
use proptest::{
    strategy::{Strategy, ValueTree},
    test_runner::TestRunner,
};

const ETHERNET_HEADER_LEN: usize = 14;
const STEERING_PRIORITY: u16 = 52;
const GATEWAY_VLAN: u16 = 5;

/// The name and gateway VLAN of each test bridge.
const BRIDGES: [(&str, Option<u16>); 2] = [("untagged", None), ("tagged", Some(GATEWAY_VLAN))];

/// Number of generated frames to trace.
const GENERATED_FRAMES: usize = 5_000;

fn port(name: &str, number: i64) -> IngressPort {
    IngressPort {
        name: name.into(),
        ofport: neighsteer_common::ids::OfPort::from_column(Some(number)).unwrap(),
    }
}

/// Returns the agent's overlay flows for a single-router group, plus the lower-priority flows they
/// sit on top of.
fn flows(bridge: &str, gateway_vlan: Option<u16>) -> Vec<String> {
    let patch = port("patch", 2);
    let group = BridgeGroup {
        other_ports: Vec::new(),
        uplink_path: None,
        is_egress_gateway: false,
        bridge: bridge.into(),
        bridge_mac: BRIDGE_MAC,
        mismatched_host_mac: None,
        datapath_type: "netdev".into(),
        host: HostEndpoint::Local,
        uplink: port("uplink", 1),
        secondary: Vec::new(),
        source: GatewayRouter {
            name: "GR_node".into(),
            network: None,
            external_port: "rtoe-GR_node".into(),
            external_mac: Some(BRIDGE_MAC),
            datapath: None,
            patch_port: Arc::clone(&patch.name),
            ofport: patch.ofport,
            mac_binding_age_threshold: AgeThreshold::default(),
        },
        followers: Vec::new(),
        gateway_vlan,
        ipv4: true,
        ipv6: true,
        node_addresses: Vec::new(),
        on_link: Arc::default(),
    };
    let network_segmentation = true;
    let steer = true;
    let steering = plan::plan(
        &group,
        Gates::new(network_segmentation, steer).unwrap(),
        Install::Overlay,
    )
    .flows;

    let vlan = gateway_vlan.map_or(String::new(), |id| format!("dl_vlan={id},"));
    // Stand-ins for OVN-Kubernetes' flows, which send IPv6 for the shared MAC to conntrack and
    // switch the rest normally.
    let base_flows = [
        format!("priority=50,in_port=1,{vlan}ipv6,dl_dst={BRIDGE_MAC},actions=output:2"),
        "priority=0,actions=NORMAL".to_owned(),
    ];
    steering
        .iter()
        .map(ToString::to_string)
        .chain(base_flows)
        .collect()
}

/// Starts a switch with both bridges. Returns `None` if Open vSwitch is not installed.
fn start_switch() -> Option<DummySwitch> {
    let switch = DummySwitch::start_or_skip().unwrap()?;
    for (bridge, gateway_vlan) in BRIDGES {
        switch.add_bridge(bridge, &BRIDGE_MAC.to_string()).unwrap();
        let uplink = format!("{bridge}-uplink");
        let patch = format!("{bridge}-patch");
        switch
            .add_ports(bridge, &[(&uplink, 1), (&patch, 2)])
            .unwrap();
        for flow in flows(bridge, gateway_vlan) {
            switch.ofctl(&["add-flow"], bridge, &[&flow]).unwrap();
        }
    }
    Some(switch)
}

async fn connect_unixctl(switch: &DummySwitch) -> UnixCtlSession {
    let control = UnixCtl::for_vswitchd(switch.run_directory()).unwrap();
    control.connect().await.unwrap()
}

/// Traces a frame and returns the decision corresponding to the steering flow it hit, if any.
async fn traced_decision(session: &mut UnixCtlSession, case: &Case) -> Option<Decision> {
    let (bridge, _) = BRIDGES
        .into_iter()
        .find(|(_, vlan)| *vlan == case.policy.gateway_vlan)
        .unwrap();
    let frame = hex(&case.on_the_wire());
    let text = session
        .call("ofproto/trace", &[bridge, "in_port=1", &frame])
        .await
        .unwrap();
    let trace = Trace::parse(bridge, text);
    let first = trace
        .external_lookups
        .first()
        .unwrap_or_else(|| panic!("{}", trace.raw));
    if first.priority != Some(STEERING_PRIORITY) {
        return None;
    }

    let fields: Vec<&str> = first.matched.split(',').collect();
    let (_, decision) = [
        ("arp", Decision::SteerArp),
        ("icmp_type=134", Decision::SteerRa),
        ("icmp_type=135", Decision::SteerNs),
        ("icmp_type=136", Decision::SteerNa),
    ]
    .into_iter()
    .find(|(field, _)| fields.contains(field))
    .unwrap_or_else(|| panic!("unknown steering flow: {first:?}"));
    Some(decision)
}

fn decision_if_steered(decision: Decision) -> Option<Decision> {
    if decision.is_steered() {
        Some(decision)
    } else {
        None
    }
}

/// Returns `true` if the frame has a complete Ethernet header, as required by `ofproto/trace`.
fn is_traceable(case: &Case) -> bool {
    case.frame.len() >= ETHERNET_HEADER_LEN
}

#[tokio::test]
async fn corpus_steering_matches_open_vswitch() {
    let Some(switch) = start_switch() else { return };
    let mut session = connect_unixctl(&switch).await;
    let mut traced_frames = 0;
    for entry in corpus::load().unwrap() {
        assert_eq!(entry.case.policy.bridge_mac, BRIDGE_MAC.0, "{}", entry.name);
        if !is_traceable(&entry.case) {
            assert!(!entry.verdict.decision.is_steered(), "{}", entry.name);
            continue;
        }
        let expected = match &entry.userspace {
            Some((decision, _)) => *decision,
            None => entry.verdict.decision,
        };
        let switch_decision = traced_decision(&mut session, &entry.case).await;
        assert_eq!(
            switch_decision,
            decision_if_steered(expected),
            "switch disagrees with corpus entry {}: {}",
            entry.name,
            entry.description
        );
        traced_frames += 1;
    }
    assert!(
        traced_frames > 100,
        "only {traced_frames} frames were traced"
    );
}

#[tokio::test]
async fn generated_frame_steering_matches_open_vswitch() {
    let Some(switch) = start_switch() else { return };
    let mut session = connect_unixctl(&switch).await;
    let mut runner = TestRunner::default();
    let strategy = generate::case();
    let mut traced_frames = 0;
    let mut steered_frames = 0;
    let mut parser_mismatches = 0;
    while traced_frames < GENERATED_FRAMES {
        let mut case = strategy.new_tree(&mut runner).unwrap().current();
        case.policy = Policy {
            bridge_mac: BRIDGE_MAC.0,
            gateway_vlan: case.policy.gateway_vlan.map(|_| GATEWAY_VLAN),
            ..case.policy
        };
        if !is_traceable(&case) {
            continue;
        }

        let frame = Bytes {
            frame: &case.frame,
            outer_tag: case.outer_tag,
        };
        let decision = decision_if_steered(classify(&frame, Some(&case.policy)).decision);
        let decision_for = |datapath| {
            let frame = &case.frame;
            let tag = case.outer_tag;
            decision_if_steered(oracle::decision(frame, tag, &case.policy, datapath))
        };
        let kernel = decision_for(Datapath::Kernel);
        let userspace = decision_for(Datapath::Userspace);

        let switch_decision = traced_decision(&mut session, &case).await;
        assert_eq!(
            switch_decision, userspace,
            "switch disagrees with the userspace oracle for {case:?}"
        );
        if kernel == userspace {
            assert_eq!(
                decision, switch_decision,
                "classifier disagrees with the switch for {case:?}"
            );
        } else {
            parser_mismatches += 1;
        }
        traced_frames += 1;
        if switch_decision.is_some() {
            steered_frames += 1;
        }
    }

    println!(
        "traced {traced_frames} frames: {steered_frames} were steered, and the kernel would parse \
         {parser_mismatches} differently"
    );
    assert!(
        steered_frames > GENERATED_FRAMES / 20,
        "only {steered_frames} frames were steered"
    );
    assert!(
        parser_mismatches < GENERATED_FRAMES / 10,
        "the two parsers disagree on {parser_mismatches} frames"
    );
}

/// Returns the fields parsed by `ofproto/trace`, excluding any that flows cannot match on.
async fn parsed_fields(session: &mut UnixCtlSession, arguments: &[&str]) -> String {
    let text = session.call("ofproto/trace", arguments).await.unwrap();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("Flow: "))
        .unwrap_or_else(|| panic!("{text}"));
    let has = |field: &str| line.contains(field);
    let fields = line.split(',').filter(|field| {
        let is_unmatchable = match field.split('=').next().unwrap() {
            // Inner VLAN tag.
            "vlan_tci1" | "dl_vlan1" | "dl_vlan_pcp1" => true,
            // Type and code for IGMP, or for ICMP carried in IPv6.
            "tp_src" | "tp_dst" => has("nw_proto="),
            // A source link-layer option in an NA, or a target link-layer option in an NS.
            "nd_sll" => has("icmp_type=136"),
            "nd_tll" => has("icmp_type=135"),
            // Inner MPLS labels.
            "mpls_lse1" | "mpls_lse2" => true,
            _ => false,
        };
        !is_unmatchable
    });
    fields.collect::<Vec<_>>().join(",")
}

#[tokio::test]
async fn parsed_fields_match_open_vswitch() {
    let Some(switch) = start_switch() else { return };
    let mut session = connect_unixctl(&switch).await;
    let mut runner = TestRunner::default();
    let strategy = generate::case();
    let generated = std::iter::repeat_with(|| strategy.new_tree(&mut runner).unwrap().current());
    let cases = corpus::load()
        .unwrap()
        .into_iter()
        .map(|entry| entry.case)
        .chain(generated.take(GENERATED_FRAMES));
    let (bridge, _) = BRIDGES[0];
    for case in cases.filter(is_traceable) {
        let frame = case.on_the_wire();
        let packet = hex(&frame);
        let fields = format!("in_port=1{}", Fields::from_frame(&frame).text);
        assert_eq!(
            parsed_fields(&mut session, &[bridge, &fields]).await,
            parsed_fields(&mut session, &[bridge, "in_port=1", &packet]).await,
            "our fields differ from the switch's for packet {packet}"
        );
    }
}
