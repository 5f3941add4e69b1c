//! Tests `check --from` with incomplete or damaged input. Missing data must never produce a clean
//! result, and irrelevant files must not affect the verdict.

use super::{Case, RESUBMIT_WARNING, WORKER_1, WORKER_3, record, replace_in_records};

const HEALTHY_ROW: &str = "worker-1 br-ex 5 nothing";
const UNKNOWN_ROW: &str = "worker-1 br-ex 5 unknown";

#[test]
fn router_count_mismatch_is_an_error() {
    let case = Case::new();
    case.copy(
        WORKER_1,
        "n",
        &[("worker-1", "worker-3"), ("08bebfc0", "08bebfc2")],
    );
    case.write("n/a_sbdb", case.read(WORKER_3, "sb"));
    case.check("n").expect(
        1,
        &[
            "worker-3 br-ex 101 steer",
            "northbound one has 5, the southbound one 101",
        ],
    );
}

#[test]
fn damaged_or_missing_database_fails_selected_node() {
    let case = Case::new();
    case.write(&format!("{WORKER_1}_nbdb"), "");
    case.check(". --node worker-1").expect(
        1,
        &[UNKNOWN_ROW, "<unread> - - unknown", "nbdb: it is empty"],
    );
    case.check(&format!("{WORKER_1}_sbdb"))
        .expect(1, &[UNKNOWN_ROW, "1 not judged"]);
}

#[test]
fn duplicate_node_name_is_reported() {
    let case = Case::new();
    case.copy(WORKER_1, "n/one", &[]);
    case.copy(WORKER_1, "n/two", &[]);
    case.check("n").expect(0, &[HEALTHY_ROW]);
    case.copy(WORKER_3, "n/two", &[("worker-3", "worker-1")]);
    case.check("n").expect(
        1,
        &["two nodes have this name, in n/one/a_nbdb and n/two/a_nbdb"],
    );
}

#[test]
fn harmless_damage_is_ignored_but_missing_node_is_reported() {
    let case = Case::new();
    let north = case.read(WORKER_1, "nb");
    case.copy(WORKER_1, "n/network_logs", &[]);
    case.write(
        "n/network_logs/a_nbdb",
        format!("{north}OVSDB JSON 900 0\n{{\"Logerror: unexpected EOF\n"),
    );
    case.write("n/network_logs/a_nbdb.tmp", &north[..25_000]);
    case.write("n/network_logs/conf.db", &north[..100]);
    case.write("n/insights/report.tar.gz", "");
    case.write("n/etc/usb.db", "text");
    let nodes = "n/cluster-scoped-resources/core/nodes";
    case.write(&format!("{nodes}/worker-1.yaml"), "kind: Node");
    case.write(
        &format!("{nodes}/win.yaml"),
        "    kubernetes.io/os: windows\n",
    );
    case.check("n").expect(0, &[HEALTHY_ROW]);
    case.write(&format!("{nodes}/worker-9.yaml"), "kind: Node");
    case.check("n")
        .expect(1, &[HEALTHY_ROW, "worker-9 - - unknown"]);
}

#[test]
fn obfuscated_and_headless_files_are_recognised() {
    let case = Case::new();
    let north = case.read(WORKER_1, "nb");
    case.write(
        "n/a_nbdb",
        north.replace("172.18.0.3", "x-ipv4-0000000001-x"),
    );
    case.check("n")
        .expect(2, &["it is obfuscated", "on the original"]);
    case.write("n/a_nbdb", &north[25_000..]);
    case.check("n").expect(2, &["only the end of a database"]);
}

#[test]
fn utf16_database_and_log_are_used_for_verdict() {
    let case = Case::new();
    let utf16 = |text: String| -> Vec<u8> {
        format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect()
    };
    case.copy(WORKER_1, "n", &[]);
    case.write(
        "n/a_nbdb",
        utf16(replace_in_records(
            &case.read(WORKER_1, "nb"),
            "layer3",
            "läyer3",
        )),
    );
    case.check("n").expect(0, &[HEALTHY_ROW]);
    case.write(
        "n/log",
        utf16(format!("2026{RESUBMIT_WARNING} arp,in_port=1\r\n")),
    );
    case.check("n")
        .expect(1, &[UNKNOWN_ROW, "1 line \"over 4096"]);
}

#[test]
fn database_truncated_before_routers_is_reported() {
    let case = Case::new();
    let schema = record(case.read(WORKER_1, "sb").lines().nth(1).unwrap());
    case.write("south", schema + &record("{}") + "OVSDB JSON 900 0\n{");
    case.check("south").expect(2, &["south: it is cut off"]);
}

