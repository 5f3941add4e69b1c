//! Parses `--log`, which accepts a level or directives such as `neighsteer_ovsdb=debug`. Targets
//! from older releases are mapped to their current modules.

use anyhow::{Context as _, bail};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

const LEVELS: &str = "off, error, warn, info, debug and trace";

/// Maps log targets from older releases to their current modules.
const MOVED_TARGETS: &[(&str, &str)] = &[
    (
        "neighsteer::agent::monitor::report",
        "neighsteer::agent::monitor::incident_log",
    ),
    (
        "neighsteer_sources::kubernetes::report",
        "neighsteer_sources::kubernetes::write_events",
    ),
    (
        "neighsteer::agent::attachments",
        "neighsteer::agent::ebpf::attach",
    ),
    (
        "neighsteer::agent::control",
        "neighsteer::agent::api::socket",
    ),
    (
        "neighsteer::agent::database_locks",
        "neighsteer::agent::db::transact",
    ),
    (
        "neighsteer::agent::databases",
        "neighsteer::agent::db::connect",
    ),
    (
        "neighsteer::agent::dropping",
        "neighsteer::agent::ebpf::drop_support",
    ),
    (
        "neighsteer::agent::host_side",
        "neighsteer::agent::dpu::representors",
    ),
    ("neighsteer::agent::http", "neighsteer::agent::api::http"),
    (
        "neighsteer::agent::lock",
        "neighsteer::agent::process::lock",
    ),
    (
        "neighsteer::agent::mirroring",
        "neighsteer::agent::bindings::mirrors",
    ),
    (
        "neighsteer::agent::neighbours",
        "neighsteer::agent::monitor",
    ),
    (
        "neighsteer::agent::neighbours::told",
        "neighsteer::agent::monitor::incident_log",
    ),
    (
        "neighsteer::agent::node_bindings",
        "neighsteer::agent::bindings::node_ips",
    ),
    (
        "neighsteer::agent::observing",
        "neighsteer::agent::dpu::host_agent",
    ),
    (
        "neighsteer::agent::questions",
        "neighsteer::agent::bindings::resolvers",
    ),
    (
        "neighsteer::agent::bindings::packet_ins",
        "neighsteer::agent::bindings::resolvers",
    ),
    (
        "neighsteer::agent::bindings::redirects",
        "neighsteer::agent::bindings::redirector",
    ),
    (
        "neighsteer::agent::scans",
        "neighsteer::agent::bindings::scan_limits",
    ),
    (
        "neighsteer::agent::static_rows",
        "neighsteer::agent::bindings::static_rows",
    ),
    (
        "neighsteer::agent::transactions",
        "neighsteer::agent::db::transact",
    ),
    (
        "neighsteer::agent::watchdog",
        "neighsteer::agent::process::watchdog",
    ),
    (
        "neighsteer::agent::writing",
        "neighsteer::agent::db::transact",
    ),
    (
        "neighsteer::cli::args::nodes",
        "neighsteer::cli::commands::bindings::not_mirrored",
    ),
    ("neighsteer::cli::agent", "neighsteer::cli::commands::agent"),
    (
        "neighsteer::cli::datapath",
        "neighsteer::cli::commands::datapath",
    ),
    ("neighsteer::cli::log", "neighsteer::cli::output::log"),
    (
        "neighsteer::cli::nodes",
        "neighsteer::cli::commands::bindings::not_mirrored",
    ),
    ("neighsteer::cli::pause", "neighsteer::cli::commands::pause"),
    ("neighsteer::datapath", "neighsteer_datapath"),
    (
        "neighsteer::datapath::attach",
        "neighsteer_datapath::attach",
    ),
    (
        "neighsteer::datapath::attach",
        "neighsteer_datapath::other_versions",
    ),
    // Older releases used this target as the example in `--help`.
    ("neighsteer::mirror", "neighsteer::agent::bindings::mirrors"),
    ("neighsteer::openflow", "neighsteer_openflow"),
    ("neighsteer::ovsdb", "neighsteer_ovsdb"),
    ("neighsteer::ovsdb::link", "neighsteer_ovsdb::connection"),
    ("neighsteer::sources", "neighsteer_sources"),
    (
        "neighsteer_datapath::attach",
        "neighsteer_datapath::other_versions",
    ),
];

/// Parses `--log`. The `default` level is only added if `text` is empty or contains what looks like
/// a mistyped level. The latter also produces a warning.
///
/// # Errors
/// Fails if `text` is not a valid filter.
pub(super) fn parse(text: &str, default: &str) -> anyhow::Result<(EnvFilter, Option<String>)> {
    let (directives, warning) = directives(text, default)?;
    let filter = EnvFilter::try_new(directives.join(","))
        .with_context(|| format!("--log {text} is not a valid filter"))?;
    Ok((filter, warning))
}

