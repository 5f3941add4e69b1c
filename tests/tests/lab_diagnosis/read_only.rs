//! Verifies that read-only commands are free of side effects. Each test compares the databases,
//! forwarding tables, flows, port flags, qdiscs and pinned maps before and after running them, on
//! OVN 23.03 or 25.03.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::{IpAddr, Ipv4Addr},
    path::Path,
    process::Command,
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    corpus,
    exit_code::{EXIT_FAULT, EXIT_OK},
    frames::{arp_reply, hex},
    lab::{
        BRIDGE, BRIDGE_MAC, Daemon, EXTERNAL_INTERFACE, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6,
        GATEWAY_MAC, Lab, NODE_IPV4, Network, OvnVersion,
    },
    tools::run_checked,
};
use serde_json::Value;

use crate::rig::{Rig, STEER, eventually};

const UDNS: u16 = 3;
/// The IDs of the default network and the UDNs.
const ALL_NETWORKS: [u16; 4] = [0, 1, 2, 3];
const ETHERNET_HEADER_LEN: usize = 14;
/// The MAC that the traced frames claim for the gateway.
const FORGED_MAC: Mac = Mac([0x02, 0xee, 0, 0, 0, 1]);
/// The sender of a real ARP reply, which is sent after all traces to mark their end.
const MARKER_MAC: Mac = Mac([0x02, 0xbb, 0, 0, 0, 1]);
const MARKER_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 9, 1);
/// An IGMP report that would add a group member if it reached a bridge with multicast snooping.
const IGMP_REPORT: &str = "01005e010203 02ee00000002 0800 4600002000000000010200000a000001ef010203 \
                    94040000 1600f8faef010203";

fn start_rig(version: OvnVersion) -> Rig {
    // Use a high age threshold so that bindings are neither refreshed nor expired during the test.
    let builder = Lab::builder()
        .version(version)
        .age_threshold(86_400)
        .run_manager(false);
    let rig = Rig::new(builder.udns(UDNS));
    // The external host repeats MLDv2 reports for seconds (RFC 3810, section 6.1). Disable its
    // IPv6, or the bridge would learn from them while a command runs.
    let disable_ipv6 = format!("net/ipv6/conf/{EXTERNAL_INTERFACE}/disable_ipv6");
    rig.lab.external_netns().sysctl(&disable_ipv6, "1").unwrap();
    let snooping = ["set", "bridge", BRIDGE, "mcast_snooping_enable=true"];
    rig.lab.vsctl(snooping).unwrap();
    rig
}

/// Dumps all rows in a database, omitting interface statistics.
fn dump_rows(lab: &Lab, remote: &str, database: &str) -> Vec<String> {
    let mut command = lab.tool("ovsdb-client");
    command.args(["--format=json", "dump", remote, database]);
    let mut rows = Vec::new();
    for table in run_checked(&mut command).lines() {
        let table: Value = serde_json::from_str(table).unwrap();
        let columns = table["headings"].as_array().unwrap();
        for row in table["data"].as_array().unwrap() {
            let values: Vec<_> = columns
                .iter()
                .zip(row.as_array().unwrap())
                .filter(|(column, _)| **column != "statistics")
                .map(|(column, value)| format!("{column}={value}"))
                .collect();
            rows.push(format!("{} {}", table["caption"], values.join(" ")));
        }
    }
    rows
}

/// Returns all state that a command could have changed, one item per line.
fn snapshot_state(rig: &Rig) -> BTreeSet<String> {
    let lab = &rig.lab;
    let mut lines = BTreeSet::new();
    let mut add = |label: &str, found: Vec<String>| {
        lines.extend(found.into_iter().map(|line| format!("{label}: {line}")));
    };
    let to_lines = |text: String| text.lines().map(str::to_owned).collect::<Vec<_>>();

    // Strip the last column, which holds the entry's age.
    let without_age = |text: String| {
        text.lines()
            .map(str::trim_end)
            .filter_map(|line| line.rsplit_once(' '))
            .map(|(entry, _age)| entry.trim().to_owned())
            .collect::<Vec<_>>()
    };
    for (remote, database) in [
        (lab.ovs_remote(), "Open_vSwitch"),
        (lab.northbound_remote(), "OVN_Northbound"),
        (lab.southbound_remote(), "OVN_Southbound"),
    ] {
        add(database, dump_rows(lab, &remote, database));
    }

    let appctl = |arguments: &[&str]| lab.appctl(Daemon::Vswitchd, arguments).unwrap();
    for bridge in [BRIDGE, "br-int"] {
        add(bridge, lab.flows(bridge).unwrap());
        add(bridge, without_age(appctl(&["fdb/show", bridge])));
        let mut ports = lab.tool("ovs-ofctl");
        ports.args(["dump-ports-desc", &lab.management_remote(bridge)]);
        add(bridge, to_lines(run_checked(&mut ports)));
    }

    add("multicast", without_age(appctl(&["mdb/show", BRIDGE])));
    add("tunnels", to_lines(appctl(&["tnl/neigh/show"])));
    let uplink = lab.uplink();
    for arguments in [
        &["tc", "qdisc", "show"][..],
        &["tc", "filter", "show", "dev", &uplink, "ingress"],
        &["tc", "filter", "show", "dev", &uplink, "egress"],
        &["bpftool", "net", "show", "dev", &uplink],
    ] {
        let mut command = lab.node_netns().command(arguments[0]);
        command.args(&arguments[1..]);
        add(arguments[0], to_lines(run_checked(&mut command)));
    }

    add("pins", list_pins(rig.bpffs()));
    let state_file = fs::read_to_string(lab.state_directory().join("state.json"));
    add("state", state_file.into_iter().collect());
    lines
}

