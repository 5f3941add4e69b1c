//! Classifies files by their paths.

use std::path::Path;

/// The folder of a sosreport with the output of commands. Its files are named after the commands' arguments.
pub(super) const SOS_COMMANDS: &str = "sos_commands";

/// The folder of a must-gather with the databases.
const NETWORK_LOGS: &str = "network_logs";

/// The name of a file in lower case, without a browser's number for a second download, such as ` (1)`.
fn name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let plain = name.rsplit_once('(').and_then(|(start, rest)| {
        let end = rest
            .trim_start_matches(char::is_numeric)
            .strip_prefix(')')?;
        Some([start.trim_end(), end].concat())
    });
    plain.as_deref().unwrap_or(&name).to_lowercase()
}

/// Whether the name of the file has one of these endings, apart from that of a compression or an unfinished download.
fn has_ending(path: &Path, endings: &[&str]) -> bool {
    let name = name(path);
    let added = [
        ".part",
        ".crdownload",
        ".tailed",
        ".gz",
        ".xz",
        ".zst",
        ".bz2",
    ];
    let name = added
        .iter()
        .fold(&*name, |name, ending| name.trim_end_matches(ending));
    let is_output = path.iter().any(|folder| folder == SOS_COMMANDS);
    !is_output && endings.iter().any(|ending| name.ends_with(ending))
}

pub(super) fn is_named_like_database(path: &Path) -> bool {
    let words = ["nb", "sb", "nbdb", "sbdb", "ovnnb", "ovnsb"];
    let endings = ["_nbdb", "_sbdb", "nb_db.db", "sb_db.db", "nb.db", "sb.db"];
    let is_renamed_copy =
        has_ending(path, &[".db"]) && has_whole_word(path, &words) && !is_named_like_leftover(path);
    (has_ending(path, &endings) || is_renamed_copy) && !is_named_like_other_database(path)
}

/// Whether a file is named like a database that has no gateway routers.
pub(super) fn is_named_like_other_database(path: &Path) -> bool {
    name_contains(path, &["usb.db", "ic_nb_db", "ic_sb_db"])
        || has_whole_word(path, &["conf", "vtep"])
}

pub(super) fn is_named_like_archive(path: &Path) -> bool {
    has_ending(
        path,
        &[
            ".tar", ".tgz", ".txz", ".tbz", ".tbz2", ".tzst", ".zip", ".7z", ".rar",
        ],
    )
}

/// The bridge of a sosreport's file such as `ovs-ofctl_-O_OpenFlow13_dump-flows_br-ex`.
pub(super) fn dumped_bridge(path: &Path) -> Option<&str> {
    let command = path.file_name()?.to_str()?.strip_prefix("ovs-ofctl_")?;
    let (_, bridge) = command.split_once("dump-flows_")?;
    // The flows of OVN are many, and say nothing of steering.
    if bridge != neighsteer_ovn::constants::DEFAULT_INTEGRATION_BRIDGE {
        Some(bridge)
    } else {
        None
    }
}

/// Whether a file is named like a backup, or like the temporary file of a compaction.
pub(super) fn is_named_like_leftover(path: &Path) -> bool {
    name_contains(path, &[".tmp", ".bak", ".backup", ".old", ".orig"])
}

/// Whether an archive or a link may have a node's databases, by its path.
pub(super) fn may_have_databases(path: &Path) -> bool {
    name_contains(
        path,
        &[
            "ovn",
            "database",
            "sos",
            "gather",
            "neighsteer",
            "bundle",
            "node",
            "worker",
            "master",
        ],
    ) || has_whole_word(path, &["db", "dbs", "nbdb", "sbdb"])
        || path.iter().any(|folder| folder == NETWORK_LOGS)
}

/// Whether the name of an archive says that it has something else than a node's files.
pub(super) fn is_named_like_attachment(path: &Path) -> bool {
    name_contains(
        path,
        &[
            "screenshot",
            "photo",
            "picture",
            "video",
            "pcap",
            "tcpdump",
            "prometheus",
            "grafana",
        ],
    )
}

/// Whether `path` is a leftover central database on a node that now has the interconnect database `current`.
pub(super) fn is_replaced_by(path: &Path, current: &Path) -> bool {
    current.ancestors().any(|folder| {
        folder.ends_with("var/lib/ovn-ic") && path.starts_with(folder.with_file_name("ovn"))
    })
}

fn has_whole_word(path: &Path, words: &[&str]) -> bool {
    name(path)
        .split(|letter: char| !letter.is_alphabetic())
        .any(|word| words.contains(&word))
}

fn name_contains(path: &Path, words: &[&str]) -> bool {
    let name = name(path);
    words.iter().any(|word| name.contains(word))
}

/// The top folder of the must-gather or sosreport that has this database.
pub(super) fn report_of(database: &Path) -> Option<&Path> {
    let mut folders = database.ancestors();
    folders
        .find(|folder| {
            folder.ends_with(NETWORK_LOGS)
                || folder.ends_with("var") && database.starts_with(folder.join("lib"))
        })?
        .parent()
}

/// The node whose object a must-gather has in this file.
pub(super) fn listed_node(path: &Path) -> Option<&str> {
    if !path
        .parent()?
        .ends_with("cluster-scoped-resources/core/nodes")
    {
        return None;
    }
    path.file_name()?.to_str()?.strip_suffix(".yaml")
}
