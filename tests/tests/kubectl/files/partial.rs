//! Tests `check --from` with incomplete or damaged input. Missing data must never produce a clean
//! result, and irrelevant files must not affect the verdict.
//!
//! In the sample, worker-1 is healthy, worker-2 has routers with a stale gateway MAC, and worker-3
//! is over Open vSwitch's resubmit limit. An expected table row such as `worker-1 br-ex 5 nothing`
//! starts with the node, the bridge, the number of networks and the recommended action.
//!
//! Most tests assemble their input in the directory `node`. `copy_databases` names the northbound
//! and southbound files `a_nbdb` and `a_sbdb`.

use neighsteer_tests::exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK};

use super::{RESUBMIT_WARNING, WORKER_1, WORKER_3, Workdir, ovsdb_record, replace_in_records};

const WORKER_1_CHASSIS_PREFIX: &str = "08bebfc0";
const WORKER_3_CHASSIS_PREFIX: &str = "08bebfc2";
const LOG_TIMESTAMP: &str = "2026";
const HEALTHY_ROW: &str = "worker-1 br-ex 5 nothing";
const UNKNOWN_ROW: &str = "worker-1 br-ex 5 unknown";

#[test]
fn router_count_mismatch_is_an_error() {
    let workdir = Workdir::new();
    // Disguise worker-1 as worker-3, then swap in worker-3's real southbound database.
    workdir.copy_edited_databases(
        WORKER_1,
        "node",
        &[
            ("worker-1", "worker-3"),
            (WORKER_1_CHASSIS_PREFIX, WORKER_3_CHASSIS_PREFIX),
        ],
    );
    workdir.write("node/a_sbdb", workdir.read_database(WORKER_3, "sb"));
    workdir.check_from("node").expect(
        EXIT_FAULT,
        &[
            "worker-3 br-ex 101 steer",
            "northbound one has 5 and the southbound one has 101",
        ],
    );
}

#[test]
fn damaged_or_missing_database_fails_selected_node() {
    let workdir = Workdir::new();
    workdir.write(&format!("{WORKER_1}_nbdb"), "");
    workdir.check_from(". --node worker-1").expect(
        EXIT_FAULT,
        &[UNKNOWN_ROW, "<unread> - - unknown", "nbdb: it is empty"],
    );
    workdir
        .check_from(&format!("{WORKER_1}_sbdb"))
        .expect(EXIT_FAULT, &[UNKNOWN_ROW, "1 cannot be assessed"]);
}

#[test]
fn duplicate_node_name_is_reported() {
    let workdir = Workdir::new();
    // Two copies of the same node are harmless.
    workdir.copy_databases(WORKER_1, "node/one");
    workdir.copy_databases(WORKER_1, "node/two");
    workdir.check_from("node").expect(EXIT_OK, &[HEALTHY_ROW]);
    // A different node with the same name is a conflict.
    workdir.copy_edited_databases(WORKER_3, "node/two", &[("worker-3", "worker-1")]);
    workdir.check_from("node").expect(
        EXIT_FAULT,
        &["two nodes have this name, in node/one/a_nbdb and node/two/a_nbdb"],
    );
}

#[test]
fn harmless_damage_is_ignored_but_missing_node_is_reported() {
    let workdir = Workdir::new();
    let northbound = workdir.read_database(WORKER_1, "nb");
    workdir.copy_databases(WORKER_1, "node/network_logs");
    // Harmless: a truncated last record, partial or unrelated files, and a Windows node.
    workdir.write(
        "node/network_logs/a_nbdb",
        format!("{northbound}OVSDB JSON 900 0\n{{\"Logerror: unexpected EOF\n"),
    );
    workdir.write("node/network_logs/a_nbdb.tmp", &northbound[..25_000]);
    workdir.write("node/network_logs/conf.db", &northbound[..100]);
    workdir.write("node/insights/report.tar.gz", "");
    workdir.write("node/etc/usb.db", "text");
    let nodes = "node/cluster-scoped-resources/core/nodes";
    workdir.write(&format!("{nodes}/worker-1.yaml"), "kind: Node");
    workdir.write(
        &format!("{nodes}/win.yaml"),
        "    kubernetes.io/os: windows\n",
    );
    workdir.check_from("node").expect(EXIT_OK, &[HEALTHY_ROW]);
    // Any other Node without databases must be reported.
    workdir.write(&format!("{nodes}/worker-9.yaml"), "kind: Node");
    workdir
        .check_from("node")
        .expect(EXIT_FAULT, &[HEALTHY_ROW, "worker-9 - - unknown"]);
}

