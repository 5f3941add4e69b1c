//! Tests that `--validate drop` stops invalid frames from reaching the source, while the other
//! validation modes let them through. The source is the gateway router that frames are steered to.

use std::collections::BTreeMap;

use neighsteer_common::{check::Validate, verdict::Decision};
use neighsteer_datapath::{attach::AttachOptions, hook::Hook};
use neighsteer_tests::frames::{BRIDGE_MAC, HOST_IP6, HOST_MAC, NODE_IP6, ipv6::Ipv6, ndp::Ndp};

use crate::bridge::*;

const VALID_HOP_LIMIT: u8 = 255;
const INVALID_HOP_LIMIT: u8 = 64;

const CONFIG: BridgeConfig = BridgeConfig {
    followers: 2,
    mac: BRIDGE_MAC,
    gateway_vlan: None,
};

/// Builds a Neighbor Solicitation for the node. A hop limit below 255 is invalid, because it means
/// that a router forwarded the packet.
fn solicitation(hop_limit: u8) -> Vec<u8> {
    Ipv6 {
        hop_limit,
        ..Ndp::solicitation(NODE_IP6, HOST_MAC).packet(HOST_IP6, NODE_IP6)
    }
    .frame(HOST_MAC, BRIDGE_MAC)
    .to_bytes()
}

#[tokio::test]
#[ignore = "needs `cargo xtask vm run`"]
async fn invalid_solicitation_is_steered_unless_validation_drops_it() {
    let no_ovs_settings = [];
    let Some(mut bridge) = KernelBridge::start(CONFIG, &no_ovs_settings).await else {
        return;
    };
    for hook in [Hook::Tc, Hook::Xdp] {
        for (validate, hop_limit, reaches_source) in [
            (Validate::Count, INVALID_HOP_LIMIT, true),
            (Validate::Drop, INVALID_HOP_LIMIT, false),
            (Validate::Drop, VALID_HOP_LIMIT, true),
            (Validate::Off, INVALID_HOP_LIMIT, true),
        ] {
            let options = bridge.attach_options(hook);
            neighsteer_datapath::attach::attach(&AttachOptions {
                validate,
                ..options
            })
            .unwrap();
            let case = format!("{hook} {validate} {hop_limit}");
            let steered_before = bridge.steered_frames().await;
            let received_before = bridge.received_frames().await;
            bridge.inject(&[solicitation(hop_limit)]).await;
            let mut expected_steered = BTreeMap::new();
            let mut expected_received = BTreeMap::new();
            if reaches_source {
                expected_steered.insert(Decision::SteerNs, 1);
                expected_received.insert(SOURCE.to_owned(), 1);
            }
            assert_eq!(
                counter_deltas(&steered_before, &bridge.steered_frames().await),
                expected_steered,
                "{case}"
            );
            let received = counter_deltas(&received_before, &bridge.received_frames().await);
            assert_eq!(received, expected_received, "{case}");
        }
    }
}
