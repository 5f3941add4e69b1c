//! Tests the text, JSON and diff output of `neighsteer flows` on a single-network node.

use super::*;
use crate::{
    cli::output::Format,
    fixtures::{Network, Node},
    openflow::parse_dump,
};

async fn list_flows(format: Format, installed: &str) -> (bool, String) {
    run_flows(false, format, installed).await
}

async fn diff_flows(format: Format, installed: &str) -> (bool, String) {
    run_flows(true, format, installed).await
}

/// Returns whether the command found a difference, and its output.
async fn run_flows(compare: bool, format: Format, installed: &str) -> (bool, String) {
    let topology = Node::new(&[Network::default_network()]).topology();
    let groups = select_groups(&topology, None).unwrap();
    let installed = parse_dump(installed).unwrap();
    let dump_flows = async |_: &str| Ok(installed.clone());
    let mut bytes = Vec::new();
    let mut output = Output::new(format, &mut bytes);
    let bridges = plan_bridges(&groups, Install::Overlay, compare, dump_flows).await;
    let finding = show(&bridges.unwrap(), &mut output);
    let differs = finding.unwrap() == Finding::Found;
    (differs, String::from_utf8(bytes).unwrap())
}

/// The text output is valid input for `ovs-ofctl add-flows`.
#[tokio::test]
async fn flows_are_shown_as_a_file_that_ovs_ofctl_takes() {
    let (differs, text) = list_flows(Format::Text, "").await;
    assert!(!differs);
    insta::assert_snapshot!(text);
}

#[tokio::test]
async fn flows_are_shown_as_json() {
    let (_, text) = diff_flows(Format::Json, "").await;
    insta::assert_snapshot!(text);
}

/// The diff marks missing flows with `+`, unwanted ones with `-` and another program's with `!`.
#[tokio::test]
async fn a_difference_names_what_is_missing_what_is_to_go_and_what_another_has() {
    let (_, desired) = list_flows(Format::Text, "").await;
    let mut installed: Vec<String> = desired.lines().skip(1).map(str::to_owned).collect();
    // One flow is missing, one is modified, one is foreign and one is stray.
    installed.remove(0);
    installed[0] = installed[0].replace("output:2", "output:3");
    installed[1] = installed[1].replace("cookie=0x6e65696768737472", "cookie=0xdeff105");
    installed.push(format!(
        "cookie={COOKIE}, priority=52, table=0, in_port=9, arp, actions=drop"
    ));
    installed.push("cookie=0x0, priority=0, table=0, actions=NORMAL".to_owned());
    let (differs, text) = diff_flows(Format::Text, &installed.join("\n")).await;
    assert!(differs);
    insta::assert_snapshot!(text);
}

#[tokio::test]
async fn matching_flows_produce_empty_diff() {
    let (_, desired) = list_flows(Format::Text, "").await;
    let installed: Vec<&str> = desired.lines().skip(1).collect();
    let (differs, text) = diff_flows(Format::Text, &installed.join("\n")).await;
    assert!(!differs);
    assert!(
        text.lines().count() == 1 && text.contains("no difference"),
        "{text}"
    );
}

#[test]
fn missing_group_error_includes_reason() {
    let mut network = Network::default_network();
    network.ofport = -1;
    let topology = Node::new(&[network]).topology();
    let error = select_groups(&topology, Some("breth0")).unwrap_err();
    assert_eq!(
        error.to_string(),
        "no gateway routers of this node share bridge breth0; left out: GR_node-1: port \
         patch-breth0_node-1-to-br-int has no OpenFlow number (yet); see `neighsteer topology`"
    );
}
