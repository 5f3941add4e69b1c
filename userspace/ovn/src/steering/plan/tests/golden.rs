//! Snapshot tests that render the plan for each combination of gate, install mode, IP family and
//! VLAN. Review snapshot changes as carefully as code.

use std::fmt::Write as _;

use super::*;

/// Each IP family, paired with the addresses to assign to the source's external port.
const FAMILIES: [(&str, &[&str]); 3] = [
    ("IPv4", &["172.18.0.3/16"]),
    ("IPv6", &["fd00::3/64"]),
    ("dual stack", &["172.18.0.3/16", "fd00::3/64"]),
];
/// The snapshot name suffix and gateway VLAN of each case.
const VLANS: [(&str, i64); 2] = [("", 0), ("_vlan", 1024)];
const LOCALNET_PORTS: [i64; 3] = [7, 8, 9];

/// Builds a group with two routers on a dedicated bridge. The one that sorts first by name is the
/// source.
fn uplink_group(addresses: &[&str], vlan: i64) -> BridgeGroup {
    let mut node = Node::new(&[]);
    node.add_bridge("br-up", "ens7", &[]);
    node.add_bridge_mapping("net-br-up", "br-up");
    for (name, ofport) in [("delta", 5), ("coral", 6)] {
        let mut network = Network::user_defined(name, ofport).on_uplink("br-up");
        network.vlan = vlan;
        network.addresses = addresses.iter().copied().map(str::to_owned).collect();
        node.add_network(&network);
    }
    node.topology().group("br-up").unwrap().clone()
}

fn default_group(addresses: &[&str], vlan: i64, secondary: &[i64]) -> BridgeGroup {
    let change = |network: &mut Network| {
        network.addresses = addresses.iter().copied().map(str::to_owned).collect();
        network.vlan = vlan;
    };
    customised_group(change, secondary)
}

/// Appends a titled listing of the plan to `text`.
pub(super) fn render(text: &mut String, title: &str, plan: &BridgePlan) {
    let BridgePlan {
        bridge,
        flows,
        no_flood,
        flood,
        static_fdb,
        services: _,
        shares_no_flood: _,
    } = plan;
    let numbers =
        |ports: &BTreeSet<OfPort>| -> Vec<u16> { ports.iter().map(|port| port.get()).collect() };
    writeln!(text, "# {title}").unwrap();
    for flow in flows {
        writeln!(text, "{flow}").unwrap();
    }
    let no_flood = numbers(no_flood);
    let flood = numbers(flood);
    writeln!(text, "no-flood {no_flood:?}, flood {flood:?}").unwrap();
    if let Some(StaticFdb {
        port, vlan, mac, ..
    }) = static_fdb
    {
        writeln!(text, "fdb/add {bridge} {port} {vlan} {mac}").unwrap();
    }
    text.push('\n');
}

/// Renders plans for every IP family, returning the text for the default bridge and the uplink
/// bridge. The default bridge also varies the number of secondary localnet ports.
fn render_cases(gates: Gates, install: Install, vlan: i64) -> (String, String) {
    let plan = |group: &BridgeGroup| plan(group, gates, install);
    let mut default = String::new();
    let mut uplink = String::new();
    for (family, addresses) in FAMILIES {
        for count in 0..=LOCALNET_PORTS.len() {
            let group = default_group(addresses, vlan, &LOCALNET_PORTS[..count]);
            let title = format!("{family}, {count} secondary");
            render(&mut default, &title, &plan(&group));
        }
        let group = uplink_group(addresses, vlan);
        render(&mut uplink, family, &plan(&group));
    }
    (default, uplink)
}

#[test]
fn planned_flows_match_snapshots() {
    let cases = [
        ("overlay_on", steering_on(), Install::Overlay),
        ("complete_on", steering_on(), Install::Complete),
        ("complete_off", Gates::default(), Install::Complete),
    ];
    for (name, gates, install) in cases {
        for (suffix, vlan) in VLANS {
            let (default, uplink) = render_cases(gates, install, vlan);
            insta::assert_snapshot!(format!("default_{name}{suffix}"), default);
            insta::assert_snapshot!(format!("uplink_{name}{suffix}"), uplink);
        }
    }
}

#[test]
fn overlay_is_empty_when_gate_is_off() {
    for (_, vlan) in VLANS {
        for (_, addresses) in FAMILIES {
            let default = default_group(addresses, vlan, &LOCALNET_PORTS);
            for group in [default, uplink_group(addresses, vlan)] {
                let plan = plan(&group, Gates::default(), Install::Overlay);
                let empty_plan = BridgePlan {
                    shares_no_flood: plan.shares_no_flood,
                    ..BridgePlan::empty(&group.bridge)
                };
                assert_eq!(plan, empty_plan);
                assert!(plan.is_empty() && plan.flood.is_empty());
            }
        }
    }
}

#[test]
fn gate_off_plan_without_followers_matches_snapshot() {
    let topology = Node::new(&[Network::default_network()]).topology();
    let group = topology.group("breth0").unwrap();
    let mut text = String::new();
    let plan = plan(group, Gates::default(), Install::Complete);
    render(&mut text, "no followers", &plan);
    insta::assert_snapshot!("default_complete_off_alone", text);
}
