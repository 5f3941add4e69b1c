//! Tests planning against state recorded from real OVN-Kubernetes nodes.

use super::{golden::render, *};
use crate::fixtures::Recorded;

#[test]
fn plans_for_recorded_nodes_match_snapshots() {
    for (name, node) in Recorded::ALL {
        assert!(node.rows().unreadable.is_empty());
        let mut text = String::new();
        for group in &node.topology().groups {
            for (mode, install) in [
                ("overlay", Install::Overlay),
                ("complete", Install::Complete),
            ] {
                let title = format!("{}, {mode}", group.bridge);
                render(&mut text, &title, &plan(group, steering_on(), install));
            }
        }
        insta::assert_snapshot!(format!("recorded_{name}"), text);
    }
}

#[test]
fn overlay_coexists_with_recorded_ovnkube_flows() {
    for (node, vlan) in [
        (Recorded::EGRESS_IP, 0),
        (Recorded::LOCAL_GATEWAY, 0),
        (Recorded::VLAN, 100),
        (Recorded::SCAN_LIMIT, 0),
    ] {
        let group = &node.topology().groups[0];
        let plan = plan(group, steering_on(), Install::Overlay);
        let installed = node.flows(&plan.bridge);
        assert!(manager_flows(&installed).is_some());
        assert_eq!(conflicting_flows(&plan, &installed), Vec::<String>::new());
        assert!(!is_steered_by_others(&installed));
        let ports = node.ports(&plan.bridge);
        let no_flood = ports.iter().filter(|port| port.no_flood);
        assert_eq!(plan.no_flood, no_flood.map(|port| port.ofport).collect());
        assert_eq!(plan.static_fdb.unwrap().vlan, vlan);
        for port in group.ingress_ports() {
            let in_port_match = format!("in_port={},", port.ofport);
            let mut steering = plan.flows.iter().filter(|flow| is_steering(flow));
            assert!(
                steering.any(|flow| flow.to_string().contains(&in_port_match)),
                "{in_port_match}"
            );
        }
    }
}

#[test]
fn upgrade_only_deletes_per_follower_flows() {
    for (node, old_agent_flows) in Recorded::UPGRADED {
        let group = &node.topology().groups[0];
        let plan = plan(group, steering_on(), Install::Overlay);
        let mut installed = node.flows(&plan.bridge);
        let old_agent_flows = neighsteer_openflow::parse::parse_dump(old_agent_flows).unwrap();
        installed.extend(old_agent_flows);
        let changes = diff(&plan.flows, &installed);
        assert_eq!(changes.foreign, []);
        // The old agent had two request flows per follower (ARP and NS), both at priority 14.
        assert_eq!(changes.delete.len(), 2 * group.followers.len());
        assert!(changes.delete.iter().all(|flow| flow.priority == 14));
    }
}