#[test]
fn obfuscated_and_headless_files_are_recognised() {
    let workdir = Workdir::new();
    let northbound = workdir.read_database(WORKER_1, "nb");
    workdir.write(
        "node/a_nbdb",
        northbound.replace("172.18.0.3", "x-ipv4-0000000001-x"),
    );
    workdir
        .check_from("node")
        .expect(EXIT_ERROR, &["it is obfuscated", "on the original"]);
    // Other tools write addresses that look real, of any length.
    for address in ["100.0.0.1", "100.10.0.3", "100.100.100.3"] {
        workdir.write("node/a_nbdb", northbound.replace("172.18.0.3", address));
        workdir.check_from("node").expect(
            EXIT_ERROR,
            &["if a tool has rewritten it", "on the original"],
        );
    }
    // A "headless" file has lost its beginning.
    workdir.write("node/a_nbdb", &northbound[25_000..]);
    workdir
        .check_from("node")
        .expect(EXIT_ERROR, &["only the end of a database"]);
}

#[test]
fn utf16_database_and_log_are_used_for_verdict() {
    let workdir = Workdir::new();
    let utf16 = |text: String| -> Vec<u8> {
        format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect()
    };
    workdir.copy_databases(WORKER_1, "node");
    workdir.write(
        "node/a_nbdb",
        utf16(replace_in_records(
            &workdir.read_database(WORKER_1, "nb"),
            "layer3",
            "läyer3",
        )),
    );
    workdir.check_from("node").expect(EXIT_OK, &[HEALTHY_ROW]);
    workdir.write(
        "node/log",
        utf16(format!(
            "{LOG_TIMESTAMP}{RESUBMIT_WARNING} arp,in_port=1\r\n"
        )),
    );
    workdir
        .check_from("node")
        .expect(EXIT_FAULT, &[UNKNOWN_ROW, "1 line with \"over 4096"]);
}

#[test]
fn text_in_another_encoding_is_named_and_binary_files_are_not() {
    let workdir = Workdir::new();
    let without_mark =
        |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
    let advice = "it is not plain text in UTF-8: save it as UTF-8";
    workdir.copy_databases(WORKER_1, "node");
    workdir.write("node/core", b"\x7fELF\0\x02");
    workdir.write("node/rotated.log", b"\0\0\0a line\n");
    let output = workdir.check_from("node").expect(EXIT_OK, &[HEALTHY_ROW]);
    assert!(!output.stdout.contains(advice), "{}", output.stdout);

    let appended = [
        "a line\n".repeat(100).into_bytes(),
        without_mark(RESUBMIT_WARNING),
    ]
    .concat();
    let utf_32 = RESUBMIT_WARNING
        .chars()
        .flat_map(|character| u32::from(character).to_be_bytes());
    for content in [appended, utf_32.collect(), without_mark(RESUBMIT_WARNING)] {
        workdir.write("node/messages", content);
        let log = format!("node/messages: {advice}");
        workdir.check_from("node").expect(EXIT_FAULT, &[&log]);
        workdir
            .check_from("node/messages")
            .expect(EXIT_ERROR, &[&log]);
    }
    let southbound = workdir.read_database(WORKER_1, "sb");
    workdir.write("node/a_sbdb", without_mark(&southbound));
    let database = format!("node/a_sbdb: {advice}");
    workdir.check_from("node").expect(EXIT_FAULT, &[&database]);
}

#[test]
fn database_truncated_before_routers_is_reported() {
    let workdir = Workdir::new();
    let southbound = workdir.read_database(WORKER_1, "sb");
    // The schema is the first record, and follows its header line.
    let schema = ovsdb_record(southbound.lines().nth(1).unwrap());
    let truncated_record = "OVSDB JSON 900 0\n{";
    workdir.write("south", schema + &ovsdb_record("{}") + truncated_record);
    workdir
        .check_from("south")
        .expect(EXIT_ERROR, &["south: it is cut off"]);
}

#[test]
fn same_named_node_is_not_mistaken_for_older_copy() {
    let workdir = Workdir::new();
    workdir.copy_databases(WORKER_1, "node");
    let same_named_node = replace_in_records(
        &workdir.read_database(WORKER_3, "sb"),
        "worker-3",
        "worker-1",
    );
    // Backdate the records, so that the file looks like an older copy.
    workdir.write(
        "node/b_sbdb",
        replace_in_records(&same_named_node, r#""_date":17"#, r#""_date":16"#),
    );
    workdir
        .check_from("node")
        .expect(EXIT_FAULT, &[UNKNOWN_ROW, "two nodes have this name"]);
    assert!(
        workdir
            .check_from("node")
            .check(EXIT_FAULT, &["copy is newer"])
            .is_err(),
        "the other node was treated as an older copy"
    );
}

#[test]
fn router_mismatch_is_reported_when_counts_are_equal() {
    let workdir = Workdir::new();
    workdir.copy_databases(WORKER_1, "node");
    workdir.write(
        "node/a_sbdb",
        replace_in_records(&workdir.read_database(WORKER_1, "sb"), "GR_u1", "GR_u9"),
    );
    workdir
        .check_from("node")
        .expect(EXIT_FAULT, &["each has 1 that the other lacks"]);
}

/// Builds a tar file containing worker-1's databases followed by a 9,000-byte log.
fn build_tar(workdir: &Workdir) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (path, content) in [
        ("a_nbdb", workdir.read_database(WORKER_1, "nb")),
        ("a_sbdb", workdir.read_database(WORKER_1, "sb")),
        ("log", "x".repeat(9_000)),
    ] {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        tar.append_data(&mut header, path, content.as_bytes())
            .unwrap();
    }
    tar.into_inner().unwrap()
}

