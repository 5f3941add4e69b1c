//! Checks whether this process has the privileges to create lab namespaces and load eBPF programs.

use std::{fs, os::unix::fs::MetadataExt as _, process::Command};

/// Environment variable used to pass the missing privileges to xtask.
pub(crate) const MISSING_PRIVILEGES_ENV: &str = "XTASK_MISSING_PRIVILEGES";

/// A hint that lists commands which need no privileges.
pub(crate) const UNPRIVILEGED_HINT: &str = "\
These commands need no privileges:
  cargo run --package neighsteer-kubectl --bin kubectl-neighsteer -- check --from tests/sample   # the verdict on a sample must-gather
  cargo test                                                                                     # the unit tests";

/// The capabilities a lab requires, as (bit number, name) pairs.
const CAPABILITIES: [(u8, &str); 2] = [(12, "CAP_NET_ADMIN"), (21, "CAP_SYS_ADMIN")];

/// The privileges that this process lacks.
pub(crate) enum MissingPrivilege {
    Root,
    /// Running as root but without the named privilege, as in an unprivileged container.
    Confined(String),
}

impl MissingPrivilege {
    /// Checks this process. Returns `None` if no privilege is known to be missing.
    pub(crate) fn detect() -> Option<Self> {
        if !fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0) {
            return Some(Self::Root);
        }
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let missing = missing_capabilities(&status);
        if !missing.is_empty() {
            return Some(Self::Confined(missing.join(" and ")));
        }
        // Even with the right capabilities, seccomp or AppArmor may block the calls, so try them.
        let is_refused = Command::new("unshare")
            .args(["--mount", "--net", "true"])
            .output()
            .is_ok_and(|output| !output.status.success());
        if is_refused {
            return Some(Self::Confined(
                "the permission to unshare and mount".to_owned(),
            ));
        }
        None
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Root => "root",
            Self::Confined(what) => what,
        }
    }

    /// Formats an error that explains how to rerun `command_line` with enough privileges.
    pub(crate) fn error(&self, command_line: &str) -> String {
        let advice = match self {
            Self::Root => format!(
                "Run:\n  sudo env PATH=\"$PATH:/usr/sbin\" \
                 RUSTUP_HOME=\"${{RUSTUP_HOME:-$HOME/.rustup}}\" {command_line}"
            ),
            Self::Confined(_) => {
                "In a container, root is not enough: start it with --privileged.".to_owned()
            }
        };
        let name = self.name();
        format!(
            "this command needs {name} to create network namespaces and load eBPF programs. \
             {advice}"
        )
    }
}

/// Returns the needed capabilities that `/proc/self/status` does not list as effective.
fn missing_capabilities(status: &str) -> Vec<&'static str> {
    let mask = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    let is_missing = |bit: u8| mask.is_some_and(|mask| mask & (1 << bit) == 0);
    CAPABILITIES
        .into_iter()
        .filter(|(bit, _)| is_missing(*bit))
        .map(|(_, name)| name)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_missing_capabilities() {
        let missing_with = |mask| missing_capabilities(&format!("CapPrm:\t0\nCapEff:\t{mask}\n"));
        assert_eq!(
            missing_with("00000000a80425fb"),
            ["CAP_NET_ADMIN", "CAP_SYS_ADMIN"]
        );
        assert_eq!(missing_with("00000000a80435fb"), ["CAP_SYS_ADMIN"]);
        assert!(missing_with("000001ffffffffff").is_empty());
    }

    #[test]
    fn hint_points_to_existing_sample() {
        assert!(UNPRIVILEGED_HINT.contains("--from tests/sample "));
        assert!(fs::exists(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/sample")).unwrap());
    }
}
