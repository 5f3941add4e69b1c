//! Heuristics that guess what an input file contains from its path, based on common file names and
//! the must-gather and sosreport layouts.

use std::path::Path;

/// The sosreport directory for command output. Files in it are named after the command's arguments.
pub(super) const SOS_COMMANDS: &str = "sos_commands";

/// The must-gather directory that contains the databases.
const NETWORK_LOGS: &str = "network_logs";

/// Returns the lowercased file name, stripping the ` (1)` style counter that browsers add to repeat
/// downloads.
fn normalised_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let without_counter = name.rsplit_once('(').and_then(|(start, rest)| {
        let end = rest
            .trim_start_matches(char::is_numeric)
            .strip_prefix(')')?;
        Some([start.trim_end(), end].concat())
    });
    without_counter.as_deref().unwrap_or(&name).to_lowercase()
}

/// Returns `true` if the file name ends with one of `suffixes`, ignoring compression and partial
/// download extensions, and the `.tailed` that sosreport adds to a file that it has truncated.
fn has_suffix(path: &Path, suffixes: &[&str]) -> bool {
    let name = normalised_name(path);
    let ignored_extensions = [
        ".part",
        ".crdownload",
        ".tailed",
        ".gz",
        ".xz",
        ".zst",
        ".bz2",
    ];
    let name = ignored_extensions
        .iter()
        .fold(&*name, |name, suffix| name.trim_end_matches(suffix));
    // Command output is named after the command's arguments, so its suffix means nothing.
    let is_command_output = path.iter().any(|dir| dir == SOS_COMMANDS);
    !is_command_output && suffixes.iter().any(|suffix| name.ends_with(suffix))
}

pub(super) fn is_named_like_database(path: &Path) -> bool {
    let words = ["nb", "sb", "nbdb", "sbdb", "ovnnb", "ovnsb"];
    let suffixes = ["_nbdb", "_sbdb", "nb_db.db", "sb_db.db", "nb.db", "sb.db"];
    let is_renamed_copy = has_suffix(path, &[".db"])
        && has_whole_word(path, &words)
        && !is_named_like_backup_or_temp(path);
    (has_suffix(path, &suffixes) || is_renamed_copy) && !is_named_like_other_database(path)
}

/// Returns `true` if the name suggests a database that doesn't contain gateway routers.
pub(super) fn is_named_like_other_database(path: &Path) -> bool {
    // `usb.db` merely ends in `sb.db`. The `ic_` files are OVN's global interconnect databases, and
    // `conf` and `vtep` belong to Open vSwitch.
    name_contains(path, &["usb.db", "ic_nb_db", "ic_sb_db"])
        || has_whole_word(path, &["conf", "vtep"])
}

pub(super) fn is_named_like_archive(path: &Path) -> bool {
    has_suffix(
        path,
        &[
            ".tar", ".tgz", ".txz", ".tbz", ".tbz2", ".tzst", ".zip", ".7z", ".rar",
        ],
    )
}

/// Extracts the bridge from a sosreport file name such as
/// `ovs-ofctl_-O_OpenFlow13_dump-flows_br-ex`.
pub(super) fn dumped_bridge(path: &Path) -> Option<&str> {
    let command = path.file_name()?.to_str()?.strip_prefix("ovs-ofctl_")?;
    let (_, bridge) = command.split_once("dump-flows_")?;
    // Skip OVN's integration bridge. Its flow table is large and irrelevant to steering.
    if bridge == neighsteer_ovn::model::constants::DEFAULT_INTEGRATION_BRIDGE {
        return None;
    }
    Some(bridge)
}

/// Returns `true` if the name suggests a backup or a temporary file from compaction.
pub(super) fn is_named_like_backup_or_temp(path: &Path) -> bool {
    name_contains(path, &[".tmp", ".bak", ".backup", ".old", ".orig"])
}

/// Returns `true` if the path suggests that an archive or symlink may contain node databases.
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
        || path.iter().any(|dir| dir == NETWORK_LOGS)
}

/// Returns `true` if the name suggests an unrelated attachment rather than files from a node.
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

/// Returns `true` if `path` is under `var/lib/ovn` and `current` is under the `ovn-ic` directory
/// next to it. `path` is then left over from before the node moved to interconnect.
pub(super) fn is_replaced_by(path: &Path, current: &Path) -> bool {
    current
        .ancestors()
        .any(|dir| dir.ends_with("var/lib/ovn-ic") && path.starts_with(dir.with_file_name("ovn")))
}

fn has_whole_word(path: &Path, words: &[&str]) -> bool {
    normalised_name(path)
        .split(|letter: char| !letter.is_alphabetic())
        .any(|word| words.contains(&word))
}

fn name_contains(path: &Path, words: &[&str]) -> bool {
    let name = normalised_name(path);
    words.iter().any(|word| name.contains(word))
}

/// Returns the root of the must-gather or sosreport containing this database.
pub(super) fn report_root(database: &Path) -> Option<&Path> {
    // Databases are in `<root>/network_logs` in a must-gather, and `<root>/var/lib` in a sosreport.
    let is_var_of_sosreport =
        |dir: &Path| dir.ends_with("var") && database.starts_with(dir.join("lib"));
    let top_level_dir = database
        .ancestors()
        .find(|dir| dir.ends_with(NETWORK_LOGS) || is_var_of_sosreport(dir))?;
    top_level_dir.parent()
}

/// Returns the node name if `path` is a Node object in a must-gather.
pub(super) fn listed_node(path: &Path) -> Option<&str> {
    if !path
        .parent()?
        .ends_with("cluster-scoped-resources/core/nodes")
    {
        return None;
    }
    path.file_name()?.to_str()?.strip_suffix(".yaml")
}
