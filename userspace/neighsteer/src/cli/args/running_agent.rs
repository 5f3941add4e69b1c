//! Fetches the running agent's settings, so that commands which inspect the node use them in place
//! of the configuration file.

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
};

use clap::{ArgMatches, Command, parser::ValueSource};

use super::{config_file::ConfigFile, gates};
use crate::agent::{
    api::socket::{self},
    messages::{Message, Settings},
};

/// Commands that inherit the running agent's settings. `agent` and `config show` are excluded
/// because they configure the next agent.
const INHERITING_COMMANDS: [&str; 11] = [
    "attach", "audit", "bindings", "bundle", "cleanup", "doctor", "flows", "stats", "topology",
    "trace", "why",
];
/// `(setting, prerequisite)` pairs, where the setting is only valid together with its prerequisite.
const PREREQUISITES: [(&str, &str); 4] = [
    ("host-interface", "mode"),
    ("host-representor", "mode"),
    ("kube-context", "kubeconfig"),
    ("tag", "datapath"),
];
/// Settings whose values are file system paths.
const PATH_SETTINGS: [&str; 8] = [
    "bpffs",
    "ca-cert",
    "certificate",
    "kubeconfig",
    "nodes",
    "ovs-rundir",
    "private-key",
    "sysfs",
];

/// Collects the settings supplied through the command line, environment and file. Returns `None`
/// unless the command is `agent`.
pub(crate) fn supplied_settings(
    command: &Command,
    matches: &ArgMatches,
    file: &ConfigFile,
) -> Option<Settings> {
    let matches = matches.subcommand_matches("agent")?;
    let is_feature_enabled =
        |id| gates::value_implied_by_steer(matches, id).unwrap_or_else(|| matches.get_flag(id));
    let flags = command.find_subcommand("agent")?.get_arguments();
    let values = flags.filter(|flag| !flag.is_hide_set()).filter_map(|flag| {
        let id = flag.get_id().as_str();
        let name = flag.get_long()?;
        let raw = matches.try_get_raw(id).ok().flatten()?;
        let values = match id {
            // If `--steer` contradicts a feature gate, precedence depends on where each was set.
            // Clients only receive the values, so resolve the conflict here.
            gates::STEER_FLAG | gates::STEERING_GATE => {
                vec![is_feature_enabled(gates::STEERING_GATE).to_string()]
            }
            gates::SEGMENTATION_GATE => {
                vec![is_feature_enabled(gates::SEGMENTATION_GATE).to_string()]
            }
            _ if is_explicit(matches, id) || file.source_of(name).is_some() => raw
                .map(|value| value.to_string_lossy().into_owned())
                .collect(),
            _ => return None,
        };
        Some((name.to_owned(), values))
    });
    Some(Settings {
        directory: env::current_dir().unwrap_or_default(),
        values: values.collect(),
    })
}

/// Whether the command line or the environment sets a flag.
fn is_explicit(matches: &ArgMatches, id: &str) -> bool {
    matches.ids().any(|known| known == id)
        && matches!(
            matches.value_source(id),
            Some(ValueSource::EnvVariable | ValueSource::CommandLine)
        )
}

/// Overlays the running agent's settings on `file`. Returns `None` if no agent responds or the
/// command does not inherit settings. `command` must already use the file's values as defaults.
pub(super) fn merge_settings(
    file: &ConfigFile,
    command: &Command,
    matches: &ArgMatches,
) -> Option<ConfigFile> {
    let (subcommand, sub_matches) = matches.subcommand()?;
    let has_config_flag = matches.value_source("config") == Some(ValueSource::CommandLine);
    // `--from` reads a saved bundle instead of this node. Its clap ID is `bundle`.
    let reads_bundle = || is_explicit(sub_matches, "bundle");
    if !INHERITING_COMMANDS.contains(&subcommand) || has_config_flag || reads_bundle() {
        return None;
    }

    let agent_command = command.find_subcommand("agent")?;
    let settings = fetch_settings(&state_directory(agent_command, sub_matches)?)?;
    let mut file = file.clone();
    let mut values = BTreeMap::new();
    let is_in_pod = env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    // `attach` modifies the node, so it only inherits settings that describe the machine.
    let is_inherited = |setting: &str| {
        if subcommand == "attach" {
            ["bpffs", "host-representor", "sysfs"].contains(&setting)
        } else {
            setting != "state-dir"
        }
    };

    for (setting, raw_values) in &settings.values {
        let is_overridden = is_prerequisite_overridden(setting, &settings, sub_matches);
        // Outside a pod, the API server is only reachable with a kubeconfig.
        let lacks_service_account = setting == "nodes"
            && *raw_values == ["kubernetes"]
            && !is_in_pod
            && !settings.values.contains_key("kubeconfig");
        if !is_inherited(setting) || is_overridden || lacks_service_account {
            continue;
        }
        let resolved: Option<Vec<String>> = raw_values
            .iter()
            .map(|text| resolve_paths(setting, text, &settings.directory))
            .collect();
        if let Some(resolved) = resolved {
            values.insert(setting.clone(), resolved);
        }
    }

    // The file may have changed since the agent read it, so drop settings that the agent lacks.
    file.retain(|setting| !is_inherited(setting) || settings.values.contains_key(setting));
    file.overlay_agent_settings(values, agent_command);
    Some(file)
}

