//! Finds a lab's processes by scanning /proc for a marker environment variable.

use std::{fs, path::Path};

/// The environment variable that marks a process as part of a lab. Its value is the lab's
/// directory.
pub(crate) const MEMBER_VARIABLE: &str = "NEIGHSTEER_LAB_MEMBER";

/// Returns the PIDs of the processes that belong to the lab in `directory`.
pub(crate) fn pids_of_members(directory: &Path) -> Vec<u32> {
    let marker = format!("{MEMBER_VARIABLE}={}", directory.display());
    let Ok(entries) = fs::read_dir("/proc") else {
        return Vec::new();
    };
    entries
        .filter_map(|entry| {
            let entry = entry.ok()?;
            let pid = entry.file_name().to_str()?.parse().ok()?;
            // Zombies never match, since their environment has been freed.
            let environment = fs::read(entry.path().join("environ")).ok()?;
            let is_member = environment
                .split(|byte| *byte == 0)
                .any(|variable| variable == marker.as_bytes());
            if is_member { Some(pid) } else { None }
        })
        .collect()
}
