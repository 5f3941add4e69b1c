//! Checks chart values that look reasonable but could do harm or be silently ignored. Each must
//! either work or produce a warning.

use anyhow::ensure;
use serde_json::{Value, json};

use super::{
    conventions::{CONTAINER, Chart},
    helm::Values,
};

/// Runs every check in this module.
pub(super) fn check(chart: &Chart) -> anyhow::Result<()> {
    probes_keep_their_paths(chart)?;
    ignored_values_are_reported(chart)?;
    requests_stay_within_limits(chart)?;
    agent_stays_unconfined(chart)?;
    seccomp_is_on_where_it_allows_bpf(chart)?;
    tag_resolves_to_intended_image(chart)?;
    names_stay_strings(chart)?;
    missing_token_warns(chart)?;
    port_clash_warns(chart)
}

/// Checks that rendering produces exactly one warning and that it contains `text`.
pub(super) fn expect_warning(chart: &Chart, values: &Value, text: &str) -> anyhow::Result<()> {
    let found = warnings(chart, values)?;
    ensure!(
        matches!(found.as_slice(), [warning] if warning.contains(text)),
        "with {values}, expected one warning containing `{text}`, but got {found:?}"
    );
    Ok(())
}

fn expect_no_warning(chart: &Chart, values: &Value) -> anyhow::Result<()> {
    let found = warnings(chart, values)?;
    ensure!(
        found.is_empty(),
        "with {values}, expected no warnings, but got {found:?}"
    );
    Ok(())
}

fn warnings(chart: &Chart, values: &Value) -> anyhow::Result<Vec<String>> {
    let input = [Values::Json(values.clone())];
    let manifest = chart.helm.render(chart.path, &input)?;
    let warnings = manifest
        .lines()
        .filter_map(|line| line.strip_prefix("# WARNING: "));
    Ok(warnings.map(str::to_owned).collect())
}

