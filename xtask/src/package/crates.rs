//! Lists the third-party crates linked into our binaries and keeps their local source paths out of
//! builds.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    process::Command,
};

use crate::{
    exec,
    workspace::{self, Package, Workspace},
};

/// Returns the crates linked into the agent or its embedded eBPF object.
pub(super) fn agent_dependencies(workspace: &Workspace) -> anyhow::Result<Vec<Package>> {
    let own = linked_crates(workspace, &workspace.root_manifest(), "neighsteer", None)?;
    let ebpf = linked_crates(
        workspace,
        &workspace.manifest("ebpf"),
        "neighsteer-ebpf",
        None,
    )?;
    let unique: BTreeMap<_, _> = own
        .into_iter()
        .chain(ebpf)
        .map(|package| ((package.name.clone(), package.version.clone()), package))
        .collect();
    Ok(unique.into_values().collect())
}

/// Returns the crates linked into the plugin for `target`, which defaults to the host.
pub(super) fn plugin_dependencies(
    workspace: &Workspace,
    target: Option<&str>,
) -> anyhow::Result<Vec<Package>> {
    linked_crates(
        workspace,
        &workspace.root_manifest(),
        "neighsteer-kubectl",
        target,
    )
}

/// Returns the third-party crates that end up in the binaries of `package`.
fn linked_crates(
    workspace: &Workspace,
    manifest: &Path,
    package: &str,
    target: Option<&str>,
) -> anyhow::Result<Vec<Package>> {
    let mut tree = workspace.cargo();
    tree.args(["tree", "--locked", "--package", package])
        .args(["--edges=normal,no-proc-macro", "--prefix=none"])
        .args(target.map(|target| format!("--target={target}")))
        .args(["--format={p}", "--manifest-path"]);
    let tree = exec::capture(tree.arg(manifest))?;
    let linked: BTreeSet<(&str, &str)> = tree
        .lines()
        .filter_map(|line| {
            let mut words = line.split(' ');
            Some((words.next()?, words.next()?.trim_start_matches('v')))
        })
        .collect();
    let mut packages = workspace::metadata(manifest, &["--locked"])?.packages;
    packages.retain(|package| {
        package.source.is_some() && linked.contains(&(&*package.name, &*package.version))
    });
    Ok(packages)
}

/// Returns the directories where cargo has unpacked dependency sources.
fn source_folders(workspace: &Workspace) -> anyhow::Result<BTreeSet<String>> {
    let packages = workspace::metadata(&workspace.root_manifest(), &["--locked"])?.packages;
    let folders = packages
        .iter()
        .filter(|package| package.source.is_some())
        .filter_map(|package| package.manifest_path.ancestors().nth(2));
    Ok(folders.filter_map(Path::to_str).map(String::from).collect())
}

/// Remaps dependency source paths so that the build host's directories don't appear in panics or
/// logs.
pub(crate) fn remap_source_paths(workspace: &Workspace, cargo: &mut Command) -> anyhow::Result<()> {
    let flags: Vec<_> = source_folders(workspace)?
        .into_iter()
        .map(|dir| format!("--remap-path-prefix={dir}=crates"))
        .collect();
    // A JSON array of strings is also a TOML array.
    let flags = serde_json::to_string(&flags)?;
    cargo.args(["--config", &format!("build.rustflags={flags}")]);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_dependencies_include_ebpf_but_not_proc_macros() {
        let crates = agent_dependencies(&Workspace::discover().unwrap()).unwrap();
        let has = |name| crates.iter().any(|package| package.name == name);
        assert!(has("aya") && has("aya-ebpf"));
        assert!(!has("serde_derive") && !has("neighsteer-common"));
    }
}
