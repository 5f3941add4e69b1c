//! Tests how `why` evaluates replies from external hosts, and whether it notices when the bridge
//! drops or misdirects them.

use std::net::Ipv4Addr;

use neighsteer_tests::{
    chart::Pod,
    exit_code::{EXIT_FAULT, EXIT_OK, EXIT_UNKNOWN},
    frames::{arp_announcement, arp_reply},
    lab::{BRIDGE_MAC, Daemon, FlowSet, NODE_IPV4, Network, binary},
};

use super::{
    MAC_A, MAC_B, add_flow, expect_output, expect_unreachable, expect_why, nbctl, run_why,
    run_with_args, start_node, with_replying_host, with_vlan_tag,
};
use crate::rig::now_ms;

const HOST: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 9);
const UNTAGGED: u16 = 0;
const GATEWAY_VLAN: u8 = 100;

#[test]
fn why_requires_valid_reply_from_exactly_one_host() {
    let rig = start_node();
    let reply = |mac| arp_reply(mac, HOST, BRIDGE_MAC, NODE_IPV4);
    for (frames, message) in [
        (
            vec![with_vlan_tag(reply(MAC_A), 7)],
            "on VLAN 7, but the gateway routers accept frames only untagged",
        ),
        (
            vec![arp_announcement(MAC_A, HOST)],
            "only announces the address",
        ),
        (
            vec![arp_reply(MAC_A, HOST, MAC_B, NODE_IPV4)],
            "sends its replies to 52:00:00:00:00:0b",
        ),
    ] {
        with_replying_host(&rig, HOST, UNTAGGED, &frames, || {
            expect_why(&rig, "tenant-1 172.18.0.9", EXIT_FAULT, &[message]);
            expect_unreachable(&rig, Network(1), "172.18.0.9");
        });
        assert!(
            rig.lab.mac_bindings(HOST.into()).unwrap().is_empty(),
            "{message}"
        );
    }

    // Add a second host that either replies as well, like a proxy, or defends the address with an
    // announcement.
    for second in [reply(MAC_B), arp_announcement(MAC_B, HOST)] {
        with_replying_host(&rig, HOST, UNTAGGED, &[reply(MAC_A), second], || {
            expect_output(EXIT_FAULT, &["2 hosts answer for 172.18.0.9"], || {
                // All hosts are asked only while no router has a row.
                rig.lab.clear_mac_bindings().unwrap();
                run_why(&rig, "tenant-1 172.18.0.9")
            });
        });
    }
}

