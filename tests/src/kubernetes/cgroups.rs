//! A machine's own cgroups, in which its kubelet may do what it wants.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use crate::lab::wait_uninterruptibly;

const ROOT: &str = "/sys/fs/cgroup";
/// The controllers that a kubelet needs to start.
const CONTROLLERS: [&str; 4] = ["cpu", "cpuset", "memory", "pids"];
/// How long the kernel may take to empty a cgroup whose processes were killed.
const EMPTY_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the path for a cgroup of this name in each hierarchy.
pub(super) fn paths(name: &str) -> Result<Vec<PathBuf>> {
    let own_cgroups =
        fs::read_to_string("/proc/self/cgroup").context("cannot read /proc/self/cgroup")?;
    // Only cgroup v2 has this file. To enable a controller there would change the machine.
    if let Ok(enabled) = fs::read_to_string(Path::new(ROOT).join("cgroup.subtree_control")) {
        ensure_controllers(&enabled)?;
    }
    Ok(parents(&own_cgroups)
        .iter()
        .map(|parent| parent.join(name))
        .collect())
}

fn ensure_controllers(enabled: &str) -> Result<()> {
    let is_missing = |wanted: &&str| !enabled.split_whitespace().any(|name| name == *wanted);
    let missing: Vec<_> = CONTROLLERS.into_iter().filter(is_missing).collect();
    ensure!(
        missing.is_empty(),
        "a kubelet needs more cgroup controllers: echo +{} >{ROOT}/cgroup.subtree_control",
        missing.join(" +")
    );
    Ok(())
}

/// The cgroups below which a machine's are made. With cgroup v1 they are this process's cgroups, so that its limits hold. With
/// v2 the parent is the root: no other cgroup can have both processes and children with controllers.
fn parents(own_cgroups: &str) -> Vec<PathBuf> {
    let v1: Vec<_> = own_cgroups.lines().filter_map(v1_path).collect();
    if v1.is_empty() { vec![ROOT.into()] } else { v1 }
}

/// Parses a line of `/proc/self/cgroup`, and returns `None` for the v2 hierarchy.
fn v1_path(line: &str) -> Option<PathBuf> {
    let (_id, rest) = line.split_once(':')?;
    let (controllers, path) = rest.split_once(':')?;
    let folder = controllers.trim_start_matches("name=");
    if folder.is_empty() {
        return None;
    }
    Some(
        Path::new(ROOT)
            .join(folder)
            .join(path.trim_start_matches('/')),
    )
}

pub(super) fn create(cgroup: &Path) -> Result<()> {
    let create = || {
        fs::create_dir(cgroup)?;
        // A cpuset of v1 starts empty, and takes no process then.
        if cgroup.join("cpuset.effective_cpus").exists() {
            for file in ["cpuset.cpus", "cpuset.mems"] {
                fs::write(cgroup.join(file), fs::read(cgroup.with_file_name(file))?)?;
            }
        }
        io::Result::Ok(())
    };
    create().with_context(|| format!("cannot create the cgroup {}", cgroup.display()))
}

/// Removes a cgroup with all below it, if it exists.
pub(super) fn remove(cgroup: &Path) -> Result<()> {
    let what = format_args!("the cgroup {} to be empty", cgroup.display());
    Ok(wait_uninterruptibly(
        EMPTY_TIMEOUT,
        what,
        || match remove_tree(cgroup) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !cgroup.exists() => Ok(()),
            removed => removed,
        },
    )?)
}

/// Removes the folders of a cgroup. Its files cannot be removed, and need not be.
fn remove_tree(cgroup: &Path) -> io::Result<()> {
    for entry in fs::read_dir(cgroup)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_tree(&entry.path())?;
        }
    }
    fs::remove_dir(cgroup)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_cgroup_v1_a_machine_stays_below_this_process_in_each_hierarchy() {
        let own_cgroups = "9:name=systemd:/\n4:memory:/jobs/a:b\n2:cpu,cpuacct:/\n0::/\n";
        let wanted = ["systemd", "memory/jobs/a:b", "cpu,cpuacct"];
        assert_eq!(
            parents(own_cgroups),
            wanted.map(|path| Path::new(ROOT).join(path))
        );
    }

    #[test]
    fn missing_controllers_are_named_with_the_command_that_enables_them() {
        ensure_controllers("cpuset cpu io memory pids\n").unwrap();
        let error = ensure_controllers("cpuset memory\n")
            .unwrap_err()
            .to_string();
        assert!(error.contains("echo +cpu +pids >"), "{error}");
    }

    #[test]
    fn with_cgroup_v2_a_machine_is_below_the_root() {
        assert_eq!(
            parents("0::/user.slice/session-1.scope\n"),
            [Path::new(ROOT)]
        );
    }
}
