//! The crates of other authors that are linked into a program.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    process::Command,
};

use crate::{
    exec,
    workspace::{self, Package, Workspace},
};

/// Returns the crates of the agent and of the eBPF object that it embeds.
pub(super) fn agent_dependencies(workspace: &Workspace) -> anyhow::Result<Vec<Package>> {
    let own = linked(workspace, "", "neighsteer", None)?;
    let ebpf = linked(workspace, "ebpf", "neighsteer-ebpf", None)?;
    let unique: BTreeMap<_, _> = own
        .into_iter()
        .chain(ebpf)
        .map(|package| ((package.name.clone(), package.version.clone()), package))
        .collect();
    Ok(unique.into_values().collect())
}

/// Returns the crates of the plugin for a Rust target, or for this machine.
pub(super) fn plugin_dependencies(
    workspace: &Workspace,
    target: Option<&str>,
) -> anyhow::Result<Vec<Package>> {
    linked(workspace, "", "neighsteer-kubectl", target)
}

fn linked(
    workspace: &Workspace,
    folder: &str,
    package: &str,
    target: Option<&str>,
) -> anyhow::Result<Vec<Package>> {
    let mut tree = workspace.cargo();
    let manifest = workspace.manifest(folder);
    tree.args(["tree", "--locked", "--package", package])
        .args(["--edges=normal,no-proc-macro", "--prefix=none"])
        .args(target.map(|target| format!("--target={target}")))
        .args(["--format={p}", "--manifest-path"]);
    let tree = exec::stdout(tree.arg(&manifest))?;
    let linked: BTreeSet<(&str, &str)> = tree
        .lines()
        .filter_map(|line| {
            let mut words = line.split(' ');
            Some((words.next()?, words.next()?.trim_start_matches('v')))
        })
        .collect();
    let mut packages = workspace::metadata(&manifest, &["--locked"])?.packages;
    packages.retain(|package| {
        package.source.is_some() && linked.contains(&(&*package.name, &*package.version))
    });
    Ok(packages)
}

/// Returns the folders of this machine into which cargo has unpacked the crates.
fn source_folders(workspace: &Workspace) -> anyhow::Result<BTreeSet<String>> {
    let packages = workspace::metadata(&workspace.manifest(""), &["--locked"])?.packages;
    let fetched = packages.iter().filter(|package| package.source.is_some());
    let folders = fetched.filter_map(|package| package.manifest_path.ancestors().nth(2));
    Ok(folders.filter_map(Path::to_str).map(String::from).collect())
}

/// Keeps this machine's folders of crate sources out of the source locations that a build's panics and logs print.
pub(crate) fn hide_source_folders(
    workspace: &Workspace,
    cargo: &mut Command,
) -> anyhow::Result<()> {
    let folders = source_folders(workspace)?.into_iter();
    let flags: Vec<_> = folders
        .map(|folder| format!("--remap-path-prefix={folder}=crates"))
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
    fn the_agent_has_the_crates_of_its_ebpf_object_and_no_macro_crates() {
        let crates = agent_dependencies(&Workspace::discover().unwrap()).unwrap();
        let has = |name| crates.iter().any(|package| package.name == name);
        assert!(has("aya") && has("aya-ebpf"));
        assert!(!has("serde_derive") && !has("neighsteer-common"));
    }
}
