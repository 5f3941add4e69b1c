//! What only looks writes nothing: databases, forwarding tables, flows, port flags, qdiscs and pinned
//! maps are the same before and after each command, on both pairs of versions.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::{IpAddr, Ipv4Addr},
    path::Path,
    process::Command,
    time::Duration,
};

use neighsteer::ids::Mac;
use neighsteer_tests::{
    corpus,
    frames::{arp_reply, hex},
    lab::{
        BRIDGE, BRIDGE_MAC, Daemon, EXTERNAL_INTERFACE, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6,
        GATEWAY_MAC, Lab, NODE_IPV4, Network, OvnVersion,
    },
    tools::stdout,
};
use serde_json::Value;

use crate::rig::{Rig, STEER, eventually};

const UDNS: u16 = 3;
/// What traces say that the gateway's address is at.
const FORGED: Mac = Mac([0x02, 0xee, 0, 0, 0, 1]);
/// A host that really speaks, behind all that was traced.
const SPEAKER: (Mac, Ipv4Addr) = (Mac([0x02, 0xbb, 0, 0, 0, 1]), Ipv4Addr::new(172, 18, 9, 1));
/// An IGMP report, which a bridge that snoops on multicast learns a member from.
const JOIN: &str = "01005e010203 02ee00000002 0800 4600002000000000010200000a000001ef010203 \
                    94040000 1600f8faef010203";

fn rig(version: OvnVersion) -> Rig {
    // Long enough for no binding to be refreshed or to expire meanwhile.
    let builder = Lab::builder()
        .version(version)
        .age_threshold(86_400)
        .manager(false);
    let rig = Rig::build(builder, UDNS, &[]);
    // Its kernel repeats MLDv2 reports for seconds (RFC 3810, section 6.1): the bridge would learn from
    // them while a command looks.
    let silent = format!("net/ipv6/conf/{EXTERNAL_INTERFACE}/disable_ipv6");
    rig.lab.external_netns().sysctl(&silent, "1").unwrap();
    let snooping = ["set", "bridge", BRIDGE, "mcast_snooping_enable=true"];
    rig.lab.vsctl(snooping).unwrap();
    rig
}

/// The rows of a database, without the counters of interfaces.
fn rows(lab: &Lab, remote: &str, database: &str) -> Vec<String> {
    let mut command = lab.tool("ovsdb-client");
    command.args(["--format=json", "dump", remote, database]);
    let mut rows = Vec::new();
    for table in stdout(&mut command).lines() {
        let table: Value = serde_json::from_str(table).unwrap();
        let columns = table["headings"].as_array().unwrap();
        for row in table["data"].as_array().unwrap() {
            let values = columns.iter().zip(row.as_array().unwrap());
            let values = values.filter(|(column, _)| **column != "statistics");
            let values: Vec<_> = values
                .map(|(column, value)| format!("{column}={value}"))
                .collect();
            rows.push(format!("{} {}", table["caption"], values.join(" ")));
        }
    }
    rows
}

