//! Tests `check --from`, which analyses nodes offline using database files from a must-gather, a
//! sosreport or `kubectl cp`.
//!
//! In the sample, worker-1 is healthy, worker-2 has routers with a stale gateway MAC, and worker-3
//! is over Open vSwitch's resubmit limit.
//!
//! The table's columns start with the node, the bridge, the number of networks, the recommended
//! step, how many addresses can move at once, the resubmits (`~` marks an estimate), and how many
//! more networks fit.

mod bundles;
mod partial;
mod verdicts;

use std::{
    fs,
    io::Write as _,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use flate2::read::GzDecoder;
use lzma_rust2::{XzOptions, XzWriter};
use neighsteer_tests::exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK};
use neighsteer_tests::lab::{cpu_time, memory_bytes, wait_until};
use serde_json::json;
use sha1::{Digest as _, Sha1};
use tempfile::TempDir;

use crate::plugin::{PluginOutput, binary};

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/sample");
// The path prefix of each node's database files, which are named after its ovnkube pod.
const WORKER_1: &str = "ovnk_database_store/ovnkube-node-7xk2p";
const WORKER_2: &str = "ovnk_database_store/ovnkube-node-b9q4d";
const WORKER_3: &str = "ovnk_database_store/ovnkube-node-m5t8w";
const DISAGREEMENT: &str =
    "routers disagree on the next hop 172.18.0.1: 02:42:ac:12:00:01 on 21 networks (";
const RESUBMIT_WARNING: &str = "|00007|ofproto_dpif_xlate(handler1)|WARN|over 4096 resubmit actions on bridge br-int while processing";

/// A temporary directory containing the unpacked sample databases.
struct Workdir {
    dir: TempDir,
}

impl Workdir {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let tarball = fs::File::open(format!("{SAMPLE}/network_logs/ovnk_database_store.tar.gz"));
        let mut archive = tar::Archive::new(GzDecoder::new(tarball.unwrap()));
        archive.unpack(&dir).unwrap();
        Self { dir }
    }

    /// Reads a sample database. `pod` is a `WORKER_*` prefix, and `database` is "nb" or "sb".
    fn read_database(&self, pod: &str, database: &str) -> String {
        fs::read_to_string(self.dir.path().join(format!("{pod}_{database}db"))).unwrap()
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let path = self.dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    /// Copies a node's two databases into `dir` as `a_nbdb` and `a_sbdb`.
    fn copy_databases(&self, pod: &str, dir: &str) {
        self.copy_edited_databases(pod, dir, &[]);
    }

    /// Copies a node's two databases into `dir`, applying the `(old, new)` replacements in
    /// `changes`.
    fn copy_edited_databases(&self, pod: &str, dir: &str, changes: &[(&str, &str)]) {
        for database in ["nb", "sb"] {
            let mut file = self.read_database(pod, database);
            for (old, new) in changes {
                file = replace_in_records(&file, old, new);
            }
            self.write(&format!("{dir}/a_{database}db"), file);
        }
    }

    fn command(&self, program: impl AsRef<Path>, arguments: &str) -> Command {
        let mut command = Command::new(program.as_ref());
        command
            .env_clear()
            .current_dir(&self.dir)
            .args(arguments.split(' '));
        command
    }

    fn check_from(&self, from: &str) -> PluginOutput {
        let mut command = self.command(binary(), &format!("check --from {from}"));
        command.output().unwrap().into()
    }
}

/// Replaces `old` with `new` in every record of a database file, and recomputes the headers.
fn replace_in_records(file: &str, old: &str, new: &str) -> String {
    // Header lines alternate with JSON lines.
    file.lines()
        .skip(1)
        .step_by(2)
        .map(|json| ovsdb_record(&json.replace(old, new)))
        .collect()
}

/// Formats an OVSDB file record, with its length and SHA-1 header.
fn ovsdb_record(json: &str) -> String {
    let body = format!("{json}\n");
    let hash: Vec<_> = Sha1::digest(&body)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    format!("OVSDB JSON {} {}\n{body}", body.len(), hash.concat())
}