/// Lists the pinned objects, with the ID of each map.
fn list_pins(dir: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(list_pins(&path));
            continue;
        }
        let mut command = Command::new("bpftool");
        command.args(["map", "show", "pinned"]).arg(&path);
        let output_bytes = command.output().unwrap().stdout;
        let description = String::from_utf8_lossy(&output_bytes);
        let map_id = description.split(':').next().unwrap_or_default().to_owned();
        found.push(format!("{} {map_id}", path.display()));
    }
    found
}

/// Runs a read-only command, and asserts that it prints a result.
fn run_read_only(rig: &Rig, mut command: Command) {
    let output = command.output().unwrap();
    assert!(
        matches!(output.status.code(), Some(EXIT_OK | EXIT_FAULT)) && !output.stdout.is_empty(),
        "{command:?}: {output:?} on {:?}",
        rig.lab.state().ovn
    );
}

/// Traces each kind of frame from each kind of ingress port, and in each input format.
fn run_all_traces(rig: &Rig) {
    let ipv4_sender = format!("{GATEWAY_IPV4}/{FORGED_MAC}");
    let ipv6_sender = format!("{GATEWAY_IPV6}/{FORGED_MAC}");
    let patch = Network(1).patch_port();
    for in_port in [&rig.lab.uplink(), &patch, BRIDGE] {
        for (message, from) in [
            ("--arp-reply", &ipv4_sender),
            ("--arp-request", &ipv4_sender),
            ("--na", &ipv6_sender),
            ("--ns", &ipv6_sender),
            ("--ra", &ipv6_sender),
        ] {
            let arguments = ["trace", message, "--from", from, "--in-port", in_port];
            run_read_only(rig, rig.command(&arguments));
        }
    }

    let to_all = ["trace", "--na", "--from", &ipv6_sender, "--to", "ff02::1"];
    run_read_only(rig, rig.command(&to_all));
    let in_vlan = [
        "trace",
        "--arp-reply",
        "--from",
        &ipv4_sender,
        "--vlan",
        "5",
    ];
    run_read_only(rig, rig.command(&in_vlan));
    run_read_only(rig, rig.command(&["trace", "--hex", IGMP_REPORT]));
    let lines: String = corpus::load()
        .unwrap()
        .into_iter()
        .map(|entry| entry.case.on_the_wire())
        .filter(|frame| frame.len() >= ETHERNET_HEADER_LEN)
        .map(|frame| hex(&frame) + "\n")
        .collect();
    let file = rig.lab.directory().join("corpus.hex");
    fs::write(&file, lines).unwrap();
    let mut from_stdin = rig.command(&["trace", "--each"]);
    from_stdin.stdin(File::open(&file).unwrap());
    run_read_only(rig, from_stdin);
    let file = file.display().to_string();
    run_read_only(rig, rig.command(&["trace", "--each", "--pcap", &file]));
}

/// Sends an ARP reply from a host and waits until `networks` have a MAC binding for it.
fn learn_host(rig: &Rig, mac: Mac, ip: Ipv4Addr, networks: &[u16]) {
    let frame = arp_reply(mac, ip, BRIDGE_MAC, NODE_IPV4);
    rig.lab.send_from_outside(&[frame], Duration::ZERO).unwrap();
    rig.wait_for_bindings_on_networks(IpAddr::V4(ip), networks);
}