fn probes_keep_their_paths(chart: &Chart) -> anyhow::Result<()> {
    let probe = |path| json!({ "httpGet": { "path": path, "port": "http" } });
    // `helm create` generates probes for `/`. The chart must keep its own paths instead.
    let scaffold_values = json!({ "livenessProbe": probe("/"), "readinessProbe": probe("/") });
    let paths = [
        ("livenessProbe/httpGet/path", json!("/healthz")),
        ("readinessProbe/httpGet/path", json!("/readyz")),
    ];
    chart.expect_fields(&scaffold_values, CONTAINER, &paths)?;
    expect_no_warning(chart, &scaffold_values)?;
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

fn ignored_values_are_reported(chart: &Chart) -> anyhow::Result<()> {
    let misspelt = json!({ "neighsteer-node": { "global": { "neighsteer": { "remov": true } } } });
    expect_warning(chart, &misspelt, "neighsteer-node.global.neighsteer.remov")?;
    let subchart_values =
        json!({ "neighsteer-node": { "global": { "imagePullSecretName": "pull" } } });
    let secret = [("imagePullSecrets/0/name", json!("pull"))];
    chart.expect_fields(&subchart_values, "/spec/template/spec", &secret)?;
    expect_no_warning(chart, &subchart_values)?;

    let null_values = json!({ "settings": { "nodes": null }, "hostPaths": null });
    expect_no_warning(chart, &json!({ "global": { "neighsteer": null_values } }))?;
    expect_warning(
        chart,
        &json!({ "tags": { "neighsteer-node": false } }),
        "no node gets an agent",
    )
}

fn requests_stay_within_limits(chart: &Chart) -> anyhow::Result<()> {
    let request = |memory| json!({ "resources": { "requests": { "memory": memory } } });
    // A request above the default limit of 512Mi raises the limit. 530M is just below it.
    for (memory, limit) in [
        (json!("1Gi"), json!("1Gi")),
        (json!("0.6G"), json!("0.6G")),
        (json!(1_000_000_000), json!(1_000_000_000)),
        (json!("530M"), json!("512Mi")),
    ] {
        let values = request(memory);
        chart.expect_fields(&values, CONTAINER, &[("resources/limits/memory", limit)])?;
        expect_no_warning(chart, &values)?;
    }

    // A request in the `neighsteer-node` section does not raise the limit.
    let subchart_values = json!({ "neighsteer-node": request(json!("1Gi")) });
    expect_warning(chart, &subchart_values, "above its limit of 512Mi")?;
    let low_limit = json!({ "resources": { "limits": { "cpu": "5m" } } });
    expect_warning(chart, &low_limit, "above its limit of 5m")
}

/// The agent runs without an AppArmor profile, and with SELinux's privileged container
/// type, `spc_t`. Setting a profile must warn, and setting an SELinux level must keep that type.
fn agent_stays_unconfined(chart: &Chart) -> anyhow::Result<()> {
    for context in ["podSecurityContext", "securityContext"] {
        let profile = json!({ context: { "appArmorProfile": { "type": "RuntimeDefault" } } });
        expect_warning(chart, &profile, "appArmorProfile.type=RuntimeDefault")?;
        let level = json!({ context: { "seLinuxOptions": { "level": "s0" } } });
        let merged = json!({ "level": "s0", "type": "spc_t" });
        chart.expect_fields(
            &level,
            CONTAINER,
            &[("securityContext/seLinuxOptions", merged)],
        )?;
        expect_no_warning(chart, &level)?;
    }
    Ok(())
}

/// OpenShift 4.17 has Kubernetes 1.30, and a CRI-O whose default profile would stop the agent.
fn seccomp_is_on_where_it_allows_bpf(chart: &Chart) -> anyhow::Result<()> {
    let asked = json!({ "podSecurityContext": { "seccompProfile": { "type": "RuntimeDefault" } } });
    for (kubernetes, is_allowed) in [
        ("v1.30.14", false),
        ("1.32+", false),
        ("v1.33.0-eks-1", true),
    ] {
        let default = chart.helm.render_for(kubernetes, chart.path, &[])?;
        ensure!(
            default.contains("type: RuntimeDefault") == is_allowed,
            "the default seccomp profile is wrong for Kubernetes {kubernetes}"
        );
        let values = [Values::Json(asked.clone())];
        let confined = chart.helm.render_for(kubernetes, chart.path, &values)?;
        ensure!(
            confined.contains("# WARNING: seccompProfile") != is_allowed,
            "the warning about seccomp is wrong for Kubernetes {kubernetes}"
        );
    }
    Ok(())
}

fn tag_resolves_to_intended_image(chart: &Chart) -> anyhow::Result<()> {
    let with_tag = |tag: Value| json!({ "image": { "tag": tag } });
    let digest = format!("sha256:{}", "0".repeat(64));
    for (input, image) in [
        (digest.clone(), format!("neighsteer@{digest}")),
        (format!("@{digest}"), format!("neighsteer@{digest}")),
        (format!("7@{digest}"), format!("neighsteer:7@{digest}")),
        ("1.0".to_owned(), "neighsteer:1.0".to_owned()),
    ] {
        let values = with_tag(json!(input));
        chart.expect_fields(&values, CONTAINER, &[("image", json!(image))])?;
        expect_no_warning(chart, &values)?;
    }
    let image = [("image", json!(format!("neighsteer@{digest}")))];
    let in_global = json!({ "global": with_tag(json!(digest)) });
    chart.expect_fields(&in_global, CONTAINER, &image)?;
    expect_warning(
        chart,
        &with_tag(json!(1.0)),
        "image.tag is read as the number 1,",
    )?;
    expect_warning(
        chart,
        &json!({ "global": with_tag(json!(1.1)) }),
        "global.image.tag is read as",
    )
}

fn names_stay_strings(chart: &Chart) -> anyhow::Result<()> {
    let values = json!({ "serviceAccount": { "name": "123" }, "priorityClassName": "456" });
    let names = [
        ("serviceAccountName", json!("123")),
        ("priorityClassName", json!("456")),
    ];
    chart.expect_fields(&values, "/spec/template/spec", &names)?;
    let roles = chart
        .helm
        .render_matching(chart.path, &[Values::Json(values)], "/rbac.yaml")?;
    ensure!(
        !roles.contains("name: 123"),
        "the service account name is rendered as a number"
    );
    Ok(())
}

fn missing_token_warns(chart: &Chart) -> anyhow::Result<()> {
    let without_token = |values| json!({ "serviceAccount": { "automount": false }, "global": { "neighsteer": values } });
    expect_warning(chart, &without_token(json!({})), "no token")?;
    expect_no_warning(
        chart,
        &without_token(json!({ "settings": { "kubeconfig": "/kube/config" } })),
    )
}

fn port_clash_warns(chart: &Chart) -> anyhow::Result<()> {
    // 9477 is the default `localPort`.
    let clashing_ports = json!({ "global": { "neighsteer": { "metricsPort": 9477 } } });
    expect_warning(chart, &clashing_ports, "equals localPort")
}
