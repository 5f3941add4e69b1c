//! Creates and removes a private cgroup subtree for each simulated machine, which its kubelet is
//! free to manage.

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

/// Returns the path for the cgroup `name` in each hierarchy.
pub(super) fn paths(name: &str) -> Result<Vec<PathBuf>> {
    let own_cgroups =
        fs::read_to_string("/proc/self/cgroup").context("cannot read /proc/self/cgroup")?;
    // This file only exists with cgroup v2. Report missing controllers instead of enabling them, to
    // avoid modifying the host.
    if let Ok(enabled) = fs::read_to_string(Path::new(ROOT).join("cgroup.subtree_control")) {
        ensure_controllers(&enabled)?;
    }
    Ok(parents(&own_cgroups)
        .iter()
        .map(|parent| parent.join(name))
        .collect())
}

fn ensure_controllers(enabled: &str) -> Result<()> {
    let is_missing = |expected: &&str| !enabled.split_whitespace().any(|name| name == *expected);
    let missing: Vec<_> = CONTROLLERS.into_iter().filter(is_missing).collect();
    ensure!(
        missing.is_empty(),
        "a kubelet needs more cgroup controllers; enable them with: \
         echo +{} >{ROOT}/cgroup.subtree_control",
        missing.join(" +")
    );
    Ok(())
}

/// Returns the parent directories for a machine's cgroups.
///
/// With cgroup v1 we nest under the current process's cgroups so that its limits still apply. With
/// v2 we must use the root, the only cgroup that can both contain processes and delegate
/// controllers to children.
fn parents(own_cgroups: &str) -> Vec<PathBuf> {
    let v1: Vec<_> = own_cgroups.lines().filter_map(v1_path).collect();
    if v1.is_empty() { vec![ROOT.into()] } else { v1 }
}

/// Parses a line of `/proc/self/cgroup`, and returns `None` for the v2 hierarchy.
fn v1_path(line: &str) -> Option<PathBuf> {
    let (_id, rest) = line.split_once(':')?;
    let (controllers, path) = rest.split_once(':')?;
    let hierarchy = controllers.trim_start_matches("name=");
    if hierarchy.is_empty() {
        return None;
    }
    Some(
        Path::new(ROOT)
            .join(hierarchy)
            .join(path.trim_start_matches('/')),
    )
}

pub(super) fn create(cgroup: &Path) -> Result<()> {
    let create = || {
        fs::create_dir(cgroup)?;
        // A v1 cpuset starts out empty and rejects processes until it is populated.
        if cgroup.join("cpuset.effective_cpus").exists() {
            for file in ["cpuset.cpus", "cpuset.mems"] {
                fs::write(cgroup.join(file), fs::read(cgroup.with_file_name(file))?)?;
            }
        }
        io::Result::Ok(())
    };
    create().with_context(|| format!("cannot create the cgroup {}", cgroup.display()))
}

/// Recursively removes a cgroup, if it exists.
pub(super) fn remove(cgroup: &Path) -> Result<()> {
    let what = format_args!("the cgroup {} to be empty", cgroup.display());
    Ok(wait_uninterruptibly(
        EMPTY_TIMEOUT,
        what,
        || match remove_tree(cgroup) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !cgroup.exists() => Ok(()),
            result => result,
        },
    )?)
}

/// Removes a cgroup's directory tree. The control files cannot be unlinked, but don't prevent
/// removal.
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
    fn v1_nests_under_current_cgroups() {
        let own_cgroups = "9:name=systemd:/\n4:memory:/jobs/a:b\n2:cpu,cpuacct:/\n0::/\n";
        let expected = ["systemd", "memory/jobs/a:b", "cpu,cpuacct"];
        assert_eq!(
            parents(own_cgroups),
            expected.map(|path| Path::new(ROOT).join(path))
        );
    }

    #[test]
    fn missing_controller_error_suggests_fix() {
        ensure_controllers("cpuset cpu io memory pids\n").unwrap();
        let error = ensure_controllers("cpuset memory\n")
            .unwrap_err()
            .to_string();
        assert!(error.contains("echo +cpu +pids >"), "{error}");
    }

    #[test]
    fn v2_nests_under_root() {
        assert_eq!(
            parents("0::/user.slice/session-1.scope\n"),
            [Path::new(ROOT)]
        );
    }
}
