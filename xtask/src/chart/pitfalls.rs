//! Checks plausible values that could be harmful or ignored. Each must work, or cause a warning.

use anyhow::ensure;
use serde_json::{Value, json};

use super::{
    helm::Values,
    usual::{CONTAINER, Chart},
};

/// Runs all checks of this file.
pub(super) fn check(chart: &Chart) -> anyhow::Result<()> {
    probes_keep_their_paths(chart)?;
    ignored_values_are_named(chart)?;
    a_request_fits_its_limit(chart)?;
    the_agent_stays_unconfined(chart)?;
    a_tag_names_the_image_that_was_meant(chart)?;
    names_stay_strings(chart)?;
    the_agent_has_its_token_and_ports(chart)
}

/// Checks that the manifest has one warning, which contains `text`.
pub(super) fn expect_warning(chart: &Chart, values: &Value, text: &str) -> anyhow::Result<()> {
    let found = warnings(chart, values)?;
    ensure!(
        matches!(found.as_slice(), [warning] if warning.contains(text)),
        "with {values}, the warnings are {found:?}, not one with `{text}`"
    );
    Ok(())
}

pub(super) fn expect_no_warning(chart: &Chart, values: &Value) -> anyhow::Result<()> {
    let found = warnings(chart, values)?;
    ensure!(
        found.is_empty(),
        "with {values}, the chart warns: {found:?}"
    );
    Ok(())
}

fn warnings(chart: &Chart, values: &Value) -> anyhow::Result<Vec<String>> {
    let given = [Values::Json(values.clone())];
    let manifest = chart.helm.template(chart.path, &given, "")?;
    let warnings = manifest
        .lines()
        .filter_map(|line| line.strip_prefix("# WARNING: "));
    Ok(warnings.map(str::to_owned).collect())
}

fn probes_keep_their_paths(chart: &Chart) -> anyhow::Result<()> {
    let probe = |path| json!({ "httpGet": { "path": path, "port": "http" } });
    let created = json!({ "livenessProbe": probe("/"), "readinessProbe": probe("/") });
    let paths = [
        ("livenessProbe/httpGet/path", json!("/healthz")),
        ("readinessProbe/httpGet/path", json!("/readyz")),
    ];
    chart.expect(&created, CONTAINER, &paths)?;
    expect_no_warning(chart, &created)?;
    expect_no_warning(chart, &json!({ "readinessProbe": probe("/readyz") }))?;
    expect_warning(
        chart,
        &json!({ "readinessProbe": probe("/healthz") }),
        "only /readyz",
    )?;
    expect_warning(
        chart,
        &json!({ "livenessProbe": probe("/metrics") }),
        "only /healthz",
    )
}

fn ignored_values_are_named(chart: &Chart) -> anyhow::Result<()> {
    let misspelt = json!({ "neighsteer-node": { "global": { "neighsteer": { "remov": true } } } });
    expect_warning(chart, &misspelt, "neighsteer-node.global.neighsteer.remov")?;
    let released = json!({ "neighsteer-node": { "global": { "imagePullSecretName": "pull" } } });
    let secret = [("imagePullSecrets/0/name", json!("pull"))];
    chart.expect(&released, "/spec/template/spec", &secret)?;
    expect_no_warning(chart, &released)?;
    let removed = json!({ "settings": { "nodes": null }, "hostPaths": null });
    expect_no_warning(chart, &json!({ "global": { "neighsteer": removed } }))?;
    expect_warning(
        chart,
        &json!({ "tags": { "neighsteer-node": false } }),
        "no node gets an agent",
    )
}

fn a_request_fits_its_limit(chart: &Chart) -> anyhow::Result<()> {
    let request = |memory| json!({ "resources": { "requests": { "memory": memory } } });
    for (memory, limit) in [
        (json!("1Gi"), json!("1Gi")),
        (json!("0.6G"), json!("0.6G")),
        (json!(1_000_000_000), json!(1_000_000_000)),
        (json!("530M"), json!("512Mi")),
    ] {
        let values = request(memory);
        chart.expect(&values, CONTAINER, &[("resources/limits/memory", limit)])?;
        expect_no_warning(chart, &values)?;
    }
    let released = json!({ "neighsteer-node": request(json!("1Gi")) });
    expect_warning(chart, &released, "above its limit of 512Mi")?;
    let low = json!({ "resources": { "limits": { "cpu": "5m" } } });
    expect_warning(chart, &low, "above its limit of 5m")
}

fn the_agent_stays_unconfined(chart: &Chart) -> anyhow::Result<()> {
    for context in ["podSecurityContext", "securityContext"] {
        for profile in ["appArmorProfile", "seccompProfile"] {
            let values = json!({ context: { profile: { "type": "RuntimeDefault" } } });
            expect_warning(chart, &values, &format!("{profile}.type=RuntimeDefault"))?;
        }
        let level = json!({ context: { "seLinuxOptions": { "level": "s0" } } });
        let merged = json!({ "level": "s0", "type": "spc_t" });
        chart.expect(
            &level,
            CONTAINER,
            &[("securityContext/seLinuxOptions", merged)],
        )?;
        expect_no_warning(chart, &level)?;
    }
    Ok(())
}

fn a_tag_names_the_image_that_was_meant(chart: &Chart) -> anyhow::Result<()> {
    let tag = |tag: Value| json!({ "image": { "tag": tag } });
    let digest = format!("sha256:{}", "0".repeat(64));
    for (given, image) in [
        (digest.clone(), format!("neighsteer@{digest}")),
        (format!("@{digest}"), format!("neighsteer@{digest}")),
        (format!("7@{digest}"), format!("neighsteer:7@{digest}")),
        ("1.0".to_owned(), "neighsteer:1.0".to_owned()),
    ] {
        let values = tag(json!(given));
        chart.expect(&values, CONTAINER, &[("image", json!(image))])?;
        expect_no_warning(chart, &values)?;
    }
    expect_warning(
        chart,
        &json!({ "global": tag(json!(digest)) }),
        "is a digest",
    )?;
    expect_warning(
        chart,
        &tag(json!(1.0)),
        "image.tag is read as the number 1,",
    )?;
    expect_warning(
        chart,
        &json!({ "global": tag(json!(1.1)) }),
        "global.image.tag is read as",
    )
}

fn names_stay_strings(chart: &Chart) -> anyhow::Result<()> {
    let values = json!({ "serviceAccount": { "name": "123" }, "priorityClassName": "456" });
    let names = [
        ("serviceAccountName", json!("123")),
        ("priorityClassName", json!("456")),
    ];
    chart.expect(&values, "/spec/template/spec", &names)?;
    let roles = chart
        .helm
        .template(chart.path, &[Values::Json(values)], "/rbac.yaml")?;
    ensure!(
        !roles.contains("name: 123"),
        "the roles name the account by a number"
    );
    Ok(())
}

fn the_agent_has_its_token_and_ports(chart: &Chart) -> anyhow::Result<()> {
    let shared = |values| json!({ "serviceAccount": { "automount": false }, "global": { "neighsteer": values } });
    expect_warning(chart, &shared(json!({})), "no token")?;
    expect_no_warning(
        chart,
        &shared(json!({ "settings": { "kubeconfig": "/kube/config" } })),
    )?;
    let one_port = json!({ "global": { "neighsteer": { "metricsPort": 9477 } } });
    expect_warning(chart, &one_port, "equals localPort")
}
