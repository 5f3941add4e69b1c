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
pub(super) fn all(chart: &Path) -> [Profile; 10] {
    let file = |name| Values::File(chart.join(name));
    let profile = |name, values, template| Profile {
        name,
        values,
        template,
    };
    let agents = |name, values| profile(name, values, ALL_TEMPLATES);
    let global = |values| Values::Json(json!({ "global": { "neighsteer": values } }));
    let heal = || Values::Json(json!({ "heal": true }));
    let steer = || Values::Json(json!({ "steer": true }));
    let openshift = || file("values-openshift.yaml");
    let namespace = || global(json!({ "namespace": "neighsteer" }));
    let remove = global(json!({ "remove": true }));
    let monitoring = Values::Json(json!({ "monitoring": {
        "enableServiceMonitor": true, "enablePrometheusRule": true, "enableDashboard": true,
    } }));
    let policy = Values::Json(json!({ "networkPolicy": { "enabled": true } }));
    [
        agents("observe", vec![]),
        agents("heal", vec![heal()]),
        agents("steer", vec![steer()]),
        agents("dpu", vec![file("values-dpu.yaml")]),
        agents("dpu-host", vec![file("values-dpu-host.yaml")]),
        agents("openshift", vec![openshift(), namespace()]),
        agents("openshift-heal", vec![openshift(), namespace(), heal()]),
        agents("remove", vec![file("values-steer.yaml"), remove]),
        profile("monitoring", vec![monitoring], "/monitoring.yaml"),
        profile("network-policy", vec![policy], "/network-policy.yaml"),
    ]
}