/// All that could have been written, a line each.
fn state(rig: &Rig) -> BTreeSet<String> {
    let lab = &rig.lab;
    let mut lines = BTreeSet::new();
    let mut add = |what: &str, found: Vec<String>| {
        lines.extend(found.into_iter().map(|line| format!("{what}: {line}")));
    };
    let all = |text: String| text.lines().map(str::to_owned).collect::<Vec<_>>();
    // The last column is an age.
    let timeless = |text: String| {
        let lines = text.lines().map(str::trim_end);
        let columns = lines.filter_map(|line| Some(line.rsplit_once(' ')?.0.trim().to_owned()));
        columns.collect::<Vec<_>>()
    };
    for (remote, database) in [
        (lab.ovs_remote(), "Open_vSwitch"),
        (lab.northbound_remote(), "OVN_Northbound"),
        (lab.southbound_remote(), "OVN_Southbound"),
    ] {
        add(database, rows(lab, &remote, database));
    }
    let appctl = |arguments: &[&str]| lab.appctl(Daemon::Vswitchd, arguments).unwrap();
    for bridge in [BRIDGE, "br-int"] {
        add(bridge, lab.flows(bridge).unwrap());
        add(bridge, timeless(appctl(&["fdb/show", bridge])));
        let mut ports = lab.tool("ovs-ofctl");
        ports.args(["dump-ports-desc", &lab.management_remote(bridge)]);
        add(bridge, all(stdout(&mut ports)));
    }
    add("multicast", timeless(appctl(&["mdb/show", BRIDGE])));
    add("tunnels", all(appctl(&["tnl/neigh/show"])));
    let uplink = lab.uplink();
    for arguments in [
        &["tc", "qdisc", "show"][..],
        &["tc", "filter", "show", "dev", &uplink, "ingress"],
        &["tc", "filter", "show", "dev", &uplink, "egress"],
        &["bpftool", "net", "show", "dev", &uplink],
    ] {
        let mut command = lab.node_netns().command(arguments[0]);
        command.args(&arguments[1..]);
        add(arguments[0], all(stdout(&mut command)));
    }
    add("pins", pins(rig.bpffs()));
    let kept = fs::read_to_string(lab.state_directory().join("state.json"));
    add("state", kept.into_iter().collect());
    lines
}

/// The pinned objects, maps with their numbers.
fn pins(folder: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(pins(&path));
            continue;
        }
        let mut command = Command::new("bpftool");
        command.args(["map", "show", "pinned"]).arg(&path);
        let shown = command.output().unwrap().stdout;
        let number = String::from_utf8_lossy(&shown);
        let number = number.split(':').next().unwrap_or_default().to_owned();
        found.push(format!("{} {number}", path.display()));
    }
    found
}

/// Runs a command that looks; it must have found something to say.
fn look(rig: &Rig, mut command: Command) {
    let output = command.output().unwrap();
    assert!(
        matches!(output.status.code(), Some(0 | 1)) && !output.stdout.is_empty(),
        "{command:?}: {output:?} on {:?}",
        rig.lab.state().ovn
    );
}

/// Each kind and form of frame, by the ports that frames come in by.
fn trace(rig: &Rig) {
    let from_v4 = format!("{GATEWAY_IPV4}/{FORGED}");
    let from_v6 = format!("{GATEWAY_IPV6}/{FORGED}");
    let patch = Network(1).patch_port();
    for in_port in [&rig.lab.uplink(), &patch, BRIDGE] {
        for (message, from) in [
            ("--arp-reply", &from_v4),
            ("--arp-request", &from_v4),
            ("--na", &from_v6),
            ("--ns", &from_v6),
            ("--ra", &from_v6),
        ] {
            let arguments = ["trace", message, "--from", from, "--in-port", in_port];
            look(rig, rig.command(&arguments));
        }
    }
    let to_all = ["trace", "--na", "--from", &from_v6, "--to", "ff02::1"];
    look(rig, rig.command(&to_all));
    let in_vlan = ["trace", "--arp-reply", "--from", &from_v4, "--vlan", "5"];
    look(rig, rig.command(&in_vlan));
    look(rig, rig.command(&["trace", "--hex", JOIN]));
    let frames = corpus::load().unwrap().into_iter();
    let frames = frames.map(|entry| entry.case.on_the_wire());
    let frames = frames.filter(|frame| frame.len() >= 14);
    let lines: String = frames.map(|frame| hex(&frame) + "\n").collect();
    let file = rig.lab.directory().join("corpus.hex");
    fs::write(&file, lines).unwrap();
    let mut by_stdin = rig.command(&["trace", "--each"]);
    by_stdin.stdin(File::open(&file).unwrap());
    look(rig, by_stdin);
    let file = file.display().to_string();
    look(rig, rig.command(&["trace", "--each", "--pcap", &file]));
}

