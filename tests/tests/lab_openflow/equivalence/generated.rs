//! Traces randomly generated frames from every ingress port on every test bridge. Checks that the
//! classifier agrees with the switch, and that each frame reaches the expected ports.
//!
//! The source is the gateway router that still receives ARP/NDP under steering. The other gateway
//! routers on its bridge are followers.

use neighsteer_common::{
    classify::classify, frame::Bytes, ids::OfPort, policy::Policy, verdict::Decision,
};
use neighsteer_tests::{
    frames::BRIDGE_MAC,
    generate::{self, Case},
    oracle::{self, Datapath},
};
use proptest::{
    strategy::{Strategy, ValueTree},
    test_runner::TestRunner,
};

use super::{
    NODE_ADDRESS_PRIORITY, STEERING_PRIORITY,
    bridges::{Bridge, Flows, Lab, Receivers, steered_bridges},
    ingress_ports,
};

/// Number of generated frames to trace per bridge.
const FRAMES_PER_BRIDGE: usize = 250;
const ETHERNET_HEADER_LEN: usize = 14;

/// Returns the `[outer, inner]` VLAN IDs, using 0 for a missing tag. The switch forwards based on
/// the outer tag.
fn vlan_ids(frame: &[u8]) -> [u16; 2] {
    // Tags follow the two MACs. Each has an 802.1Q or 802.1ad EtherType and ends in a 12-bit ID.
    let tag_at = |offset: usize| match frame.get(offset..offset + 4) {
        Some([0x81, 0x00, high, low] | [0x88, 0xa8, high, low]) => {
            Some(u16::from_be_bytes([*high, *low]) & 0x0fff)
        }
        _ => None,
    };
    match tag_at(12) {
        Some(outer) => [outer, tag_at(16).unwrap_or(0)],
        None => [0, 0],
    }
}

/// Returns the receivers of a steered or flooded frame, or `None` if other flows handle it.
fn expected_receivers(
    bridge: &Bridge,
    decision: Decision,
    port: OfPort,
    frame: &[u8],
) -> Option<Receivers> {
    let [outer_vlan, inner_vlan] = vlan_ids(frame);
    let gateway_vlan = bridge.group.gateway_vlan;
    let source = bridge.group.source.patch_port.clone();
    match decision {
        decision if decision.is_steered() => {
            let mut receivers = bridge.source_and_host();
            let is_in_other_vlan = gateway_vlan.is_none() && outer_vlan != 0;
            let sender_mac = frame.get(6..12);
            let is_from_shared_mac = sender_mac == Some(&BRIDGE_MAC.0);
            if is_in_other_vlan && is_from_shared_mac {
                // There is no static FDB entry in this VLAN, so the switch learns the shared MAC on
                // the ingress port and the frame never reaches the host.
                receivers.remove(&bridge.group.bridge);
            } else if is_in_other_vlan {
                // `NORMAL` floods the frame in this VLAN, so the source gets a second copy.
                receivers = bridge.flood_receivers(port);
                receivers.insert(source, 2);
            }
            Some(receivers)
        }
        Decision::Flood => {
            let mut receivers = bridge.flood_receivers(port);
            if gateway_vlan.is_some_and(|id| id != outer_vlan || inner_vlan != 0) {
                // The host port is only a member of the gateway VLAN, and double-tagged frames are
                // never flooded to it.
                receivers.remove(&bridge.group.bridge);
            }
            Some(receivers)
        }
        _ => None,
    }
}

/// Generates a traceable frame, with a policy that matches `bridge`.
fn next_case(
    runner: &mut TestRunner,
    strategy: &impl Strategy<Value = Case>,
    bridge: &Bridge,
) -> Case {
    loop {
        let mut case = strategy.new_tree(runner).unwrap().current();
        case.policy = Policy {
            bridge_mac: BRIDGE_MAC.0,
            gateway_vlan: bridge.group.gateway_vlan,
            ..case.policy
        };
        // `ofproto/trace` needs an Ethernet header.
        if case.frame.len() >= ETHERNET_HEADER_LEN {
            return case;
        }
    }
}

#[derive(Debug, Default)]
struct Stats {
    traced: usize,
    steered: usize,
    flooded: usize,
    parser_mismatches: usize,
}

impl Stats {
    /// Traces one frame, asserts that it is classified and delivered correctly, and counts it.
    async fn check_and_count(&mut self, lab: &mut Lab, bridge: &Bridge, port: OfPort, case: &Case) {
        let frame = &case.frame;
        let tag = case.outer_tag;
        let bytes = Bytes {
            frame,
            outer_tag: tag,
        };
        let classifier_decision = classify(&bytes, Some(&case.policy)).decision;
        let kernel_decision = oracle::decision(frame, tag, &case.policy, Datapath::Kernel);
        let userspace_decision = oracle::decision(frame, tag, &case.policy, Datapath::Userspace);
        let wire = case.on_the_wire();

        // MACs learnt from earlier frames must not affect this frame.
        lab.flush_fdb(bridge).await;
        let (trace, receivers) = lab.trace(bridge, port, &wire).await;
        let context = || format!("{case:?} on {}\n{}", bridge.name(), trace.raw);
        self.traced += 1;

        // `ofproto/trace` uses the userspace parser while the classifier follows the kernel's, so
        // only compare them when both parsers agree.
        if kernel_decision == userspace_decision {
            assert_eq!(classifier_decision, userspace_decision, "{}", context());
        } else {
            self.parser_mismatches += 1;
        }

        let steered = trace.priority() == Some(STEERING_PRIORITY);
        assert_eq!(steered, userspace_decision.is_steered(), "{}", context());
        if steered {
            self.steered += 1;
        }

        // With the overlay, other frames may still reach followers through ovnkube-node's flows.
        let must_skip_followers =
            steered || userspace_decision == Decision::Flood || bridge.flows == Flows::Complete;
        if must_skip_followers {
            let copies = bridge.copies_to_followers(&receivers);
            assert_eq!(copies, 0, "{}", context());
        }
        if let Some(mut expected) = expected_receivers(bridge, userspace_decision, port, &wire) {
            if !steered {
                self.flooded += 1;
            }
            if trace.priority() == Some(NODE_ADDRESS_PRIORITY) {
                // An NS for the node hits ovnkube-node's flow, which delivers two copies to the
                // source.
                expected.insert(bridge.group.source.patch_port.clone(), 2);
            }
            assert_eq!(receivers, expected, "{}", context());
        }
    }
}

#[tokio::test]
async fn generated_frames_match_classifier_and_expected_receivers() {
    let mut runner = TestRunner::default();
    let strategy = generate::case();
    let mut stats = Stats::default();
    let Some(mut lab) = Lab::start(steered_bridges()).await else {
        return;
    };
    for bridge in lab.bridges.clone() {
        let ports = ingress_ports(&bridge);
        for index in 0..FRAMES_PER_BRIDGE {
            let (_, port) = ports[index % ports.len()];
            let case = next_case(&mut runner, &strategy, &bridge);
            stats.check_and_count(&mut lab, &bridge, port, &case).await;
        }
    }
    println!("{stats:?}");
    // The test only means something if enough frames exercise each check.
    assert!(stats.steered > stats.traced / 20, "{stats:?}");
    assert!(stats.flooded > stats.traced / 20, "{stats:?}");
    assert!(stats.parser_mismatches < stats.traced / 10, "{stats:?}");
}
