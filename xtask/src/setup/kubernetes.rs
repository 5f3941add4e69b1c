//! Fetches etcd and Kubernetes from conda-forge, since Debian doesn't package the API server or
//! kubelet.

use std::{path::PathBuf, process::Command};

use anyhow::ensure;

use super::{cached_folder::CachedFolder, tools};
use crate::{exec, workspace::Workspace};

const VERSION: &str = "1.34";
const PROGRAMS: [&str; 6] = [
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubectl",
    "kubelet",
];

/// Returns the binary paths, installing them with micromamba if needed. Falls back to `PATH` if
/// micromamba is unavailable.
pub(crate) fn ensure(workspace: &Workspace) -> anyhow::Result<Vec<PathBuf>> {
    let (folder, _lock) = tools::lock_cache_dir(workspace, &format!("kubernetes-{VERSION}"))?;
    let mut packages = vec!["etcd".to_owned()];
    packages
        .extend(["client", "node", "server"].map(|part| format!("kubernetes-{part}={VERSION}")));
    let cache_key = packages.join(" ");
    let cache = CachedFolder { folder, cache_key };
    if !cache.is_current() {
        let Some(micromamba) = exec::find_program("micromamba") else {
            return find_installed(exec::find_program);
        };
        cache.ensure(workspace, "etcd and Kubernetes", |folder, step| {
            let mut create = Command::new(micromamba);
            create.args(["create", "--yes", "--prefix"]);
            create.arg(folder.join("prefix"));
            create.args(["--override-channels", "--channel", "conda-forge"]);
            exec::run_with_progress(create.args(&packages), step)
        })?;
    }
    let programs = PROGRAMS.map(|name| cache.folder.join("prefix/bin").join(name));
    Ok(programs.into())
}

fn find_installed(find: impl Fn(&str) -> Option<PathBuf>) -> anyhow::Result<Vec<PathBuf>> {
    let missing: Vec<_> = PROGRAMS
        .into_iter()
        .filter(|program| find(program).is_none())
        .collect();
    ensure!(
        missing.is_empty(),
        "missing: {}; install micromamba, or etcd and Kubernetes {VERSION}, in PATH",
        missing.join(", ")
    );
    Ok(PROGRAMS.into_iter().filter_map(find).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_lists_all_missing_programs() {
        let find = |name: &str| name.starts_with("kube-").then(|| PathBuf::from(name));
        assert_eq!(
            find_installed(find).unwrap_err().to_string(),
            "missing: etcd, kubectl, kubelet; install micromamba, or etcd and Kubernetes 1.34, in PATH"
        );
    }
}
