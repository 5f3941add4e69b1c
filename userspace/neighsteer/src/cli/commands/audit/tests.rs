//! Tests the findings and output of `neighsteer audit`, using both synthetic reports and recorded
//! nodes.

use neighsteer_diagnosis::{
    audit::{FanOut, Finding as AuditFinding, Lookups, TrafficKind, skipped_bridges},
    fixtures::observed,
};
use neighsteer_openflow::flow::InstalledFlow;
use neighsteer_ovn::{fixtures::Recorded, steering::plan::COOKIE};

use super::*;
use crate::cli::output::tests::printed;

const NO_TRACES: Vec<Lookups> = Vec::new();

/// A traced `frame` that took this many resubmits and reached this many gateway routers.
fn traced_frame(frame: TrafficKind, resubmits: usize, routers: usize) -> Lookups {
    Lookups {
        frame,
        lookups: resubmits,
        over_limit: resubmits > RESUBMIT_LIMIT,
        routers,
        source: true,
    }
}

fn audits() -> Vec<Report> {
    let fan_out = FanOut {
        flow: "cookie=0xdeff105, priority=10, dl_dst=02:42:ac:12:00:03, actions=output:2,output:3,\
             output:4,output:5,output:6,output:7,output:8,output:9,NORMAL"
            .parse()
            .unwrap(),
        outputs: 8,
        routers: 8,
        traffic: [TrafficKind::UnicastArp].into(),
        in_ports: ["eth0".into()].into(),
    };
    let unsteered = BridgeAudit {
        bridge: "breth0".into(),
        steered: false,
        findings: vec![
            AuditFinding::NotSteered,
            AuditFinding::FanOut(fan_out),
            AuditFinding::FdbMissing {
                mac: "02:42:ac:12:00:03".parse().unwrap(),
                vlan: 5,
                port: "breth0".into(),
            },
            AuditFinding::LookupLimit {
                frame: TrafficKind::UnicastArp,
                lookups: 4_097,
            },
        ],
        lookups: vec![
            traced_frame(TrafficKind::UnicastArp, 4_097, 81),
            traced_frame(TrafficKind::MulticastNa, 3_051, 61),
        ],
    };
    let steered = BridgeAudit {
        bridge: "br-up".into(),
        steered: true,
        findings: Vec::new(),
        lookups: vec![traced_frame(TrafficKind::UnicastArp, 51, 1)],
    };
    vec![unsteered.into(), steered.into()]
}

#[test]
fn findings_and_lookups_are_shown_bridge_by_bridge() {
    insta::assert_snapshot!(printed(|output| print(&audits(), output)));
}

#[test]
fn json_tags_each_finding_with_its_kind() {
    let audits = audits();
    let json: Vec<_> = audits.iter().map(Report::json).collect();
    insta::assert_snapshot!(serde_json::to_string_pretty(&json).unwrap());
}

#[test]
fn audits_of_recorded_nodes_match_snapshots() {
    for (name, node) in Recorded::ALL {
        let topology = node.topology();
        let audits = topology.groups.iter().map(|group| {
            let plan = plan(group, steering_gates().unwrap(), Install::Complete);
            audit::audit(group, &plan, &observed(&node, &plan), NO_TRACES)
        });
        let skipped_bridges = skipped_bridges(&topology, &node.rows());
        let audits: Vec<_> = audits.chain(skipped_bridges).map(Report::from).collect();
        let text = printed(|output| print(&audits, output));
        insta::assert_snapshot!(format!("recorded_{name}"), text);
    }
}

/// The priority of OVN-Kubernetes' flows for incoming IP traffic.
const IP_FLOW_PRIORITY: u16 = 50;

const SAMPLE_NODES: [Recorded; 6] = [
    Recorded::WITHOUT_AGENT,
    Recorded::STEERED,
    Recorded::EGRESS_IP,
    Recorded::LOCAL_GATEWAY,
    Recorded::VLAN,
    Recorded::SCAN_LIMIT,
];