#[test]
fn why_reports_faulty_flows_and_marks_skipped_checks_unknown() {
    let mut rig = start_node();
    let run_why_with_capabilities = |capabilities: &[String]| {
        let granted: String = capabilities
            .iter()
            .map(|capability| format!(",+{capability}"))
            .collect();
        let mut command = rig.lab.node_netns().command("setpriv");
        command.args([
            &format!("--bounding-set=-all{granted}"),
            "--inh-caps=-all",
            "--",
        ]);
        command
            .arg(binary().unwrap())
            .args(["why", "tenant-1", "172.18.0.1"]);
        command.args(rig.lab.agent_flags()).output().unwrap()
    };

    // The chart's capabilities are enough to probe. Without NET_RAW, the probe is skipped.
    let mut capabilities = Pod::steering().capabilities();
    expect_output(EXIT_OK, &["172.18.0.1 answers from"], || {
        run_why_with_capabilities(&capabilities)
    });
    capabilities.retain(|capability| capability != "net_raw");
    expect_output(
        EXIT_UNKNOWN,
        &["unknown  wire", "lacks the capability NET_RAW"],
        || run_why_with_capabilities(&capabilities),
    );
    expect_why(
        &rig,
        "tenant-1 172.18.0.1 --passive",
        EXIT_OK,
        &["unknown  wire", "--passive was specified"],
    );

    // Deliver ARP replies without NORMAL: the bridge learns no MAC, and UDN routers get no reply.
    let ports = rig.lab.openflow_ports().unwrap();
    let default_port = ports[&Network::DEFAULT.patch_port()];
    let udn_port = ports[&Network(1).patch_port()];
    add_flow(
        &rig,
        &format!("priority=200,arp,dl_dst={BRIDGE_MAC},actions=output:{default_port},LOCAL"),
    );
    add_flow(
        &rig,
        &format!("priority=200,ip,in_port={default_port},actions=NORMAL"),
    );
    let peer = rig.lab.add_peer_node(1).unwrap();
    let address = peer.ipv4();
    expect_output(
        EXIT_FAULT,
        &[
            "floods every packet",
            "lacks NORMAL (cookie=0x0, table=0, priority=200,arp,",
        ],
        || {
            rig.lab.flush_fdb().unwrap();
            run_why(&rig, &format!("default {address}"))
        },
    );
    expect_why(
        &rig,
        &format!("tenant-1 {address}"),
        EXIT_FAULT,
        &["omits this router", "start the agent"],
    );
    expect_unreachable(&rig, Network(1), &address.to_string());
    rig.lab.set_flows(FlowSet::Legacy).unwrap();

    // The bridge drops the UDN router's requests.
    add_flow(
        &rig,
        &format!("priority=200,arp,in_port={udn_port},actions=drop"),
    );
    expect_output(EXIT_FAULT, &["ARP requests of GR_"], || {
        rig.lab.clear_mac_bindings().unwrap();
        run_why(&rig, &format!("tenant-1 {address}"))
    });

    // The bridge drops the probe itself.
    add_flow(&rig, "priority=200,arp,in_port=LOCAL,actions=drop");
    expect_why(
        &rig,
        &format!("default {address}"),
        EXIT_UNKNOWN,
        &["do not forward the host's request to the uplink"],
    );
    rig.lab.set_flows(FlowSet::Legacy).unwrap();

    // UDN traffic is sent to the uplink even though the localnet pod is on this node.
    rig.lab.add_secondary_localnet("phys").unwrap();
    // The lab numbers secondary localnets downwards from the highest network ID.
    let first_localnet = Network(u16::MAX);
    let pod = rig.lab.pod_netns(first_localnet);
    run_with_args(pod.command("ip"), "addr add 172.18.0.129/16 dev eth0");
    run_with_args(pod.command("ip"), "link set eth0 up");
    expect_why(
        &rig,
        "tenant-1 172.18.0.129",
        EXIT_FAULT,
        &["but 172.18.0.129 is behind patch-cluster_udn_phys"],
    );
    expect_unreachable(&rig, Network(1), "172.18.0.129");

    // The host answers, but no router can learn its MAC without ovn-controller.
    rig.lab.add_external_host(HOST.into()).unwrap();
    rig.lab.kill_daemon(Daemon::Controller).unwrap();
    expect_why(
        &rig,
        "tenant-1 172.18.0.9",
        EXIT_FAULT,
        &["ovn-controller is not running"],
    );
    expect_unreachable(&rig, Network(1), "172.18.0.9");

    // The router has a row with the wrong MAC.
    rig.lab
        .insert_mac_binding(Network(1), "172.18.0.9", &MAC_B.to_string(), now_ms())
        .unwrap();
    expect_why(
        &rig,
        "tenant-1 172.18.0.9",
        EXIT_FAULT,
        &[&format!("does not answer at {MAC_B}"), "no agent runs"],
    );

    // The cable is unplugged.
    run_with_args(rig.lab.external_netns().command("ip"), "link set ext0 down");
    expect_why(&rig, "tenant-1 172.18.0.1", EXIT_FAULT, &["has no carrier"]);
}

#[test]
fn probe_on_gateway_vlan_is_tagged_like_host_requests() {
    let rig = start_node();
    for network in rig.lab.networks() {
        nbctl(
            &rig,
            &format!(
                "set logical_switch_port {} tag_request={GATEWAY_VLAN}",
                network.localnet_port()
            ),
        );
    }

    let reply = with_vlan_tag(arp_reply(MAC_A, HOST, BRIDGE_MAC, NODE_IPV4), GATEWAY_VLAN);
    with_replying_host(&rig, HOST, GATEWAY_VLAN.into(), &[reply], || {
        // Try the bridge's internal port both as a trunk and as an access port.
        for tag in ["tag=[]", "tag=100"] {
            rig.lab.vsctl(["set", "port", "br-ex", tag]).unwrap();
            expect_why(
                &rig,
                "tenant-1 172.18.0.9",
                EXIT_OK,
                &["172.18.0.9 answers from 52:00:00:00:00:0a"],
            );
        }
    });
    let untagged = arp_reply(MAC_A, HOST, BRIDGE_MAC, NODE_IPV4);
    with_replying_host(&rig, HOST, GATEWAY_VLAN.into(), &[untagged], || {
        expect_why(
            &rig,
            "tenant-1 172.18.0.9",
            EXIT_FAULT,
            &["untagged, but the gateway routers accept frames only on VLAN 100"],
        );
    });
}

#[test]
fn reply_dropped_in_br_int_does_not_suggest_steering() {
    let rig = start_node();
    let peer = rig.lab.add_peer_node(1).unwrap();
    let address = peer.ipv4();
    let flow = "priority=60000,arp,arp_op=2,actions=drop";
    rig.lab.ofctl_on("br-int", &["add-flow"], &[flow]).unwrap();
    let expected = ["do not reach", "lost behind the patch port"];
    expect_why(&rig, &format!("tenant-1 {address}"), EXIT_FAULT, &expected);
}
