//! Tests that after a gateway failover, a redirect makes the kernel datapath send traffic to the
//! new MAC before the routers have learnt it.
//!
//! A redirect is a temporary flow that rewrites a neighbour's old MAC to its new one.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    lab::{GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Network},
    redirects::{Failovers, REMOTE},
};

use crate::{start_rig, start_steering_agent};

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn traffic_is_redirected_before_routers_learn_new_mac() {
    const NEW_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 1]);
    let Some(rig) = start_rig() else { return };
    let lab = &rig.lab;
    let gateways: [IpAddr; 2] = [GATEWAY_IPV4.into(), GATEWAY_IPV6.into()];
    // Remove the external host's addresses so that it cannot re-announce the old MAC.
    for gateway in gateways {
        lab.remove_external_host(gateway).unwrap();
    }
    lab.clear_mac_bindings().unwrap();
    let unmoved_host = (IpAddr::from([172, 18, 7, 7]), GATEWAY_MAC);
    let before = [&gateways.map(|ip| (ip, GATEWAY_MAC))[..], &[unmoved_host]].concat();
    let failovers = Failovers::start(lab, None, &before).unwrap();
    let _agent = start_steering_agent(&rig, &[neighsteer_tests::rig::LONG_MIRROR_GRACE_FLAG]);
    // Populate the datapath with cached flows for the old MAC.
    failovers
        .announce_and_check(&[], Network(1), &REMOTE.map(|ip| (ip, GATEWAY_MAC)))
        .unwrap();

    failovers.stop_controller().unwrap();
    let expected = [&REMOTE.map(|ip| (ip, NEW_MAC))[..], &[unmoved_host]].concat();
    failovers
        .announce_and_check(&gateways.map(|ip| (ip, NEW_MAC)), Network(1), &expected)
        .unwrap();
}
