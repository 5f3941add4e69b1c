//! Verifies that the test cluster leaves the host untouched, by snapshotting the sysctls and
//! directories that kubelet and containerd normally modify.

use std::{fs, path::Path};

use anyhow::{Result, ensure};

/// Sysctls that the kubelet sets, relative to `/proc/sys`. `machine.sh` masks them with regular
/// files.
const SYSCTLS: [&str; 6] = [
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
];
const DIRECTORIES: [&str; 10] = [
    "/etc/cni",
    "/opt/containerd",
    "/run/containerd",
    "/sys/fs/cgroup/kubepods",
    "/sys/fs/cgroup/memory/kubepods",
    "/usr/libexec/kubernetes",
    "/var/lib/containerd",
    "/var/lib/kubelet",
    "/var/log/containers",
    "/var/log/pods",
];

/// A snapshot of the host, with one line per sysctl or directory.
pub(super) struct HostSnapshot(Vec<String>);

impl HostSnapshot {
    pub(super) fn read() -> Self {
        let settings = SYSCTLS.iter().chain(&["kernel/hostname"]).map(|name| {
            let value = fs::read_to_string(format!("/proc/sys/{name}")).unwrap_or_default();
            format!("{name} is {}", value.trim())
        });
        let directories = DIRECTORIES.map(|directory| {
            if Path::new(directory).exists() {
                format!("{directory} exists")
            } else {
                format!("{directory} does not exist")
            }
        });
        Self(settings.chain(directories).collect())
    }

    pub(super) fn ensure_unchanged(&self) -> Result<()> {
        let Self(mut changes) = Self::read();
        changes.retain(|line| !self.0.contains(line));
        ensure!(
            changes.is_empty(),
            "this machine has changed: now {}",
            changes.join(", ")
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_script_masks_all_kubelet_sysctls() {
        let script = include_str!("machine.sh");
        assert!(
            SYSCTLS
                .iter()
                .all(|setting| script.contains(&format!(" {setting}=")))
        );
    }
}
