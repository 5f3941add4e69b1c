//! What a kubelet or containerd would change on the machine itself if it could.

use std::{fs, path::Path};

use anyhow::{Result, ensure};

/// The sysctls that a kubelet sets, below `/proc/sys`. `machine.sh` puts plain files in their place.
const SETTINGS: [&str; 6] = [
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
];
const FOLDERS: [&str; 10] = [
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

/// The state of this machine: a line for each sysctl and folder.
pub(super) struct Host(Vec<String>);

impl Host {
    pub(super) fn read() -> Self {
        let settings = SETTINGS.iter().chain(&["kernel/hostname"]).map(|name| {
            let value = fs::read_to_string(format!("/proc/sys/{name}")).unwrap_or_default();
            format!("{name} is {}", value.trim())
        });
        let folders = FOLDERS.map(|folder| {
            if Path::new(folder).exists() {
                format!("{folder} exists")
            } else {
                format!("{folder} does not exist")
            }
        });
        Self(settings.chain(folders).collect())
    }

    pub(super) fn ensure_unchanged(&self) -> Result<()> {
        let Self(mut now) = Self::read();
        now.retain(|line| !self.0.contains(line));
        ensure!(
            now.is_empty(),
            "this machine has changed: now {}",
            now.join(", ")
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_has_a_plain_file_for_each_setting_of_the_kubelet() {
        let script = include_str!("machine.sh");
        assert!(
            SETTINGS
                .iter()
                .all(|setting| script.contains(&format!(" {setting}=")))
        );
    }
}
