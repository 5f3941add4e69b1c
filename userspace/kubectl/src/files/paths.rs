//! What the path of a file says about it.

use std::path::Path;

/// The folder of a sosreport with the output of commands. Its files are named after the commands' arguments.
pub(super) const SOS_COMMANDS: &str = "sos_commands";

/// Whether the name of the file has one of these endings, apart from that of a compression.
fn has_ending(path: &Path, endings: &[&str]) -> bool {
    let name = path
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    let compressions = [".tailed", ".gz", ".xz", ".zst", ".bz2"].iter();
    let name = compressions.fold(&*name, |name, ending| name.trim_end_matches(ending));
    let is_output = path.iter().any(|folder| folder == SOS_COMMANDS);
    !is_output && endings.iter().any(|ending| name.ends_with(ending))
}

pub(super) fn is_named_like_database(path: &Path) -> bool {
    has_ending(
        path,
        &["_nbdb", "_sbdb", "nb_db.db", "sb_db.db", "nb.db", "sb.db"],
    ) && !has_ending(path, &["usb.db", "ic_nb_db.db", "ic_sb_db.db"])
}

pub(super) fn is_named_like_archive(path: &Path) -> bool {
    has_ending(path, &[".tar", ".tgz", ".txz", ".zip", ".7z", ".rar"])
}

/// The bridge of a sosreport's file such as `ovs-ofctl_-O_OpenFlow13_dump-flows_br-ex`.
pub(super) fn dumped_bridge(path: &Path) -> Option<&str> {
    let command = path.file_name()?.to_str()?.strip_prefix("ovs-ofctl_")?;
    let (_, bridge) = command.split_once("dump-flows_")?;
    // The flows of OVN are many, and say nothing of steering.
    (bridge != neighsteer_ovn::constants::DEFAULT_INTEGRATION_BRIDGE).then_some(bridge)
}

/// Whether a file is named like a backup, or like the temporary file of a compaction.
pub(super) fn is_named_like_leftover(path: &Path) -> bool {
    has_word(path, &[".tmp", ".bak", ".backup", ".old", ".orig"])
}

/// Whether an archive inside a must-gather or a sosreport may have a node's databases, by its name.
pub(super) fn may_have_databases(path: &Path) -> bool {
    has_word(
        path,
        &[
            "ovn",
            "database",
            "db",
            "sos",
            "gather",
            "neighsteer",
            "bundle",
            "node",
            "worker",
            "master",
        ],
    )
}

fn has_word(path: &Path, words: &[&str]) -> bool {
    let name = path
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    words.iter().any(|word| name.contains(word))
}

/// The top folder of the must-gather or sosreport that has this database.
pub(super) fn report_of(database: &Path) -> Option<&Path> {
    let mut folders = database.ancestors();
    folders
        .find(|folder| {
            folder.ends_with("network_logs")
                || folder.ends_with("var") && database.starts_with(folder.join("lib"))
        })?
        .parent()
}

/// The node whose object a must-gather has in this file.
pub(super) fn listed_node(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?.strip_suffix(".yaml");
    name.filter(|_| {
        path.parent()
            .is_some_and(|folder| folder.ends_with("cluster-scoped-resources/core/nodes"))
    })
}