/// Splits `--log` into directives, adding extra ones for modules that have moved. If two directives
/// have the same target, the later one wins. Also returns a warning for a mistyped level.
fn directives(text: &str, default: &str) -> anyhow::Result<(Vec<String>, Option<String>)> {
    let mut explicit = Vec::new();
    let mut unknown_word = None;
    for directive in text
        .split(',')
        .map(str::trim)
        .filter(|directive| !directive.is_empty())
    {
        let normalised = if text.contains('[') {
            // Pass span and field filters through unchanged.
            directive.to_owned()
        } else if let Some((target, word)) = directive.split_once('=') {
            match parse_level(word) {
                Some(level) => format!("{}={level}", target.trim()),
                None if word.is_empty() => directive.to_owned(),
                None => bail!("--log: {word} is not a log level; the levels are {LEVELS}"),
            }
        } else if let Some(level) = parse_level(directive) {
            level.to_string()
        } else {
            let looks_like_target = directive.starts_with("neighsteer") || directive.contains("::");
            if !looks_like_target {
                unknown_word = Some(directive);
            }
            directive.to_owned()
        };
        explicit.push(normalised);
    }

    // Keep an unknown word in case it is a crate name, but add the default level so that it doesn't
    // silence all other crates.
    let mut all = Vec::new();
    if unknown_word.is_some() || explicit.is_empty() {
        all.push(default.to_owned());
    }
    let warning = unknown_word.map(|word| {
        format!(
            "--log: {word} is not a log level and is taken as the name of a crate; the levels \
             are {LEVELS}"
        )
    });

    // Translate longer targets last, so that the more specific directive wins.
    let mut by_length: Vec<&String> = explicit.iter().collect();
    by_length.sort_by_key(|directive| target_of(directive).len());
    for directive in by_length {
        all.extend(translate_moved(directive));
    }
    all.extend(explicit);
    Ok((all, warning))
}

/// Parses a log level. Also accepts `warning`, `err` and `dbg`, as syslog and Open vSwitch spell
/// them.
fn parse_level(word: &str) -> Option<LevelFilter> {
    match word.trim().to_ascii_lowercase().as_str() {
        "" => None,
        "warning" => Some(LevelFilter::WARN),
        "err" => Some(LevelFilter::ERROR),
        "dbg" => Some(LevelFilter::DEBUG),
        word => word.parse().ok(),
    }
}

fn target_of(directive: &str) -> &str {
    directive.split(['=', '[']).next().unwrap_or_default()
}

/// Translates a directive for an old log target into directives for the current modules.
fn translate_moved(directive: &str) -> Vec<String> {
    let target = target_of(directive);
    // The part after the target, such as `=debug`.
    let suffix = directive.strip_prefix(target).unwrap_or_default();
    // Directives match targets by prefix.
    let descendants = MOVED_TARGETS
        .iter()
        .filter(|(old, new)| old.starts_with(target) && !new.starts_with(target))
        .map(|(_, new)| format!("{new}{suffix}"));
    // The target may also be a submodule of a module that has moved.
    let ancestor = MOVED_TARGETS
        .iter()
        .rev()
        .find(|(old, _)| target.starts_with(old))
        .and_then(|(old, new)| {
            let child = target
                .strip_prefix(old)
                .filter(|child| child.starts_with("::"))?;
            Some(format!("{new}{child}{suffix}"))
        });
    descendants.chain(ancestor).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn expand(text: &str) -> String {
        let (directives, warning) = directives(text, "info").unwrap();
        assert_eq!(warning, None);
        directives.join(",")
    }

    #[test]
    fn level_aliases_are_accepted() {
        assert_eq!(expand("warning"), "warn");
        assert_eq!(expand("WARN"), "warn");
        assert_eq!(expand(" dbg\r"), "debug");
        assert_eq!(expand(""), "info");
        assert_eq!(expand("info, kube=Warning"), "info,kube=warn");
    }

    #[test]
    fn unknown_level_is_reported_without_silencing_logs() {
        let (directives, warning) = directives("verbose", "info").unwrap();
        assert_eq!(directives, ["info", "verbose"]);
        assert!(warning.unwrap().contains("verbose is not a log level"));
        let error = parse("neighsteer=loud", "info").unwrap_err().to_string();
        assert!(error.contains("loud is not a log level"), "{error}");
    }

    #[test]
    fn old_targets_map_to_current_modules() {
        for (old, new) in [
            (
                "neighsteer::agent::mirroring",
                "neighsteer::agent::bindings::mirrors",
            ),
            (
                "neighsteer::agent::mirror",
                "neighsteer::agent::bindings::mirrors",
            ),
            (
                "neighsteer::agent::neighbours::told",
                "neighsteer::agent::monitor::incident_log",
            ),
            ("neighsteer::ovsdb::session", "neighsteer_ovsdb::session"),
        ] {
            assert_eq!(
                expand(&format!("{old}=trace")),
                format!("{new}=trace,{old}=trace")
            );
        }
        assert_eq!(expand("neighsteer=debug"), "neighsteer=debug");
    }

    #[test]
    fn moved_targets_point_to_existing_modules() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for (_, target) in MOVED_TARGETS {
            let (name, module) = target.split_once("::").unwrap_or((target, "lib"));
            let source = crates
                .join(name.trim_start_matches("neighsteer_"))
                .join("src");
            let path = source.join(module.replace("::", "/"));
            assert!(
                path.is_dir() || path.with_extension("rs").is_file(),
                "{target} has moved: change it in MOVED_TARGETS"
            );
        }
    }
}