#[test]
fn fan_out_counts_routers_once_covers_host_arp_and_ignores_ipv4() {
    for node in SAMPLE_NODES {
        for group in &node.topology().groups {
            let plan = plan(group, steering_gates().unwrap(), Install::Complete);
            let findings = audit::audit(group, &plan, &observed(&node, &plan), NO_TRACES).findings;
            let fan_outs: Vec<&FanOut> = findings
                .iter()
                .filter_map(|finding| match finding {
                    AuditFinding::FanOut(fan_out) => Some(fan_out),
                    _ => None,
                })
                .collect();
            for fan_out in &fan_outs {
                assert!(fan_out.routers <= group.routers().count(), "{fan_out}");
                assert_ne!(fan_out.flow.priority, IP_FLOW_PRIORITY, "{fan_out}");
            }
            let is_from_host = |fan_out: &&FanOut| {
                fan_out.traffic.contains(&TrafficKind::UnicastArp)
                    && fan_out.in_ports.contains(&group.bridge)
            };
            // With a VLAN, the fan-out only matches tagged frames, and the host is on an access
            // port.
            let is_untagged = group.gateway_vlan.is_none();
            assert_eq!(
                fan_outs.iter().any(is_from_host),
                is_untagged,
                "{findings:#?}"
            );
        }
    }
}

#[test]
fn flows_from_older_releases_need_no_lease() {
    for (_, flows) in Recorded::UPGRADED {
        let observed = audit::Observed {
            flows: neighsteer_openflow::parse::parse_dump(flows).unwrap(),
            ..audit::Observed::default()
        };
        assert_eq!(audit::resolver_lease(&observed), None);
    }
}

#[test]
fn applying_plan_clears_findings_on_recorded_nodes() {
    let mut service_address_counts = Vec::new();
    for node in SAMPLE_NODES {
        for group in &node.topology().groups {
            let gates = steering_gates().unwrap();
            let complete = plan(group, gates, Install::Complete);
            let mut observed = observed(&node, &complete);
            observed
                .flows
                .retain(|installed| installed.flow.cookie != COOKIE);
            let findings = audit::audit(group, &complete, &observed, NO_TRACES).findings;
            let is_expected = |finding: &AuditFinding| {
                matches!(finding, AuditFinding::NotSteered | AuditFinding::FanOut(_))
            };
            assert!(findings.iter().all(is_expected), "{findings:?}");
            // On an Uplink bridge, the agent had set no-flood on the followers. With its flows
            // removed above, those flags are a fault.
            let no_flood_fault = FollowerNoFlood::find(group, &observed.flows, &observed.ports);
            let is_default_network = group.source.network.is_none();
            assert_eq!(
                no_flood_fault.is_none(),
                is_default_network,
                "{no_flood_fault:?}"
            );

            // Installing the overlay plan clears all findings.
            let manager_behaviours =
                neighsteer_ovn::steering::plan::ManagerBehaviours::from_flows(&observed.flows);
            let overlay = plan(group, gates, Install::Overlay).adapted_to(&manager_behaviours);
            let services = overlay.service_flows(&observed.flows);
            service_address_counts.push(services.addresses);
            let agent_flows = services.appended_to(&overlay.flows).into_iter();
            observed.flows.extend(agent_flows.map(|flow| InstalledFlow {
                flow,
                packets: 0,
                bytes: 0,
            }));
            let findings = audit::audit(group, &complete, &observed, NO_TRACES).findings;
            assert_eq!(findings, []);

            // Delete the service flows (priority 110), leaving our matching flows orphaned.
            observed
                .flows
                .retain(|installed| installed.flow.priority != BYPASS_PRIORITY);
            let findings = audit::audit(group, &complete, &observed, NO_TRACES).findings;
            let stray = findings
                .iter()
                .filter(|finding| matches!(finding, AuditFinding::StrayFlow { .. }));
            assert_eq!(stray.count(), services.flows.len());
        }
    }
    // One count per bridge, in the order of `SAMPLE_NODES`.
    assert_eq!(service_address_counts, [0, 2, 0, 6, 6, 6, 6]);
}
