//! Tests the text and JSON output of `neighsteer topology` on synthetic and recorded nodes.

use neighsteer_ovn::fixtures::{Network, Node, Recorded};

use super::*;
use crate::cli::output::tests::printed;

fn topology() -> Topology {
    let mut green = Network::user_defined("green", 4);
    green.ofport = -1;
    let mut node = Node::new(&[
        Network::default_network(),
        Network::user_defined("blue", 3),
        green,
    ]);
    node.add_secondary_localnet("office", "breth0", Some(7));
    node.add_bridge("br-up", "ens7", &[]);
    node.add_bridge_mapping("net-br-up", "br-up");
    node.add_network(&Network::user_defined("coral", 6).on_uplink("br-up"));
    node.topology()
}

#[test]
fn groups_and_what_was_left_out_are_shown_as_tables() {
    insta::assert_snapshot!(printed(|output| print(&topology(), output)));
}

#[test]
fn remote_routers_are_grouped_by_chassis() {
    let skipped = |object: &str, reason| Skipped {
        object: object.into(),
        reason,
    };
    let remote_router =
        |name: &str, chassis: &str| skipped(name, SkipReason::OtherChassis(chassis.into()));
    let lines = skipped_rows(&[
        remote_router("GR_node3", "node3"),
        remote_router("GR_node2", "node2"),
        skipped("GR_blue", SkipReason::Other("why".to_owned())),
        remote_router("GR_blue_node2", "node2"),
    ]);
    let lines = lines.iter().map(|[object, why]| format!("{object}: {why}"));
    assert_eq!(
        lines.collect::<Vec<_>>()[1..],
        [
            "2 routers: pinned to chassis node2",
            "1 router: pinned to chassis node3"
        ]
    );
}

#[test]
fn json_has_the_same_and_every_reason() {
    insta::assert_snapshot!(serde_json::to_string_pretty(&topology()).unwrap());
}

#[test]
fn recorded_nodes_are_shown_as_they_were_reviewed() {
    for (name, node) in Recorded::ALL {
        let text = printed(|output| print(&node.topology(), output));
        insta::assert_snapshot!(format!("recorded_{name}"), text);
    }
}
