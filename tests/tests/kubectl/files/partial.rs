//! Partial input gives no all-clear, and files that are not needed change nothing.

use super::{Case, OVER, WORKER_1, WORKER_3, record, replaced};

const CLEAR: &str = "worker-1 br-ex 5 nothing";
const UNKNOWN: &str = "worker-1 br-ex 5 unknown";

#[test]
fn a_northbound_file_with_fewer_routers_than_the_southbound_one_is_an_error() {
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
fn a_damaged_or_missing_database_of_a_chosen_node_is_an_error() {
    let case = Case::new();
    case.write(&format!("{WORKER_1}_nbdb"), "");
    case.check(". --node worker-1")
        .expect(1, &[UNKNOWN, "<unread> - - unknown", "nbdb: it is empty"]);
    case.check(&format!("{WORKER_1}_sbdb"))
        .expect(1, &[UNKNOWN, "1 not judged"]);
}

#[test]
fn a_node_does_not_hide_another_of_its_name() {
    let case = Case::new();
    case.copy(WORKER_1, "n/one", &[]);
    case.copy(WORKER_1, "n/two", &[]);
    case.check("n").expect(0, &[CLEAR]);
    case.copy(WORKER_3, "n/two", &[("worker-3", "worker-1")]);
    case.check("n").expect(
        1,
        &["two nodes have this name, in n/one/a_nbdb and n/two/a_nbdb"],
    );
}

#[test]
fn unrelated_files_and_a_lost_last_record_change_nothing_but_a_listed_node_without_files_does() {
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
    case.check("n").expect(0, &[CLEAR]);
    case.write(&format!("{nodes}/worker-9.yaml"), "kind: Node");
    case.check("n").expect(1, &[CLEAR, "worker-9 - - unknown"]);
}

#[test]
fn an_obfuscated_file_and_the_end_of_a_file_are_named_as_such() {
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
fn a_database_and_a_log_in_utf_16_are_read_and_the_verdict_does_not_contradict_the_log() {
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
        utf16(replaced(&case.read(WORKER_1, "nb"), "layer3", "läyer3")),
    );
    case.check("n").expect(0, &[CLEAR]);
    case.write("n/log", utf16(format!("2026{OVER} arp,in_port=1\r\n")));
    case.check("n").expect(1, &[UNKNOWN, "1 line \"over 4096"]);
}

#[test]
fn a_database_that_ends_before_its_routers_is_called_cut_off() {
    let case = Case::new();
    let schema = record(case.read(WORKER_1, "sb").lines().nth(1).unwrap());
    case.write("south", schema + &record("{}") + "OVSDB JSON 900 0\n{");
    case.check("south").expect(2, &["south: it is cut off"]);
}

#[test]
fn a_namesake_with_only_a_southbound_file_is_not_an_older_copy() {
    let case = Case::new();
    case.copy(WORKER_1, "n", &[]);
    let twin = replaced(&case.read(WORKER_3, "sb"), "worker-3", "worker-1");
    case.write(
        "n/b_sbdb",
        replaced(&twin, r#""_date":17"#, r#""_date":16"#),
    );
    case.check("n")
        .expect(1, &[UNKNOWN, "two nodes have this name"]);
    assert!(case.check("n").check(1, &["copy is newer"]).is_err());
}

#[test]
fn databases_with_equally_many_routers_say_how_many_differ() {
    let case = Case::new();
    case.copy(WORKER_1, "n", &[]);
    case.write(
        "n/a_sbdb",
        replaced(&case.read(WORKER_1, "sb"), "GR_u1", "GR_u9"),
    );
    case.check("n")
        .expect(1, &["each has 1 that the other lacks"]);
}

/// Builds a tar file with the databases of worker-1, and then 9,000 bytes of a log.
fn packed(case: &Case) -> Vec<u8> {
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
fn an_unreadable_file_of_a_second_node_is_an_error_under_any_usual_name() {
    let case = Case::new();
    let north = case.read(WORKER_3, "nb");
    let tar = packed(&case);
    let files: [(&str, &[u8]); 7] = [
        ("ovnnb_db-worker-3.db", b""),
        ("north", &north.as_bytes()[..8_192]),
        ("b.tar (1).gz", b""),
        ("b.zip.part", b""),
        ("b.tbz2", b"BZh9"),
        ("download", &tar[..600]),
        ("m/network_logs/infra-0.tar.gz", b""),
    ];
    for (folder, (name, content)) in files.into_iter().enumerate() {
        case.copy(WORKER_1, &format!("{folder}/m/network_logs"), &[]);
        case.write(&format!("{folder}/{name}"), content);
        case.check(&folder.to_string())
            .expect(1, &[CLEAR, "<unread>", name]);
    }
}

#[test]
fn attachments_and_databases_out_of_use_change_nothing_unless_they_are_named() {
    let case = Case::new();
    case.copy(WORKER_1, "n/sos/var/lib/ovn-ic/etc", &[]);
    case.write("n/sos/var/lib/ovn/etc/ovnnb_db.db", "OVSDB CLUSTER 2 0\n{}");
    for name in ["screenshots.7z", "sos/tsdb.tar.gz", "sos.tar.xz.sha256"] {
        case.write(&format!("n/{name}"), "");
    }
    case.check("n").expect(0, &[CLEAR]);
    case.check("n/sos --from n/screenshots.7z")
        .expect(1, &["<unread>"]);
}

#[test]
fn the_advice_for_an_archive_that_a_terminal_has_changed_names_the_flag() {
    let case = Case::new();
    let tar = String::from_utf8(packed(&case)).unwrap();
    case.write("n.tar", tar.replace('\n', "\r\n"));
    case.check("n.tar").expect(1, &["or ssh no -t"]);
}

#[test]
fn a_link_that_may_hide_a_node_is_an_error_except_in_a_sosreport() {
    let case = Case::new();
    let link = |target, path| std::os::unix::fs::symlink(target, case.0.path().join(path));
    case.copy(WORKER_1, "n", &[]);
    case.copy(WORKER_1, "other", &[("worker-1", "worker-4")]);
    link("../other", "n/b").unwrap();
    case.check("n").expect(1, &["n/b: it is a link"]);
    case.check("n --from other").expect(0, &["of 2 nodes"]);
    link("gone", "n/c_nbdb").unwrap();
    case.check("n --from other")
        .expect(1, &["n/c_nbdb: it is a link"]);
    case.write("n/sos_commands/date", "");
    case.check("n").expect(0, &[CLEAR]);
}

#[test]
fn a_log_in_another_folder_counts_for_the_nodes_that_it_may_be_from() {
    let case = Case::new();
    case.copy(WORKER_1, "n", &[]);
    case.write("n/logs/log", format!("2026{OVER} arp,in_port=1\n"));
    case.check("n --node worker-1").expect(1, &[UNKNOWN]);
    case.copy(WORKER_3, "n/3", &[]);
    case.check("n --node worker-1")
        .expect(1, &["in other logs"]);
}

#[test]
fn choosing_a_node_does_not_hide_that_its_archive_is_cut_off() {
    let case = Case::new();
    let tar = packed(&case);
    case.write("n.tar", &tar[..tar.len() - 5_000]);
    case.check("n.tar --node worker-1")
        .expect(1, &["n.tar: it is damaged or cut off"]);
}

#[test]
fn only_the_wide_output_lists_all_files_that_are_not_searched() {
    let case = Case::new();
    case.copy(WORKER_1, "n/network_logs", &[]);
    for number in 1..=9 {
        case.write(&format!("n/{number}.tgz"), "");
    }
    case.check("n").expect(0, &["not searched: 4 more"]);
    case.check("n -o wide")
        .expect(0, &["not searched: n/9.tgz"]);
}