/// Returns the state that changed while `action` ran. `learners` are the networks that learn from a
/// new host's reply.
fn changes_during(rig: &Rig, learners: &[u16], action: impl FnOnce()) -> Vec<String> {
    learn_host(rig, GATEWAY_MAC, GATEWAY_IPV4, &ALL_NETWORKS);
    eventually("flows for all four bindings", || {
        // Table 66 of br-int holds OVN's MAC bindings.
        let is_binding =
            |flow: &&String| flow.contains("table=66") && flow.contains(&GATEWAY_MAC.to_string());
        let flows = rig.lab.flows("br-int").unwrap();
        let bindings = flows.iter().filter(is_binding).count();
        if bindings == ALL_NETWORKS.len() {
            Ok(())
        } else {
            Err(bindings)
        }
    });

    let before = snapshot_state(rig);
    action();
    // OVN processes frames in order. Once it has learned the marker, it has seen any frame that a
    // trace leaked.
    learn_host(rig, MARKER_MAC, MARKER_IP, learners);
    let after = snapshot_state(rig);

    let marker_mac = MARKER_MAC.to_string();
    before
        .symmetric_difference(&after)
        .filter(|line| !line.contains(&marker_mac) && !is_caused_by_router_announcement(line))
        .cloned()
        .collect()
}

/// Returns whether a snapshot line results from the gratuitous ARPs that new routers send for a
/// while. These change the state even if no command runs.
fn is_caused_by_router_announcement(line: &str) -> bool {
    // The routers learn MAC bindings for each other. They all use the bridge's MAC.
    let is_binding =
        line.starts_with("OVN_Southbound: \"MAC_Binding") || line.starts_with("br-int");
    let is_router_binding = is_binding && line.contains(&BRIDGE_MAC.to_string());

    // The bridge treats an announcement as an ARP request, and learns a flow in table 52 that
    // matches the low 10 bits of the router's SNAT address.
    let is_learned_flow = line.starts_with("br-ex: cookie=0x6e656967") && line.contains("table=52");
    let matches_router_address = |network_id: u16| {
        let last_octet = Network(network_id).snat_ipv4().octets()[3];
        line.contains(&format!("arp_spa=0.0.0.{last_octet}/0.0.3.255"))
    };
    let is_router_flow = is_learned_flow && ALL_NETWORKS.into_iter().any(matches_router_address);

    is_router_flow || is_router_binding
}

fn assert_read_only_without_agent(version: OvnVersion) {
    let rig = start_rig(version);
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    let changes = changes_during(&rig, &ALL_NETWORKS, || {
        run_all_read_only_commands(&rig);
        run_all_traces(&rig);
    });
    assert_eq!(changes, Vec::<String>::new());
}

fn assert_read_only_with_agent(version: OvnVersion) {
    let rig = start_rig(version);
    let _agent = rig.steering_agent();
    // With the shared lookup, UDN routers use the default router's rows and learn none themselves.
    rig.wait_until_status("the shared lookup to be active", |status| {
        status["shared_lookup"]["br-ex"]["state"] == "active"
    });
    let default_network_only = [0];
    let changes = changes_during(&rig, &default_network_only, || {
        run_all_read_only_commands(&rig);
        run_read_only(&rig, rig.status_command());
        let mut stats = rig.lab.neighsteer(&["stats", "--bpffs"]).unwrap();
        stats.arg(rig.bpffs());
        run_read_only(&rig, stats);
        run_all_traces(&rig);
    });
    assert_eq!(changes, Vec::<String>::new());
}

fn run_all_read_only_commands(rig: &Rig) {
    let dry_run = ["agent", "--dry-run"];
    for arguments in [
        &["audit"][..],
        &["topology"],
        &["bindings"],
        &["bundle", "-"],
        &["why", "tenant-1", "172.18.0.1", "--passive"],
        &["flows"],
        &["flows", "--diff"],
        &[&["doctor"], &STEER[..]].concat(),
        &dry_run,
        &[&dry_run, &STEER[..]].concat(),
    ] {
        run_read_only(rig, rig.command(arguments));
    }
}

#[test]
fn commands_write_nothing_without_an_agent_on_ovn_23_03() {
    assert_read_only_without_agent(OvnVersion::V23_03);
}

#[test]
fn commands_write_nothing_without_an_agent_on_ovn_25_03() {
    assert_read_only_without_agent(OvnVersion::V25_03);
}

#[test]
fn commands_write_nothing_with_an_agent_on_ovn_23_03() {
    assert_read_only_with_agent(OvnVersion::V23_03);
}

#[test]
fn commands_write_nothing_with_an_agent_on_ovn_25_03() {
    assert_read_only_with_agent(OvnVersion::V25_03);
}
