//! Checks that `bundle` rejects truncated or malicious archives and never writes outside its output
//! directory.

use std::{fs, io::Write as _, os::unix::fs::PermissionsExt as _, path::Path};

use flate2::{Compression, write::GzEncoder};
use neighsteer_tests::apiserver::Exec;
use neighsteer_tests::exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK};
use serde_json::{Value, json};
use tar::{EntryType, Header};

use crate::{cluster, error_reply, plugin::Plugin};

/// Builds a single-entry archive whose header declares `size` bytes.
fn archive(path: &str, kind: EntryType, size: u64, content: &[u8]) -> Vec<u8> {
    let mut header = Header::new_gnu();
    // Write the name directly, because `set_path` rejects some of these paths.
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_cksum();
    let mut tar = [header.as_bytes(), content].concat();
    // Pad to a full 512-byte block, then add the two empty blocks that end an archive.
    tar.resize(tar.len().next_multiple_of(512) + 1_024, 0);
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(&tar).unwrap();
    gzip.finish().unwrap()
}

fn archive_with_file(path: &str) -> Vec<u8> {
    archive(path, EntryType::Regular, 2, b"{}")
}

fn file_names(dir: &Path) -> Vec<String> {
    let mut file_names: Vec<_> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    file_names.sort();
    file_names
}

#[test]
fn only_complete_and_safe_archives_are_saved() {
    let mut cluster = cluster(14, |number, args| {
        let valid_archive = archive_with_file("node/status.json");
        let bytes = match number {
            1 => return error_reply("unrecognized subcommand 'bundle'"),
            2 => archive_with_file("node/../../evil"),
            3 => archive_with_file("/etc/evil"),
            4 => archive("node/link", EntryType::Symlink, 0, b""),
            5 => archive("././@LongLink", EntryType::GNULongName, 8, b"../evil\0"),
            6 => archive("node/large", EntryType::Regular, 1 << 40, b""),
            // The gzip trailer is truncated.
            7 => valid_archive[..valid_archive.len() - 4].to_vec(),
            8 => [valid_archive, archive_with_file(r"..\hidden")].concat(),
            9 => return Exec::Disconnects(valid_archive),
            10 => return Exec::Endless,
            11 => return error_reply("no database answers"),
            12 => b"not an archive".to_vec(),
            // One entry over the limit.
            13 => valid_archive.repeat(4_097),
            _ => valid_archive,
        };
        assert_eq!(args, ["bundle", "-"]);
        Exec::Exits(bytes, String::new(), EXIT_OK)
    });
    cluster.add_agent("../evil", |pod| pod["metadata"]["name"] = json!("agent-0"));
    let plugin = Plugin::new(cluster);
    plugin.run("bundle case --request-timeout 5m").expect(
        EXIT_FAULT,
        &[
            "saved 1 node in case",
            "node-001: the agent is too old",
            "node-002: the archive was rejected: its path node/../../evil escapes its folder",
            "node-003: the archive was rejected: its path /etc/evil escapes",
            "node-004: the archive was rejected: its entry node/link is neither a file nor a folder",
            "node-005: the archive was rejected: its path ../evil",
            "node-006: the archive was rejected: it is larger than 128 MiB when unpacked",
            "node-007: the archive was rejected",
            r"node-008: the archive was rejected: its path ..\hidden escapes",
            "node-009: the connection ended before the command did",
            "node-010: the answer is larger than 64 MiB",
            "node-011: no database answers",
            "node-012: the archive was rejected",
            "node-013: the archive was rejected: it has more than 4096 entries",
            "../evil: the node's name is not valid as a file name",
        ],
    );
    let output_dir = plugin.folder.path().join("case");
    assert_eq!(file_names(plugin.folder.path()), ["case"]);
    assert_eq!(file_names(&output_dir), ["index.json", "node-000.tar.gz"]);
    assert_eq!(
        output_dir.metadata().unwrap().permissions().mode() & 0o777,
        0o700
    );

    let read = |name: &str| fs::read(output_dir.join(name)).unwrap();
    let json = |name| serde_json::from_slice::<Value>(&read(name)).unwrap();
    assert_eq!(
        read("node-000.tar.gz"),
        archive_with_file("node/status.json")
    );
    assert_eq!(
        json("index.json")["unanswered"]["node-011"],
        "no database answers"
    );

    plugin
        .run("bundle case")
        .expect(EXIT_ERROR, &["the folder case is not empty"]);
}
