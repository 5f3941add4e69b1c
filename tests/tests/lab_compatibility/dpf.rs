//! Tests the chart with the values that NVIDIA's DPF passes to it.

use serde_json::{Value, json};

use crate::chart::{self, Rendered};

fn render(values: &Value) -> Option<Rendered> {
    let is_upgrade = false;
    chart::render(&values.to_string(), is_upgrade)
}

/// Returns the `spec` of the DPUService that we ship.
fn service() -> Value {
    let documents = include_str!("../../../deploy/dpf/service.yaml");
    let (_credential_request, service) = documents.split_once("\n---\n").unwrap();
    serde_saphyr::from_str::<Value>(service).unwrap()["spec"].take()
}

/// Renders a DPUService. DPF adds its `serviceDaemonSet` to the chart's values.
fn render_service(spec: &Value) -> Option<Rendered> {
    let mut values = spec["helmChart"]["values"].clone();
    values["serviceDaemonSet"] = spec["serviceDaemonSet"].clone();
    render(&values)
}

#[test]
fn shipped_service_declares_its_privileges_and_upgrades_a_few_dpus_at_a_time() {
    let service = service();
    let Some(rendered) = render_service(&service) else {
        return;
    };
    assert_eq!(rendered.warnings, "");
    let spec = &rendered.daemon_set["spec"];
    let surge = json!({ "maxSurge": "5%", "maxUnavailable": 0 });
    assert_eq!(spec["updateStrategy"]["rollingUpdate"], surge);
    // The service leaves DPF no room for a default of its own.
    assert_eq!(
        spec["updateStrategy"],
        service["serviceDaemonSet"]["updateStrategy"]
    );
    let agent = &spec["template"]["spec"]["containers"][0];
    assert_eq!(agent["securityContext"]["privileged"], false);
    assert_eq!(service["security"]["privileged"], false);
}

#[test]
fn service_daemon_set_applies_to_agents_in_dpu_mode() {
    let in_pool = json!({ "key": "pool", "operator": "Exists" });
    let mut service = service();
    service["serviceDaemonSet"] = json!({
        "labels": { "service": "a" },
        "annotations": { "note": "b" },
        "nodeSelector": { "nodeSelectorTerms": [{ "matchExpressions": [in_pool] }] },
        "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "maxUnavailable": 2 } },
    });
    let Some(rendered) = render_service(&service) else {
        return;
    };
    assert_eq!(rendered.warnings, "");
    let spec = &rendered.daemon_set["spec"];
    assert_eq!(
        spec["updateStrategy"],
        service["serviceDaemonSet"]["updateStrategy"]
    );
    let (metadata, pod) = (&spec["template"]["metadata"], &spec["template"]["spec"]);
    assert_eq!(metadata["labels"]["mode"], "dpu");
    assert_eq!(metadata["labels"]["service"], "a");
    assert_eq!(metadata["annotations"]["note"], "b");
    assert_eq!(pod["automountServiceAccountToken"], false);
    let first_variable = &pod["containers"][0]["env"][0];
    assert_eq!(first_variable["name"], "KUBERNETES_SERVICE_HOST");

    let without = |key| json!({ "key": key, "operator": "DoesNotExist" });
    let expressions = [
        without("k8s.ovn.org/dpu-host"),
        without("network.operator.openshift.io/dpu-host"),
        in_pool,
    ];
    assert_eq!(
        pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"],
        json!({ "nodeSelectorTerms": [{ "matchExpressions": expressions }] })
    );
}

#[test]
fn service_without_the_secret_of_the_hosts_warns() {
    if let Some(Rendered { warnings, .. }) = render(&json!({ "serviceDaemonSet": {} })) {
        assert!(warnings.contains("dpuCluster.hostsSecret"), "{warnings}");
    }
}

#[test]
fn dpus_probe_next_hops_more_often_unless_the_user_sets_the_interval() {
    let variable = |value| json!({ "name": "NEIGHSTEER_NEXT_HOP_PROBE_INTERVAL", "value": value });
    let settings = json!({ "settings": { "next-hop-probe-interval": "5s" } });
    for (mut values, expected) in [
        (json!({}), variable("2s")),
        (json!({ "extraEnv": [variable("5s")] }), variable("5s")),
        (json!({ "neighsteer-node": settings }), Value::Null),
        (json!({ "global": { "neighsteer": settings } }), Value::Null),
    ] {
        values["dpuCluster"] = json!({ "enabled": true });
        let Some(rendered) = render(&values) else {
            return;
        };
        let agent = &rendered.daemon_set["spec"]["template"]["spec"]["containers"][0];
        // The variable for the lock comes first.
        assert_eq!(agent["env"][1], expected, "{values}");
    }
}
