//! The software that the agent is made of, as CycloneDX 1.5.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    exec,
    workspace::{self, Package, Workspace},
};

/// The path of the SBOM in the packages and in the image.
pub(super) const PATH: &str = "usr/share/doc/neighsteer/sbom.cdx.json";

/// A component for every crate that is linked into the agent.
pub(super) fn crates(workspace: &Workspace) -> anyhow::Result<Vec<Value>> {
    let mut tree = workspace.cargo();
    tree.args(["tree", "--locked", "--package=neighsteer", "--edges=normal"]);
    let tree = exec::stdout(tree.args(["--prefix=none", "--format={p}"]))?;
    let linked: BTreeSet<(&str, &str)> = tree
        .lines()
        .filter_map(|line| {
            let mut words = line.split(' ');
            Some((words.next()?, words.next()?.trim_start_matches('v')))
        })
        .collect();
    let metadata = workspace::metadata(&workspace.manifest(""), &["--locked"])?;
    let components = metadata.packages.iter().filter(|package| {
        package.source.is_some() && linked.contains(&(&*package.name, &*package.version))
    });
    Ok(components
        .map(|Package { name, version, license, .. }| {
            json!({
                "type": "library",
                "name": name,
                "version": version,
                "purl": format!("pkg:cargo/{name}@{version}"),
                "licenses": license.iter().map(|text| json!({ "expression": text })).collect::<Vec<_>>(),
            })
        })
        .collect())
}

/// The document that lists these components.
pub(super) fn document(components: &[Value]) -> anyhow::Result<String> {
    let version = env!("CARGO_PKG_VERSION");
    let sbom = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": { "type": "application", "name": "neighsteer", "version": version } },
        "components": components,
    });
    Ok(serde_json::to_string_pretty(&sbom)?)
}
