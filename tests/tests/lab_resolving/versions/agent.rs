//! Runs the agent through its whole life cycle on a given OVN version: startup, steering, status
//! and cleanup.

use neighsteer_tests::{
    frames::neighbor_advertisement,
    lab::{BRIDGE_MAC, GATEWAY_IPV6, GATEWAY_MAC, NODE_IPV6, Network, OvnVersion},
};

use super::rig_with_udns;
use crate::rig::{FLOW_COUNT, TIMEOUT, gateway_reply};

pub fn agent_steers_and_cleanup_restores_bridge(version: OvnVersion) {
    let rig = rig_with_udns(version, 3);
    // Pause the manager, so that our flows outlive the agent.
    rig.lab.pause_manager().unwrap();
    for network in rig.lab.udns() {
        rig.lab.set_no_flood(network, false).unwrap();
    }

    let original_flow_count = rig.lab.flows("br-ex").unwrap().len();
    let mut agent = rig.steering_agent();

    assert_eq!(rig.our_flows().len(), FLOW_COUNT);
    let mut no_flood = rig.lab.no_flood_ports().unwrap();
    no_flood.sort();
    assert_eq!(no_flood, [1, 2, 3].map(|udn| Network(udn).patch_port()));
    assert!(rig.lab.has_static_fdb_entry().unwrap());

    for frame in [
        gateway_reply(),
        neighbor_advertisement(GATEWAY_MAC, GATEWAY_IPV6, BRIDGE_MAC, NODE_IPV6),
    ] {
        let trace = rig.lab.trace(&rig.lab.uplink(), &frame).unwrap();
        let steering_priority = 52;
        assert_eq!(trace.priority(), Some(steering_priority), "{}", trace.raw);
        assert_eq!(trace.br_int_copies, 1, "{}", trace.raw);
        assert_eq!(trace.routers_that_learn, 1, "{}", trace.raw);
        let to_source = format!("output:\"{}\"", Network::DEFAULT.patch_port());
        assert!(trace.raw.contains(&to_source), "{}", trace.raw);
        let actions = &trace.datapath_actions;
        assert!(trace.outputs_to("br-ex"), "{actions}");
        assert!(!trace.outputs_to(&rig.lab.uplink()), "{actions}");
    }

    let audit = rig.run(&["audit"]);
    assert_eq!(audit.status.code(), Some(0), "{audit:?}");
    assert_eq!(rig.status()["bad_bindings"], 0, "{}", rig.status());

    assert!(agent.terminate(TIMEOUT).unwrap().success());
    let cleanup = rig.run(&["cleanup"]);
    assert!(cleanup.status.success(), "{cleanup:?}");
    assert_eq!(rig.lab.flows("br-ex").unwrap().len(), original_flow_count);
    let still_flagged = rig.lab.no_flood_ports().unwrap();
    assert_eq!(
        still_flagged,
        Vec::<String>::new(),
        "this manager does not need the no-flood flags"
    );
    assert!(
        rig.lab.has_static_fdb_entry().unwrap(),
        "the manager needs the FDB entry"
    );
}
