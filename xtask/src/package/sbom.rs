//! Generates the agent's software bill of materials (SBOM) in CycloneDX 1.5 format.

use serde_json::{Value, json};

use crate::workspace::Package;

/// Where the SBOM is installed in the packages and image.
pub(super) const PATH: &str = "usr/share/doc/neighsteer/sbom.cdx.json";

/// Describes a crate as a CycloneDX component.
pub(super) fn component(package: &Package) -> Value {
    let Package { name, version, .. } = package;
    let licence = package
        .spdx_licence()
        .map(|text| json!({ "expression": text }));
    json!({
        "type": "library",
        "name": name,
        "version": version,
        "purl": format!("pkg:cargo/{name}@{version}"),
        "licenses": licence.into_iter().collect::<Vec<_>>(),
    })
}

/// Serialises an SBOM containing `components`.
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