#[test]
fn same_named_node_is_not_mistaken_for_older_copy() {
    let case = Case::new();
    case.copy(WORKER_1, "n", &[]);
    let twin = replace_in_records(&case.read(WORKER_3, "sb"), "worker-3", "worker-1");
    case.write(
        "n/b_sbdb",
        replace_in_records(&twin, r#""_date":17"#, r#""_date":16"#),
    );
    case.check("n")
        .expect(1, &[UNKNOWN_ROW, "two nodes have this name"]);
    assert!(case.check("n").check(1, &["copy is newer"]).is_err());
}

#[test]
fn router_mismatch_is_reported_when_counts_are_equal() {
    let case = Case::new();
    case.copy(WORKER_1, "n", &[]);
    case.write(
        "n/a_sbdb",
        replace_in_records(&case.read(WORKER_1, "sb"), "GR_u1", "GR_u9"),
    );
    case.check("n")
        .expect(1, &["each has 1 that the other lacks"]);
}

/// Builds a tar file containing worker-1's databases followed by a 9,000-byte log.
fn build_tar(case: &Case) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (path, content) in [
        ("a_nbdb", case.read(WORKER_1, "nb")),
        ("a_sbdb", case.read(WORKER_1, "sb")),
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
    let case = Case::new();
    let north = case.read(WORKER_3, "nb");
    let tar = build_tar(&case);
    let files: [(&str, &[u8]); 7] = [
        ("ovnnb_db-worker-3.db", b""),
        ("north", &north.as_bytes()[..8_192]),
        ("b.tar (1).gz", b""),
        ("b.zip.part", b""),
        ("b.tbz2", b"BZh9"),
        ("download", &tar[..600]),
        ("m/network_logs/infra-0.tar.gz", b""),
    ];
    for (dir, (name, content)) in files.into_iter().enumerate() {
        case.copy(WORKER_1, &format!("{dir}/m/network_logs"), &[]);
        case.write(&format!("{dir}/{name}"), content);
        case.check(&dir.to_string())
            .expect(1, &[HEALTHY_ROW, "<unread>", name]);
    }
}

#[test]
fn irrelevant_files_are_ignored_unless_passed_explicitly() {
    let case = Case::new();
    case.copy(WORKER_1, "n/sos/var/lib/ovn-ic/etc", &[]);
    case.write("n/sos/var/lib/ovn/etc/ovnnb_db.db", "OVSDB CLUSTER 2 0\n{}");
    for name in ["screenshots.7z", "sos/tsdb.tar.gz", "sos.tar.xz.sha256"] {
        case.write(&format!("n/{name}"), "");
    }
    case.check("n").expect(0, &[HEALTHY_ROW]);
    case.check("n/sos --from n/screenshots.7z")
        .expect(1, &["<unread>"]);
}

#[test]
fn tty_mangled_archive_error_mentions_tty_flag() {
    let case = Case::new();
    let tar = String::from_utf8(build_tar(&case)).unwrap();
    case.write("n.tar", tar.replace('\n', "\r\n"));
    case.check("n.tar").expect(1, &["or ssh without -t"]);
}

#[test]
fn unfollowed_symlink_is_an_error_outside_sosreports() {
    let case = Case::new();
    let link = |target, path| std::os::unix::fs::symlink(target, case.dir.path().join(path));
    case.copy(WORKER_1, "n", &[]);
    case.copy(WORKER_1, "other", &[("worker-1", "worker-4")]);
    link("../other", "n/b").unwrap();
    case.check("n").expect(1, &["n/b: it is a link"]);
    case.check("n --from other").expect(0, &["of 2 nodes"]);
    link("gone", "n/c_nbdb").unwrap();
    case.check("n --from other")
        .expect(1, &["n/c_nbdb: it is a link"]);
    case.write("n/sos_commands/date", "");
    case.check("n").expect(0, &[HEALTHY_ROW]);
}

#[test]
fn log_in_other_directory_applies_to_candidate_nodes() {
    let case = Case::new();
    case.copy(WORKER_1, "n", &[]);
    case.write(
        "n/logs/log",
        format!("2026{RESUBMIT_WARNING} arp,in_port=1\n"),
    );
    case.check("n --node worker-1").expect(1, &[UNKNOWN_ROW]);
    case.copy(WORKER_3, "n/3", &[]);
    case.check("n --node worker-1")
        .expect(1, &["in other logs"]);
}

#[test]
fn node_filter_does_not_hide_truncated_archive() {
    let case = Case::new();
    let tar = build_tar(&case);
    case.write("n.tar", &tar[..tar.len() - 5_000]);
    case.check("n.tar --node worker-1")
        .expect(1, &["n.tar: it is damaged or cut off"]);
}

#[test]
fn only_wide_output_lists_all_skipped_files() {
    let case = Case::new();
    case.copy(WORKER_1, "n/network_logs", &[]);
    for number in 1..=9 {
        case.write(&format!("n/{number}.tgz"), "");
    }
    case.check("n").expect(0, &["not searched: 4 more"]);
    case.check("n -o wide")
        .expect(0, &["not searched: n/9.tgz"]);
}
