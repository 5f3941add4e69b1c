//! Finds the processes of a lab by a variable in their environment.

use std::{fs, path::Path};

/// In the environment of every process that belongs to a lab: the lab's directory.
pub(crate) const MEMBER: &str = "NEIGHSTEER_LAB_MEMBER";

/// The processes whose environment says that they belong to the lab in `directory`.
pub(crate) fn pids_of_members(directory: &Path) -> Vec<u32> {
    let wanted = format!("{MEMBER}={}", directory.display());
    let Ok(entries) = fs::read_dir("/proc") else {
        return Vec::new();
    };
    entries
        .filter_map(|entry| {
            let entry = entry.ok()?;
            let pid = entry.file_name().to_str()?.parse().ok()?;
            // Zombies have no environment any more.
            let environment = fs::read(entry.path().join("environ")).ok()?;
            if environment
                .split(|byte| *byte == 0)
                .any(|variable| variable == wanted.as_bytes())
            {
                Some(pid)
            } else {
                None
            }
        })
        .collect()
}
