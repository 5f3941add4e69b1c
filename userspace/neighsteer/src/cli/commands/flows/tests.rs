//! Tests the text, JSON and diff output of `neighsteer flows` on a single-network node.

use neighsteer_openflow::parse::parse_dump;
use neighsteer_ovn::fixtures::{Network, Node};

use super::*;
use crate::cli::output::Format;

/// The flow dump of an empty bridge.
const NO_FLOWS: &str = "";
const OVNKUBE_COOKIE: &str = "0xdeff105";

/// The result of running the command.
struct Outcome {
    /// Whether the command reported a difference from the installed flows.
    differs: bool,
    text: String,
}

async fn list_flows(format: Format, installed: &str) -> Outcome {
    let compare = false;
    run_flows(compare, format, installed).await
}

async fn diff_flows(format: Format, installed: &str) -> Outcome {
    let compare = true;
    run_flows(compare, format, installed).await
}

/// Returns the lines that `flows` prints, without the heading.
async fn desired_flows() -> Vec<String> {
    let text = list_flows(Format::Text, NO_FLOWS).await.text;
    text.lines().skip(1).map(str::to_owned).collect()
}

/// Runs `flows` on a bridge whose flow dump is `installed`. `compare` stands for `--diff`.
async fn run_flows(compare: bool, format: Format, installed: &str) -> Outcome {
    let topology = Node::new(&[Network::default_network()]).topology();
    let groups = select_groups(&topology, None).unwrap();
    let installed = parse_dump(installed).unwrap();
    let dump_flows = async |_: &str| Ok(installed.clone());
    let mut bytes = Vec::new();
    let mut output = Output::new(format, &mut bytes);
    let should_steer = true;
    let bridges = plan_bridges(&groups, should_steer, Install::Overlay, compare, dump_flows).await;
    let finding = show(&bridges.unwrap(), &mut output);
    let differs = finding.unwrap() == Finding::Found;
    let text = String::from_utf8(bytes).unwrap();
    Outcome { differs, text }
}

/// The text output is valid input for `ovs-ofctl add-flows`.
#[tokio::test]
async fn text_output_uses_ovs_ofctl_syntax() {
    let Outcome { differs, text } = list_flows(Format::Text, NO_FLOWS).await;
    assert!(!differs);
    insta::assert_snapshot!(text);
}

#[tokio::test]
async fn flows_are_shown_as_json() {
    let Outcome { text, .. } = diff_flows(Format::Json, NO_FLOWS).await;
    insta::assert_snapshot!(text);
}

/// The diff marks missing flows with `+`, unwanted ones with `-` and another program's with `!`.
#[tokio::test]
async fn diff_lists_missing_unwanted_and_foreign_flows() {
    let mut installed = desired_flows().await;
    // Remove one flow, change another's action, give a third to ovnkube, and add an unwanted one.
    installed.remove(0);
    installed[0] = installed[0].replace("output:2", "output:3");
    installed[1] = installed[1].replace(&COOKIE.to_string(), OVNKUBE_COOKIE);
    installed.push(format!(
        "cookie={COOKIE}, priority=52, table=0, in_port=9, arp, actions=drop"
    ));
    // The bridge's default flow is not ours, so the diff must ignore it.
    installed.push("cookie=0x0, priority=0, table=0, actions=NORMAL".to_owned());
    let Outcome { differs, text } = diff_flows(Format::Text, &installed.join("\n")).await;
    assert!(differs);
    insta::assert_snapshot!(text);
}

#[tokio::test]
async fn matching_flows_produce_empty_diff() {
    let installed = desired_flows().await;
    let Outcome { differs, text } = diff_flows(Format::Text, &installed.join("\n")).await;
    assert!(!differs);
    assert!(
        text.lines().count() == 1 && text.contains("no difference"),
        "{text}"
    );
}

#[test]
fn missing_group_error_includes_reason() {
    let mut network = Network::default_network();
    // OVS reports -1 for a port that has no OpenFlow number.
    network.ofport = -1;
    let topology = Node::new(&[network]).topology();
    let error = select_groups(&topology, Some("breth0")).unwrap_err();
    assert_eq!(
        error.to_string(),
        "no gateway routers of this node share bridge breth0; left out: GR_node-1: port \
         patch-breth0_node-1-to-br-int has no OpenFlow number (yet); see `neighsteer topology`"
    );
}
