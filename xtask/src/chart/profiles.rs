//! Defines the Helm values used to render each file in `deploy/manifests`.

use std::path::Path;

use serde_json::json;

use super::helm::{ALL_TEMPLATES, Values};

/// The inputs for rendering one manifest.
pub(super) struct Profile {
    /// The manifest's name, without `.yaml`.
    pub(super) name: &'static str,
    pub(super) values: Vec<Values>,
    /// The template to render, or [`ALL_TEMPLATES`]. Add-ons render a single template so that
    /// applying them doesn't touch the agents.
    pub(super) template: &'static str,
}

/// Returns all profiles for the chart at `chart`.
pub(super) fn all(chart: &Path) -> [Profile; 9] {
    let file = |name| Values::File(chart.join(name));
    let profile = |name, values, template| Profile {
        name,
        values,
        template,
    };
    let heal = Values::Json(json!({ "heal": true }));
    let remove = Values::Json(json!({ "global": { "neighsteer": { "remove": true } } }));
    let monitoring = Values::Json(json!({ "monitoring": {
        "enableServiceMonitor": true, "enablePrometheusRule": true, "enableDashboard": true,
    } }));
    let namespace =
        Values::Json(json!({ "global": { "neighsteer": { "namespace": "neighsteer" } } }));
    let policy = Values::Json(json!({ "networkPolicy": { "enabled": true } }));
    [
        profile("observe", vec![], ALL_TEMPLATES),
        profile("heal", vec![heal], ALL_TEMPLATES),
        profile("steer", vec![file("values-steer.yaml")], ALL_TEMPLATES),
        profile("dpu", vec![file("values-dpu.yaml")], ALL_TEMPLATES),
        profile(
            "dpu-host",
            vec![file("values-dpu-host.yaml")],
            ALL_TEMPLATES,
        ),
        profile(
            "openshift",
            vec![file("values-openshift.yaml"), namespace],
            ALL_TEMPLATES,
        ),
        profile(
            "remove",
            vec![file("values-steer.yaml"), remove],
            ALL_TEMPLATES,
        ),
        profile("monitoring", vec![monitoring], "/monitoring.yaml"),
        profile("network-policy", vec![policy], "/network-policy.yaml"),
    ]
}
