//! Checks the chart's behaviour on nodes at capacity and on OpenShift.
//!
//! A node at capacity has no room for the surge pod, which starts next to the old pod during an
//! upgrade.

use serde_json::json;

use super::{conventions::Chart, pitfalls::expect_warning};

const POD: &str = "/spec/template/spec";

/// Runs every check in this module.
pub(super) fn check(chart: &Chart) -> anyhow::Result<()> {
    surge_pod_preemption_is_opt_in(chart)?;
    openshift_namespace_warns(chart)
}

fn openshift_namespace_warns(chart: &Chart) -> anyhow::Result<()> {
    let values = json!({
        "global": { "neighsteer": { "namespace": "openshift-ovn-kubernetes" } },
        "monitoring": { "enablePrometheusRule": true },
    });
    expect_warning(chart, &values, "a namespace of its own")
}

fn surge_pod_preemption_is_opt_in(chart: &Chart) -> anyhow::Result<()> {
    let critical = "system-node-critical";
    for (values, expected_class) in [
        (json!({}), "neighsteer"),
        (json!({ "priorityClassName": critical }), critical),
        (json!({ "neighsteer-node": { "maxSurge": 0 } }), critical),
    ] {
        chart.expect_fields(
            &values,
            POD,
            &[("priorityClassName", json!(expected_class))],
        )?;
    }
    expect_warning(chart, &json!({ "priorityClassName": critical }), "evicts")
}
