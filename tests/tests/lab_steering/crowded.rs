//! Tests that steering never stops a frame from reaching the host or the source, even on a gateway
//! VLAN or when a large localnet pushes flooding past the resubmit limit.
//!
//! Open vSwitch aborts a frame after 4,096 table lookups (resubmits). The source is the gateway
//! router that must still receive ARP/NDP.

use neighsteer_tests::{
    frames::{
        arp_announcement, broadcast_arp_request, neighbor_advertisement, neighbor_solicitation,
        unsolicited_advertisement,
    },
    lab::{
        BRIDGE, BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, NODE_IPV4, NODE_IPV6,
        Network, Release, Trace,
    },
    tools::run_checked,
};

use crate::{
    rig::{Rig, TIMEOUT, eventually, gateway_reply},
    support::start_event_driven_agent,
};

const LOCALNET_VLAN: u8 = 200;
/// Index of the untagged ARP reply in the result of [`traces`].
const UNTAGGED_ARP_REPLY: usize = 5;

/// Inserts an 802.1Q tag after the MAC addresses.
fn tagged(mut frame: Vec<u8>, vlan: u8) -> Vec<u8> {
    frame.splice(12..12, [0x81, 0, 0, vlan]);
    frame
}

/// Traces each kind of frame from the uplink, first in [`LOCALNET_VLAN`] and then untagged.
fn traces(lab: &Lab) -> Vec<Trace> {
    let frames = [
        broadcast_arp_request(GATEWAY_MAC, GATEWAY_IPV4, NODE_IPV4),
        arp_announcement(GATEWAY_MAC, GATEWAY_IPV4),
        gateway_reply(),
        neighbor_solicitation(GATEWAY_MAC, GATEWAY_IPV6, NODE_IPV6),
        unsolicited_advertisement(GATEWAY_MAC, GATEWAY_IPV6),
        neighbor_advertisement(GATEWAY_MAC, GATEWAY_IPV6, BRIDGE_MAC, NODE_IPV6),
    ];
    frames
        .into_iter()
        .flat_map(|frame| [tagged(frame.clone(), LOCALNET_VLAN), frame])
        .map(|frame| lab.trace(&lab.uplink(), &frame).unwrap())
        .collect()
}

#[derive(Debug)]
struct Receivers {
    /// Whether the host receives the frame.
    host: bool,
    /// Whether the source's pipeline runs to completion.
    source: bool,
}

fn receivers(lab: &Lab, trace: &Trace) -> Receivers {
    let peer = format!("patch-br-int-to-{}", Network::DEFAULT.localnet_port());
    let in_port = format!("in_port={},", lab.ofport(&peer).unwrap());
    // Each copy that enters br-int has its own section, whose first lookup names the port.
    let source_completes = trace
        .raw
        .split("bridge(\"br-int\")")
        .skip(1)
        .any(|pipeline| {
            let first_lookup = pipeline.lines().nth(2).unwrap_or_default();
            let is_source = first_lookup.contains(&peer) || first_lookup.contains(&in_port);
            is_source && !pipeline.contains("over 4096")
        });
    Receivers {
        host: trace.outputs_to(BRIDGE),
        source: source_completes && trace.datapath_actions != "drop",
    }
}

/// Waits until some frame exceeds the resubmit limit and some frame reaches both the host and the
/// source. Returns the traces of all frames.
fn wait_for_baseline_traces(lab: &Lab) -> Vec<Trace> {
    eventually("OVN's flows for the localnet and the source", || {
        let traces = traces(lab);
        let exceeds_limit = traces.iter().any(|trace| trace.over_limit);
        let reaches_both = traces
            .iter()
            .map(|trace| receivers(lab, trace))
            .any(|reached| reached.host && reached.source);
        if exceeds_limit && reaches_both {
            Ok(traces)
        } else {
            Err(traces[UNTAGGED_ARP_REPLY].raw.clone())
        }
    })
}

#[test]
fn steering_adds_no_loss_when_localnet_exceeds_resubmit_limit() {
    let localnet_ports = 300;
    for vlan in [None, Some(LOCALNET_VLAN.into())] {
        let mut rig = Rig::from_lab(Lab::builder().release(Release::V1_1).start().unwrap());
        rig.lab
            .add_localnet_with_ports(localnet_ports, vlan)
            .unwrap();
        // Make ovn-controller recreate the port so that the source is last in the `NORMAL` flood
        // order.
        let source = Network::DEFAULT.patch_port();
        rig.lab.vsctl(["del-port", &source]).unwrap();
        eventually("the source's new port", || rig.lab.ofport(&source));
        rig.lab.sync().unwrap();
        for release in Release::ALL {
            rig.lab.set_release(release).unwrap();
            let baseline_traces = wait_for_baseline_traces(&rig.lab);
            let mut agent = start_event_driven_agent(&rig);
            let assert_no_receiver_lost = |when: &str| {
                for (index, trace) in traces(&rig.lab).iter().enumerate() {
                    let baseline = receivers(&rig.lab, &baseline_traces[index]);
                    let with_agent = receivers(&rig.lab, trace);
                    let lost_host = baseline.host && !with_agent.host;
                    let lost_source = baseline.source && !with_agent.source;
                    assert!(
                        !lost_host && !lost_source,
                        "{release}, VLAN {vlan:?}: frame {index} reached {with_agent:?} {when}, \
                         but {baseline:?} without the agent"
                    );
                }
            };
            assert_no_receiver_lost("while the agent was steering");
            agent.terminate(TIMEOUT).unwrap();
            assert_no_receiver_lost("after the agent stopped");
            run_checked(&mut rig.command(&["cleanup"]));
        }
    }
}

#[test]
fn host_receives_steered_frames_untagged_on_gateway_vlan() {
    for release in Release::ALL {
        let rig = Rig::from_lab(Lab::builder().release(release).vlan(100).start().unwrap());
        let _agent = start_event_driven_agent(&rig);
        let trace = rig
            .lab
            .trace(&rig.lab.uplink(), &tagged(gateway_reply(), 100))
            .unwrap();
        let steering_priority = 52;
        assert_eq!(trace.priority(), Some(steering_priority), "{release}");
        assert_eq!(trace.br_int_copies, 1, "{release}");
        let actions = trace.datapath_actions.replace('"', "");
        let is_untagged = actions
            .rsplit_once("pop_vlan")
            .is_some_and(|(_, after_pop)| !after_pop.contains("push_vlan"));
        assert!(is_untagged, "{release}: {actions}");
        assert!(actions.ends_with(BRIDGE), "{release}: {actions}");
    }
}