#[test]
fn sample_shows_healthy_stale_and_over_limit_nodes() {
    let workdir = Workdir::new();
    let expected = [
        "worker-1 br-ex 5 nothing 5 ~",
        "worker-2 br-ex 46 steer 0 ~",
        "worker-3 br-ex 101 steer 0 >4096",
        "is an estimate",
        "02:aa:00:00:00:02 on 25 networks (",
        DISAGREEMENT,
        "worker-2, worker-3: steer: ",
    ];
    workdir.check_from(SAMPLE).expect(EXIT_FAULT, &expected);
    workdir.check_from(". -o wide").expect(
        EXIT_FAULT,
        &[
            "worker-1, worker-2, worker-3: whether br-ex is steered already",
            "only 25 of 46",
        ],
    );
    let report = workdir.check_from(&format!("{SAMPLE} -o json")).json();

    for (name, needs_steering, error_count) in [
        ("worker-1", "no", 0),
        ("worker-2", "yes", 1),
        ("worker-3", "yes", 0),
    ] {
        let node = &report["nodes"][name];
        assert_eq!(node["bridges"][0]["need"]["answer"], needs_steering);
        assert_eq!(node["bridges"][0]["need"]["meter_rate"], 25);
        assert_eq!(node["errors"].as_array().unwrap().len(), error_count);
    }

    for (name, upper_estimate) in [("worker-1", 605), ("worker-3", 4096)] {
        let need = &report["nodes"][name]["bridges"][0]["need"];
        assert_eq!(need["node_request_resubmits"], upper_estimate);
    }

    let stale_mac = &report["nodes"]["worker-2"]["disagreements"][0]["macs"][1];
    assert_eq!(stale_mac["networks"].as_array().unwrap().len(), 21);
    workdir
        .check_from(". --node worker-1")
        .expect(EXIT_OK, &["0 of 1 node needs steering"]);
    workdir
        .check_from(". --node worker-9")
        .expect(EXIT_ERROR, &["no readable database for worker-9"]);
}

#[test]
fn meter_rate_is_read_from_database() {
    let workdir = Workdir::new();
    let with_higher_rate = replace_in_records(
        &workdir.read_database(WORKER_2, "nb"),
        r#""rate":25"#,
        r#""rate":200"#,
    );
    workdir.write(&format!("{WORKER_2}_nbdb"), with_higher_rate);
    let report = workdir.check_from(". -o json").json();
    let need = &report["nodes"]["worker-2"]["bridges"][0]["need"];
    assert_eq!(need["meter_rate"], json!(200));
    assert_eq!(need["routers_within_meter"], json!(46));
}

#[test]
fn databases_are_detected_by_content_and_usable_separately() {
    let workdir = Workdir::new();
    workdir.write(
        "north",
        workdir.read_database(WORKER_2, "nb").replace('\n', "\r\n"),
    );
    workdir.write("south", workdir.read_database(WORKER_2, "sb"));
    workdir
        .check_from("south --from north")
        .expect(EXIT_FAULT, &["worker-2 br-ex 46", DISAGREEMENT]);
    // Without the southbound database, the physical network's name stands in for the bridge's.
    workdir.check_from("north").expect(
        EXIT_FAULT,
        &["worker-2 physnet 46", "no southbound database was read"],
    );
    workdir.check_from("south").expect(
        EXIT_FAULT,
        &[
            "worker-2 br-ex 46",
            "on 21 networks",
            "no northbound database",
        ],
    );
}

#[test]
fn unreadable_file_is_reported_without_blocking_other_nodes() {
    let workdir = Workdir::new();
    let south = workdir.read_database(WORKER_2, "sb");
    workdir.write(&format!("{WORKER_2}_sbdb"), &south[..south.len() - 5]);
    workdir.write(&format!("{WORKER_1}_nbdb"), "");
    workdir.write(&format!("{WORKER_1}_sbdb"), "OVSDB CLUSTER 2 0\n{}");
    let damaged = workdir
        .read_database(WORKER_3, "sb")
        .replace("172.18.0.1", "172.18.0.2");
    workdir.write(&format!("{WORKER_3}_sbdb"), damaged);
    let expected = [
        "steering, and 0 will need it soon; 3 paths cannot be read",
        "of 2 nodes need",
        "worker-3: MAC bindings are not checked",
        DISAGREEMENT,
        "worker-3 physnet 101",
        "b9q4d_sbdb is cut off: its last record is dropped",
        "7xk2p_nbdb: it is empty",
        "7xk2p_sbdb: it is a clustered database",
        "m5t8w_sbdb: record 2 is damaged",
    ];
    workdir.check_from(".").expect(EXIT_FAULT, &expected);
    workdir
        .check_from(&format!("{WORKER_1}_sbdb"))
        .expect(EXIT_ERROR, &["clustered", "no node can be assessed"]);
    // Empty inputs that are passed explicitly are reported too.
    fs::create_dir(workdir.dir.path().join("folder")).unwrap();
    workdir.write("file", "");
    workdir
        .check_from(&format!("{WORKER_2}_nbdb --from folder --from file"))
        .expect(
            EXIT_FAULT,
            &["folder: it has no files", "file: it is empty"],
        );
}

