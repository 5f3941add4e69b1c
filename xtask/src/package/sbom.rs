//! The software that the agent is made of, as CycloneDX 1.5.

use std::collections::BTreeSet;

use serde_json::json;

use crate::{
    exec,
    workspace::{self, Package, Workspace},
};

/// Lists every crate that is linked into the agent.
pub(super) fn write(workspace: &Workspace) -> anyhow::Result<String> {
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
    let components = metadata
        .packages
        .iter()
        .filter(|it| it.source.is_some() && linked.contains(&(&*it.name, &*it.version)));
    let components: Vec<_> = components
        .map(|Package { name, version, license, .. }| {
            json!({
                "type": "library",
                "name": name,
                "version": version,
                "purl": format!("pkg:cargo/{name}@{version}"),
                "licenses": license.iter().map(|it| json!({ "expression": it })).collect::<Vec<_>>(),
            })
        })
        .collect();
    let version = env!("CARGO_PKG_VERSION");
    let bill = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": { "type": "application", "name": "neighsteer", "version": version } },
        "components": components,
    });
    Ok(serde_json::to_string_pretty(&bill)?)
}