/// Whether the user gave the prerequisite of `setting` a different value than the agent has. If so,
/// the agent's value for `setting` no longer applies.
fn is_prerequisite_overridden(
    setting: &str,
    agent_settings: &Settings,
    matches: &ArgMatches,
) -> bool {
    let Some((_, prerequisite)) = PREREQUISITES.iter().find(|(name, _)| *name == setting) else {
        return false;
    };
    let user_values = matches.try_get_raw(prerequisite).ok().flatten();
    let user_values = user_values.into_iter().flatten();
    let agent_values = agent_settings
        .values
        .get(*prerequisite)
        .into_iter()
        .flatten();
    is_explicit(matches, prerequisite) && user_values.ne(agent_values.map(String::as_str))
}

/// Resolves `--state-dir`. Commands without that flag fall back to the environment variable and the
/// file.
fn state_directory(agent_command: &Command, sub_matches: &ArgMatches) -> Option<PathBuf> {
    let state_dir_in = |matches: &ArgMatches| matches.try_get_one("state_dir").ok()?.cloned();
    let state_dir_flag = agent_command
        .get_arguments()
        .filter(|flag| flag.get_id() == "state_dir");
    state_dir_in(sub_matches).or_else(|| {
        // Parse an empty command line, so that only the variable and the default apply.
        let defaults = Command::new("")
            .args(state_dir_flag)
            .try_get_matches_from([""]);
        state_dir_in(&defaults.ok()?)
    })
}

/// Fetches the agent's settings, or returns `None` if no agent responds.
fn fetch_settings(directory: &Path) -> Option<Settings> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .ok()?;
    runtime
        .block_on(socket::send(directory, &Message::Settings))
        .ok()?
}

/// Makes any paths in the value absolute. Returns `None` if a path does not exist, for example
/// because we are outside the agent's container.
fn resolve_paths(setting: &str, text: &str, directory: &Path) -> Option<String> {
    let names_api_server = setting == "nodes" && text == "kubernetes";
    if PATH_SETTINGS.contains(&setting) && !names_api_server {
        let path = directory.join(text);
        if !path.exists() {
            return None;
        }
        return Some(path.display().to_string());
    }
    // Any other value may be a list of database remotes.
    let remotes: Option<Vec<String>> = text
        .split(',')
        .map(|remote| resolve_socket_path(remote, directory))
        .collect();
    Some(remotes?.join(","))
}

/// Makes the path of a `unix:` remote absolute, and returns any other text unchanged. Returns
/// `None` if the socket's directory does not exist.
fn resolve_socket_path(remote: &str, directory: &Path) -> Option<String> {
    let Some(path) = remote.strip_prefix("unix:") else {
        return Some(remote.to_owned());
    };
    let path = directory.join(path);
    // Check only the directory: a stopped server has no socket.
    if !path.parent()?.exists() {
        return None;
    }
    Some(format!("unix:{}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_only_paths_are_ignored() {
        let resolve = |setting, text| resolve_paths(setting, text, Path::new("/"));
        assert_eq!(resolve("sysfs", "sys").unwrap(), "/sys");
        assert_eq!(
            resolve("ovn-nb", "unix:nb.sock,tcp:a:1").unwrap(),
            "unix:/nb.sock,tcp:a:1"
        );
        assert_eq!(resolve("nodes", "kubernetes").unwrap(), "kubernetes");
        assert_eq!(resolve("sysfs", "/no-such-host/sys"), None);
        assert_eq!(resolve("ovn-nb", "unix:/no-such-host/nb.sock"), None);
    }
}