#[test]
fn trailing_zeros_are_treated_as_truncation() {
    let workdir = Workdir::new();
    workdir.write(
        "south",
        workdir.read_database(WORKER_2, "sb") + &"\0".repeat(100),
    );
    workdir
        .check_from("south")
        .expect(EXIT_FAULT, &["on 21 networks", "south is cut off"]);
}

#[test]
fn newer_database_copy_wins() {
    let workdir = Workdir::new();
    // Backdate every record by lowering the leading digits of its timestamp.
    let older = replace_in_records(
        &workdir.read_database(WORKER_2, "sb"),
        r#""_date":17"#,
        r#""_date":16"#,
    );
    workdir.write(
        "a.backup",
        replace_in_records(&older, "02:aa:00:00:00:02", "02:42:ac:12:00:01"),
    );
    workdir.check_from(".").expect(
        EXIT_FAULT,
        &["of 3 nodes", DISAGREEMENT, "a.backup is ignored"],
    );
}

#[test]
fn sosreport_logs_and_flows_are_used() {
    let workdir = Workdir::new();
    let log = format!(
        "2026-01-01T09:00:00.000Z{RESUBMIT_WARNING} arp,in_port=1\n2026-01-01T09:00:01.000Z{RESUBMIT_WARNING} udp,in_port=1\n"
    );
    let flows = "NXST_FLOW reply (xid=0x4):\n cookie=0x0, duration=9.1s, table=0, n_packets=0, n_bytes=0, idle_age=9, \
                 priority=52,arp,in_port=1 actions=output:2,NORMAL\n";
    let mut tar = tar::Builder::new(Vec::new());
    for (path, content) in [
        ("sos_commands/openvswitch/ovs-ofctl_dump-flows_br-ex", flows),
        ("sos_reports/manifest.json", r#"{"version": "4.8"}"#),
        (
            "var/lib/ovn-ic/etc/ovnnb_db.db",
            &workdir.read_database(WORKER_3, "nb"),
        ),
        (
            "var/lib/ovn-ic/etc/ovnsb_db.db",
            &workdir.read_database(WORKER_3, "sb"),
        ),
        ("var/log/openvswitch/ovs-vswitchd.log", &log),
    ] {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        tar.append_data(&mut header, format!("sosreport/{path}"), content.as_bytes())
            .unwrap();
    }

    let mut xz = XzWriter::new(Vec::new(), XzOptions::with_preset(0)).unwrap();
    xz.write_all(&tar.into_inner().unwrap()).unwrap();
    let xz = xz.finish().unwrap();
    workdir.write(
        "sos.tar.xz",
        [&xz[..], b"\nRemoving debug pod ...\n"].concat(),
    );
    let expected = [
        "worker-3 br-ex 101 steered - - -",
        "worker-3: 1 line with \"over 4096 resubmit actions\" for ARP or NDP in sos.tar.xz/sosreport/var/log/",
        "the lines may be older than the verdict",
        "for other frames",
    ];
    workdir
        .check_from("sos.tar.xz")
        .expect(EXIT_FAULT, &expected);

    // The agent's `audit` rejects a sosreport and refers the user to the plugin.
    let agent_binary = neighsteer_tests::lab::binary().unwrap();
    let audit = workdir
        .command(agent_binary, "audit --from sos.tar.xz")
        .output()
        .unwrap();
    PluginOutput::from(audit).expect(EXIT_ERROR, &["`kubectl neighsteer check --from` analyses"]);
    // A truncated archive is reported, and the sample nodes are still checked.
    workdir.write("sos.tar.xz", &xz[..xz.len() / 2]);
    workdir.check_from(".").expect(
        EXIT_FAULT,
        &[
            "of 3 nodes",
            "not read:",
            "sos.tar.xz: it is damaged or cut off",
        ],
    );
}

#[test]
fn journal_lines_are_attributed_by_hostname() {
    let workdir = Workdir::new();
    let line = |host| {
        format!(
            "Jan 01 09:00:00 {host} ovs-vswitchd[9]: ovs{RESUBMIT_WARNING} icmp6,icmp_type=136,icmp_code=0\n"
        )
    };
    workdir.write(
        "masters/ovs-vswitchd_service.log",
        ["worker-3.lan", "worker-3.lan", "master-0"]
            .map(line)
            .concat(),
    );
    let expected = [
        "worker-3: 2 lines with \"over 4096",
        "in other logs:\n master-0: 1 line",
        "up to Jan 01 09:00:00",
    ];
    workdir.check_from(".").expect(EXIT_FAULT, &expected);
}

#[test]
fn bundle_is_accepted_as_input() {
    let workdir = Workdir::new();
    let bundle = include_bytes!("../../bundles/format-1.tar.gz");
    workdir.write("bundle.tar.gz", bundle);
    workdir
        .check_from("bundle.tar.gz")
        .expect(EXIT_OK, &["worker-7 br-ex 3 steered - - -"]);
    workdir.write("bundle.tar.gz", &bundle[..bundle.len() / 4]);
    workdir
        .check_from(".")
        .expect(EXIT_FAULT, &["of 3 nodes", "bundle.tar.gz: it is damaged"]);
}

#[test]
fn check_runs_in_linear_time_and_constant_memory() {
    let workdir = Workdir::new();
    let measure = |nodes: usize| {
        for database in ["nb", "sb"] {
            let file = workdir.read_database(WORKER_2, database);
            for node in 0..nodes {
                let file = replace_in_records(&file, "worker-2", &format!("node-{node}"));
                workdir.write(&format!("{nodes}/{node}_{database}db"), file);
            }
        }
        let mut command = workdir.command(binary(), &format!("check --from {nodes}"));
        let child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut peak_bytes = 0;
        // Memory statistics disappear when the process exits, but its CPU time is readable until it
        // is reaped.
        wait_until(Duration::from_secs(300), "the plugin to exit", || {
            let Ok(allocated) = memory_bytes(child.id(), "RssAnon") else {
                // The plugin has exited.
                return Ok(());
            };
            peak_bytes = peak_bytes.max(allocated);
            Err("still running")
        })
        .unwrap();
        let cpu = cpu_time(child.id()).unwrap();
        let summary = format!("{nodes} of {nodes} nodes need steering");
        PluginOutput::from(child.wait_with_output().unwrap())
            .check(EXIT_FAULT, &[&summary])
            .unwrap();
        println!("| {nodes} nodes | {cpu:?} | {} KiB |", peak_bytes / 1024);
        (cpu, peak_bytes)
    };

    let (small_run_cpu, small_run_bytes) = measure(4);
    let (large_run_cpu, large_run_bytes) = measure(40);
    // Ten times the nodes may take up to 25 times the CPU, to allow for noise.
    assert!(large_run_cpu < (small_run_cpu + Duration::from_millis(20)) * 25);
    assert!(large_run_bytes < small_run_bytes + 8 * 1024 * 1024);
}

#[test]
fn progress_shows_on_any_terminal_and_nowhere_else() {
    let workdir = Workdir::new();
    workdir.copy_databases(WORKER_1, "node");
    for (terminal, expected) in [("xterm", " read ("), ("dumb", "1 node so far")] {
        // `script` runs its command on a pseudo-terminal.
        let output = workdir
            .command("script", "--quiet /dev/null --command")
            .arg(r#""$PLUGIN" check --from node"#)
            .env("PLUGIN", binary())
            .env("TERM", terminal)
            .output();
        PluginOutput::from(output.unwrap()).expect(EXIT_OK, &[expected]);
    }
    assert_eq!(workdir.check_from("node").stderr, "");
}