/// Lets a host speak until these networks have its row.
fn speak(rig: &Rig, mac: Mac, ip: Ipv4Addr, networks: &[u16]) {
    let frame = arp_reply(mac, ip, BRIDGE_MAC, NODE_IPV4);
    rig.lab.send_from_outside(&[frame], Duration::ZERO).unwrap();
    rig.wait_for_bindings(IpAddr::V4(ip), networks);
}

/// What is other than before `look`. The `learners` get a row from a new host's reply.
fn written(rig: &Rig, learners: &[u16], look: impl FnOnce()) -> Vec<String> {
    speak(rig, GATEWAY_MAC, GATEWAY_IPV4, &[0, 1, 2, 3]);
    eventually("the four bindings to be flows", || {
        let is_binding =
            |flow: &&String| flow.contains("table=66") && flow.contains(&GATEWAY_MAC.to_string());
        let flows = rig.lab.flows("br-int").unwrap();
        let bindings = flows.iter().filter(is_binding).count();
        if bindings == 4 { Ok(()) } else { Err(bindings) }
    });
    let before = state(rig);
    look();
    // OVN takes frames in order: it has learned what there was to learn.
    let (speaker, ip) = SPEAKER;
    speak(rig, speaker, ip, learners);
    let after = state(rig);
    let speaker = speaker.to_string();
    let routers = BRIDGE_MAC.to_string();
    let is_expected = |line: &str| {
        // Routers announce themselves to each other for a while.
        let is_binding =
            line.starts_with("OVN_Southbound: \"MAC_Binding") || line.starts_with("br-int");
        // The bridge takes such an announcement for a question, and remembers who asked for the node's address and
        // the routers' masquerade addresses.
        let is_announced = |last: u8| line.contains(&format!("arp_spa=0.0.0.{last}/0.0.3.255"));
        let is_memory = line.starts_with("br-ex: cookie=0x6e656967")
            && line.contains("table=52")
            && [3, 11, 13, 15].into_iter().any(is_announced);
        line.contains(&speaker) || is_memory || is_binding && line.contains(&routers)
    };
    let differing = before.symmetric_difference(&after);
    differing
        .filter(|line| !is_expected(line))
        .cloned()
        .collect()
}

fn nothing_is_written_without_an_agent(version: OvnVersion) {
    let rig = rig(version);
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    let written = written(&rig, &[0, 1, 2, 3], || {
        look_at_everything(&rig);
        trace(&rig);
    });
    assert_eq!(written, [""; 0]);
}

fn nothing_is_written_beside_an_agent(version: OvnVersion) {
    let rig = rig(version);
    let _agent = rig.steering_agent();
    rig.wait_for_status("the shared lookup", |status| {
        if status["shared_lookup"]["br-ex"]["state"] == "active" {
            Some(())
        } else {
            None
        }
    });
    let written = written(&rig, &[0], || {
        look_at_everything(&rig);
        look(&rig, rig.status_command());
        let mut stats = rig.lab.neighsteer(&["stats", "--bpffs"]).unwrap();
        stats.arg(rig.bpffs());
        look(&rig, stats);
        trace(&rig);
    });
    assert_eq!(written, [""; 0]);
}

fn look_at_everything(rig: &Rig) {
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
        look(rig, rig.command(arguments));
    }
}

#[test]
fn looking_at_todays_flows_writes_nothing_on_ovn_23_03() {
    nothing_is_written_without_an_agent(OvnVersion::V23_03);
}

#[test]
fn looking_at_todays_flows_writes_nothing_on_ovn_25_03() {
    nothing_is_written_without_an_agent(OvnVersion::V25_03);
}

#[test]
fn looking_beside_an_agent_writes_nothing_on_ovn_23_03() {
    nothing_is_written_beside_an_agent(OvnVersion::V23_03);
}

#[test]
fn looking_beside_an_agent_writes_nothing_on_ovn_25_03() {
    nothing_is_written_beside_an_agent(OvnVersion::V25_03);
}