#[test]
fn unreadable_databases_and_archives_are_errors() {
    let workdir = Workdir::new();
    let northbound = workdir.read_database(WORKER_3, "nb");
    let tar = build_tar(&workdir);
    // Each file is empty or truncated, but its name or content suggests that it held a database.
    let files: [(&str, &[u8]); 7] = [
        ("ovnnb_db-worker-3.db", b""),
        ("north", &northbound.as_bytes()[..8_192]),
        ("b.tar (1).gz", b""),
        ("b.zip.part", b""),
        ("b.tbz2", b"BZh9"),
        ("download", &tar[..600]),
        ("m/network_logs/infra-0.tar.gz", b""),
    ];
    for (case, (name, content)) in files.into_iter().enumerate() {
        workdir.copy_databases(WORKER_1, &format!("{case}/m/network_logs"));
        workdir.write(&format!("{case}/{name}"), content);
        workdir
            .check_from(&case.to_string())
            .expect(EXIT_FAULT, &[HEALTHY_ROW, "<unread>", name]);
    }
}

#[test]
fn irrelevant_files_are_ignored_unless_passed_explicitly() {
    let workdir = Workdir::new();
    workdir.copy_databases(WORKER_1, "node/sos/var/lib/ovn-ic/etc");
    workdir.write(
        "node/sos/var/lib/ovn/etc/ovnnb_db.db",
        "OVSDB CLUSTER 2 0\n{}",
    );
    for name in ["screenshots.7z", "sos/tsdb.tar.gz", "sos.tar.xz.sha256"] {
        workdir.write(&format!("node/{name}"), "");
    }
    workdir.check_from("node").expect(EXIT_OK, &[HEALTHY_ROW]);
    workdir
        .check_from("node/sos --from node/screenshots.7z")
        .expect(EXIT_FAULT, &["<unread>"]);
}

#[test]
fn tty_mangled_archive_error_mentions_tty_flag() {
    let workdir = Workdir::new();
    let tar = String::from_utf8(build_tar(&workdir)).unwrap();
    workdir.write("node.tar", tar.replace('\n', "\r\n"));
    workdir
        .check_from("node.tar")
        .expect(EXIT_FAULT, &["or ssh without -t"]);
}

#[test]
fn unfollowed_symlink_is_an_error_outside_sosreports() {
    let workdir = Workdir::new();
    let link = |target, path| std::os::unix::fs::symlink(target, workdir.dir.path().join(path));
    workdir.copy_databases(WORKER_1, "node");
    workdir.copy_edited_databases(WORKER_1, "other", &[("worker-1", "worker-4")]);
    link("../other", "node/b").unwrap();
    workdir
        .check_from("node")
        .expect(EXIT_FAULT, &["node/b: it is a link"]);
    workdir
        .check_from("node --from other")
        .expect(EXIT_OK, &["of 2 nodes"]);
    // A dangling link is an error too.
    link("gone", "node/c_nbdb").unwrap();
    workdir
        .check_from("node --from other")
        .expect(EXIT_FAULT, &["node/c_nbdb: it is a link"]);
    // This makes the directory look like a sosreport.
    workdir.write("node/sos_commands/date", "");
    workdir.check_from("node").expect(EXIT_OK, &[HEALTHY_ROW]);
}

#[test]
fn log_in_other_directory_applies_to_candidate_nodes() {
    let workdir = Workdir::new();
    workdir.copy_databases(WORKER_1, "node");
    workdir.write(
        "node/logs/log",
        format!("{LOG_TIMESTAMP}{RESUBMIT_WARNING} arp,in_port=1\n"),
    );
    workdir
        .check_from("node --node worker-1")
        .expect(EXIT_FAULT, &[UNKNOWN_ROW]);
    // With a second node present, the log can no longer be attributed to worker-1.
    workdir.copy_databases(WORKER_3, "node/3");
    workdir
        .check_from("node --node worker-1")
        .expect(EXIT_FAULT, &["in other logs"]);
}

#[test]
fn node_filter_does_not_hide_truncated_archive() {
    let workdir = Workdir::new();
    let tar = build_tar(&workdir);
    // Truncate the archive inside the log, so that both databases stay intact.
    workdir.write("node.tar", &tar[..tar.len() - 5_000]);
    workdir
        .check_from("node.tar --node worker-1")
        .expect(EXIT_FAULT, &["node.tar: it is damaged or cut off"]);
}

#[test]
fn only_wide_output_lists_all_skipped_files() {
    let workdir = Workdir::new();
    workdir.copy_databases(WORKER_1, "node/network_logs");
    for number in 1..=9 {
        workdir.write(&format!("node/{number}.tgz"), "");
    }
    workdir
        .check_from("node")
        .expect(EXIT_OK, &["not searched: 4 more"]);
    workdir
        .check_from("node -o wide")
        .expect(EXIT_OK, &["not searched: node/9.tgz"]);
}
