//! Chart checks for cases the committed manifests don't cover: use as a subchart, invalid values,
//! and values that no profile sets. A profile is the set of values behind one committed manifest.

use std::path::Path;

use anyhow::{bail, ensure};
use serde_json::{Value, json};

use super::{
    helm::{Helm, Values},
    profiles,
};
use crate::files;

/// Keys that stay at the top level in an umbrella chart. Everything else is nested under
/// `neighsteer`.
const SHARED_KEYS: [&str; 2] = ["global", "tags"];

/// Creates an umbrella chart in `dir` and checks that it renders the same objects as the
/// standalone chart.
pub(super) fn works_as_subchart(helm: &Helm, chart: &Path, dir: &Path) -> anyhow::Result<()> {
    let umbrella = dir.join("umbrella");
    files::remove_dir(&umbrella)?;
    files::create_dir(&umbrella.join("charts"))?;
    files::copy_dir(chart, &umbrella.join("charts/neighsteer"))?;
    let description = json!({
        "apiVersion": "v2", "name": "umbrella", "version": "1.0.0",
        "dependencies": [{ "name": "neighsteer", "version": "*", "tags": ["neighsteer"] }],
    });
    files::write(&umbrella.join("Chart.yaml"), description.to_string())?;
    let umbrella_values = json!({
        "tags": { "neighsteer": true },
        "global": { "image": { "repository": "other" }, "imagePullSecretName": "" },
    });
    files::write(&umbrella.join("values.yaml"), umbrella_values.to_string())?;

    let defaults = ("values.yaml", vec![Values::File(chart.join("values.yaml"))]);
    let profiles = profiles::all(chart).map(|profile| (profile.name, profile.values));
    for (name, values) in profiles.into_iter().chain([defaults]) {
        let nested = values
            .iter()
            .map(nest_for_umbrella)
            .collect::<Result<Vec<_>, _>>()?;
        ensure!(
            helm.render(&umbrella, &nested)? == helm.render(chart, &values)?,
            "{name}: as a subchart, the chart renders different objects"
        );
    }

    let render = |values| helm.render(&umbrella, &[Values::Json(values)]);
    let manifest = render(json!({ "global": { "umbrella-only": 1 }, "neighsteer": {
        "enabled": true, "steer": true, "image": { "tag": "7" },
    } }))?;
    ensure!(
        manifest.contains("image: neighsteer:7")
            && manifest.contains("steer = true")
            && !manifest.contains("WARNING"),
        "as a subchart, the chart loses its own values or warns about the umbrella's"
    );

    let nested_tag = render(json!({ "neighsteer": { "tags": { "neighsteer-dpu": true } } }))?;
    ensure!(
        nested_tag.contains("WARNING: neighsteer.tags.neighsteer-dpu is ignored"),
        "as a subchart, the chart does not warn about nested tags"
    );

    ensure!(
        !render(json!({ "neighsteer": { "enabled": "false" } }))?.contains("kind: DaemonSet"),
        "as a subchart, the chart runs agents although its condition is a quoted `false`"
    );

    let disabled = render(json!({ "tags": { "neighsteer": false } }))?;
    ensure!(
        disabled.trim().is_empty(),
        "the umbrella's tag does not disable the chart"
    );
    ensure!(
        render(json!({ "global": { "imagePullSecretName": "pull" } }))?.contains("- name: pull"),
        "the umbrella's imagePullSecretName does not reach the agents"
    );
    Ok(())
}

/// Converts standalone values to the nested form used in an umbrella chart.
fn nest_for_umbrella(values: &Values) -> anyhow::Result<Values> {
    let mut subchart_values = match values {
        Values::File(file) => serde_saphyr::from_str(&files::read(file)?)?,
        Values::Json(object) => object.as_object().cloned().unwrap_or_default(),
    };
    let mut top: serde_json::Map<_, _> = SHARED_KEYS
        .iter()
        .filter_map(|key| subchart_values.remove_entry(*key))
        .collect();
    top.insert("neighsteer".to_owned(), subchart_values.into());
    Ok(Values::Json(top.into()))
}

/// Checks that invalid values are rejected with the expected error.
pub(super) fn rejects_invalid_values(helm: &Helm, chart: &Path) -> anyhow::Result<()> {
    let shared = |values| json!({ "global": { "neighsteer": values } });
    let schema_violations = [
        shared(json!({ "localPort": 0 })),
        shared(json!({ "hostPaths": { "ovn": "run/ovn" } })),
        shared(json!({ "hostPaths": { "ovs": "/run/openvswitch" } })),
        shared(json!({ "namespace": "Invalid Name" })),
        shared(json!({ "metricsFrom": ["banana"] })),
        shared(json!({ "settings": { "mirrror": "all" } })),
        shared(json!({ "settings": { "node-bindings": "all" } })),
        json!({ "global": { "image": { "pullPolicy": "Sometimes" } } }),
        json!({ "monitoring": { "enable": true } }),
        json!({ "networkPolicy": { "from": [] } }),
        json!({ "neighsteer-node": { "updateStrategie": "OnDelete" } }),
        json!({ "updateStrategy": "OnDelete" }),
        json!({ "monitorng": {} }),
        json!({ "securityContext": { "seccompProfile": "Unconfined" } }),
    ];
    let missing_segmentation =
        json!({ "neighsteer-node": { "settings": { "disable-udn-arp-ndp-flood": true } } });
    let cases = schema_violations
        .map(|values| (values, "schema"))
        .into_iter()
        .chain([(missing_segmentation, "needs enable-network-segmentation")]);
    for (values, expected_error) in cases {
        match helm.render(chart, &[Values::Json(values.clone())]) {
            Ok(_) => bail!("the chart should have rejected {values}"),
            Err(error) if error.to_string().contains(expected_error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Checks that values not covered by any profile appear in the rendered manifest.
pub(super) fn renders_values_outside_profiles(helm: &Helm, chart: &Path) -> anyhow::Result<()> {
    let values: Value = json!({ "global": {
        "image": { "repository": "registry/agent", "tag": "1", "pullPolicy": "Never" },
        "neighsteer": { "image": { "tag": "2" }, "metricsFrom": ["10.0.0.7/32"],
            "hostPaths": { "openvswitch": "/a", "ovn": "/b", "bpf": "/c", "state": "/d" } },
    } });
    let manifest = helm.render(chart, &[Values::Json(values.clone())])?;
    for line in [
        "image: registry/agent:2",
        "imagePullPolicy: Never",
        "name: openvswitch\n          hostPath: { path: /a,",
        "name: ovn\n          hostPath: { path: /b,",
        "name: bpf\n          hostPath: { path: /c,",
        "name: state\n          hostPath: { path: /d,",
        r#"metrics-from = ["10.0.0.7/32"]"#,
    ] {
        ensure!(
            manifest.contains(line),
            "with {values}, the chart does not render `{line}`"
        );
    }
    Ok(())
}
