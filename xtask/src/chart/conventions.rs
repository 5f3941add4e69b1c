//! Checks that the chart follows common Helm conventions: the standard `helm create` values, simple
//! on/off switches, and install notes.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::helm::{Helm, Values};
use crate::files;

/// The JSON pointer of the agent's container in a DaemonSet.
pub(super) const CONTAINER: &str = "/spec/template/spec/containers/0";

/// A template that renders the notes. `helm template` leaves them out, and `helm install --dry-run`
/// may contact the caller's cluster.
const NOTES: &str = r#"notes: {{ include (print .Template.BasePath "/NOTES.txt") . | toJson }}"#;

/// Runs every check in this module. The chart is copied into `scratch` where needed.
pub(super) fn check(helm: &Helm, chart: &Path, scratch: &Path) -> anyhow::Result<()> {
    let chart = Chart { helm, path: chart };
    chart.values_reach_the_pod()?;
    chart.node_section_takes_precedence()?;
    chart.node_section_may_equal_default()?;
    chart.null_keys_fall_back_to_defaults()?;
    chart.null_removes_the_limits()?;
    chart.default_request_is_clamped_to_limit()?;
    chart.metrics_port_is_open_only_on_request()?;
    chart.ipv6_brackets_are_optional()?;
    chart.steer_and_heal_toggle_settings()?;
    chart.upgrades_surge_by_default()?;
    chart.notes_suggest_next_command(&scratch.join("with-notes"))
}

/// The DaemonSet fields that depend on whether the new pod starts before the old one stops.
struct ExpectedUpgrade {
    rolling_update: Value,
    /// The environment variable that makes the new agent wait for the lock, or null.
    lock_variable: Value,
    readiness_delay: Value,
}

/// A chart directory and the Helm binary to render it with.
pub(super) struct Chart<'a> {
    pub(super) helm: &'a Helm,
    pub(super) path: &'a Path,
}

impl Chart<'_> {
    /// Renders the chart and checks `fields` on the last DaemonSet, which targets regular nodes.
    /// Fields are JSON pointers relative to `base`.
    pub(super) fn expect_fields(
        &self,
        values: &Value,
        base: &str,
        fields: &[(&str, Value)],
    ) -> anyhow::Result<()> {
        let input = [Values::Json(values.clone())];
        let manifest = self
            .helm
            .render_matching(self.path, &input, "/daemonset.yaml")?;
        let last = manifest
            .rsplit("\n---\n")
            .next()
            .context("the chart rendered no DaemonSet")?;
        let daemon_set: Value = serde_saphyr::from_str(last)?;
        for (field, wanted) in fields {
            let found = daemon_set
                .pointer(&format!("{base}/{field}"))
                .unwrap_or(&Value::Null);
            ensure!(
                found == wanted,
                "with {values}, expected {field} to be {wanted}, but got {found}"
            );
        }
        Ok(())
    }

    fn values_reach_the_pod(&self) -> anyhow::Result<()> {
        let required = "requiredDuringSchedulingIgnoredDuringExecution";
        let zone = |name| json!({ "matchExpressions": [{ "key": "zone", "operator": "In", "values": [name] }] });
        let values = json!({
            "image": { "repository": "registry.example/net/neighsteer", "tag": "0.1.7", "pullPolicy": "Always" },
            "resources": { "limits": { "memory": "768Mi" } },
            "nodeSelector": { "pool": "tenants" },
            "imagePullSecrets": [{ "name": "pull" }],
            "nameOverride": "",
            "serviceAccount": { "create": false, "name": "mine" },
            "podAnnotations": { "note": "a" },
            "podLabels": { "team": "net" },
            "podSecurityContext": { "seccompProfile": { "type": "Unconfined" } },
            "securityContext": { "readOnlyRootFilesystem": false, "capabilities": { "add": ["SYS_NICE"] } },
            "livenessProbe": { "httpGet": { "port": "http" }, "periodSeconds": 7 },
            "readinessProbe": { "exec": { "command": ["neighsteer", "status"] } },
            "volumes": [{ "name": "tls", "secret": { "secretName": "tls" } }],
            "volumeMounts": [{ "name": "tls", "mountPath": "/tls" }],
            "tolerations": [{ "key": "edge", "operator": "Exists" }],
            "affinity": { "nodeAffinity": { required: { "nodeSelectorTerms": [zone("a"), zone("b")] } } },
        });
        // Points to the second node selector term. The chart puts its own expressions before the
        // user's.
        let term =
            format!("spec/affinity/nodeAffinity/{required}/nodeSelectorTerms/1/matchExpressions");
        let pod = [
            ("metadata/annotations/note", json!("a")),
            (
                "metadata/labels",
                json!({ "k8s-app": "neighsteer", "mode": "full", "team": "net" }),
            ),
            (
                "spec/nodeSelector",
                json!({ "kubernetes.io/os": "linux", "pool": "tenants" }),
            ),
            ("spec/imagePullSecrets", json!([{ "name": "pull" }])),
            ("spec/serviceAccountName", json!("mine")),
            (
                "spec/securityContext/seccompProfile/type",
                json!("Unconfined"),
            ),
            // The user's volume follows the chart's own four.
            ("spec/volumes/4/name", json!("tls")),
            (
                "spec/tolerations",
                json!([{ "key": "edge", "operator": "Exists" }]),
            ),
            (&format!("{term}/0/key"), json!("k8s.ovn.org/dpu")),
            (&format!("{term}/4/values"), json!(["b"])),
        ];
        self.expect_fields(&values, "/spec/template", &pod)?;

        let container = [
            ("image", json!("registry.example/net/neighsteer:0.1.7")),
            ("imagePullPolicy", json!("Always")),
            ("resources/limits/memory", json!("768Mi")),
            ("resources/requests/memory", json!("64Mi")),
            ("securityContext/readOnlyRootFilesystem", json!(false)),
            ("securityContext/seccompProfile/type", json!("Unconfined")),
            (
                "securityContext/capabilities/add",
                json!(["BPF", "NET_ADMIN", "NET_RAW", "PERFMON", "SYS_NICE"]),
            ),
            (
                "livenessProbe/httpGet",
                json!({ "host": "127.0.0.1", "port": 9477, "path": "/healthz" }),
            ),
            ("livenessProbe/periodSeconds", json!(7)),
            ("readinessProbe/httpGet", Value::Null),
            // The user's mount follows the chart's own five.
            ("volumeMounts/5/mountPath", json!("/tls")),
        ];
        self.expect_fields(&values, CONTAINER, &container)?;

        let numeric_tag = json!({ "image": { "tag": 20_261_227 } });
        self.expect_fields(
            &numeric_tag,
            CONTAINER,
            &[("image", json!("neighsteer:20261227"))],
        )?;

        let roles = self
            .helm
            .render_matching(self.path, &[Values::Json(values)], "/rbac.yaml")?;
        ensure!(
            roles.contains("name: mine") && !roles.contains("\nkind: ServiceAccount"),
            "the roles are not bound to the user's service account"
        );
        Ok(())
    }

    /// Each kind of node has its own section in the values, such as `neighsteer-node`.
    fn node_section_takes_precedence(&self) -> anyhow::Result<()> {
        let values = json!({
            "resources": { "limits": { "memory": "1Gi" }, "requests": { "cpu": "1", "memory": "96Mi" } },
            "nodeSelector": { "pool": "all" },
            "neighsteer-node": {
                "resources": { "limits": { "memory": "2Gi" } },
                "nodeSelector": { "pool": "own" },
            },
        });
        let resources =
            json!({ "limits": { "memory": "2Gi" }, "requests": { "cpu": "1", "memory": "96Mi" } });
        let fields = [
            ("nodeSelector/pool", json!("own")),
            ("containers/0/resources", resources),
        ];
        self.expect_fields(&values, "/spec/template/spec", &fields)
    }

    fn node_section_may_equal_default(&self) -> anyhow::Result<()> {
        let shared =
            json!({ "limits": { "memory": "1Gi" }, "requests": { "cpu": "1", "memory": "96Mi" } });
        let defaults = json!({ "limits": { "memory": "512Mi" }, "requests": { "cpu": "10m", "memory": "64Mi" } });
        let values = json!({ "resources": shared, "neighsteer-node": { "resources": defaults } });
        self.expect_fields(&values, CONTAINER, &[("resources", defaults)])
    }

    /// A key whose value or entries are commented out is `null` in YAML.
    fn null_keys_fall_back_to_defaults(&self) -> anyhow::Result<()> {
        let render_with_optional_objects = |mut values: Value| {
            if let Some(values) = values.as_object_mut() {
                values.insert("monitoring".into(), json!({ "enableServiceMonitor": true }));
                values
                    .entry("networkPolicy")
                    .or_insert(json!({ "enabled": true }));
            }
            self.helm.render(self.path, &[Values::Json(values)])
        };
        let shared = json!({ "settings": null, "metricsAddress": null, "metricsPort": null, "localPort": null });
        let null_keys = json!({
            "global": { "neighsteer": shared },
            "neighsteer-node": { "settings": null, "updateStrategy": null, "maxUnavailable": null },
            "networkPolicy": { "enabled": true, "from": null },
            "securityContext": { "capabilities": { "add": null } },
        });
        ensure!(
            render_with_optional_objects(null_keys)? == render_with_optional_objects(json!({}))?,
            "a null key does not fall back to its default"
        );
        let render = |values: Value| self.helm.render(self.path, &[Values::Json(values)]);
        let null_sections = json!({ "global": null, "monitoring": null, "networkPolicy": null });
        ensure!(
            render(null_sections)? == render(json!({}))?,
            "a null section does not fall back to its defaults"
        );
        Ok(())
    }

    fn null_removes_the_limits(&self) -> anyhow::Result<()> {
        let values = json!({ "resources": { "limits": null } });
        let fields = [
            ("limits/memory", Value::Null),
            ("requests/memory", json!("64Mi")),
        ];
        self.expect_fields(
            &values,
            "/spec/template/spec/containers/0/resources",
            &fields,
        )
    }

    fn default_request_is_clamped_to_limit(&self) -> anyhow::Result<()> {
        let low_limit = json!({ "resources": { "limits": { "memory": "48Mi" } } });
        for values in [json!({ "neighsteer-node": low_limit }), low_limit] {
            self.expect_fields(
                &values,
                "/spec/template/spec/containers/0/resources",
                &[("requests/memory", json!("48Mi"))],
            )?;
        }
        Ok(())
    }

    fn metrics_port_is_open_only_on_request(&self) -> anyhow::Result<()> {
        let shared = |values| json!({ "global": { "neighsteer": values } });
        let monitoring = |key: &str, value| json!({ "monitoring": { key: value } });
        for (values, is_open) in [
            (json!({}), false),
            // `--reuse-values` brings this default of 0.8.0.
            (shared(json!({ "metricsAddress": "0.0.0.0" })), false),
            (monitoring("enableMetrics", "false"), false),
            (monitoring("enableMetrics", "true"), true),
            (monitoring("enableServiceMonitor", "true"), true),
            (monitoring("enablePrometheusRule", "true"), true),
            (monitoring("enableDashboard", "true"), true),
            (shared(json!({ "metricsFrom": ["10.0.0.7/32"] })), true),
        ] {
            let manifest = self
                .helm
                .render(self.path, &[Values::Json(values.clone())])?;
            ensure!(
                manifest.contains(r#"metrics = "0.0.0.0:9478""#) == is_open,
                "with {values}, the metrics port should be open: {is_open}"
            );
        }
        Ok(())
    }

    fn ipv6_brackets_are_optional(&self) -> anyhow::Result<()> {
        for address in ["::", "[::]"] {
            let values = json!({
                "global": { "neighsteer": { "metricsAddress": address } },
                "monitoring": { "enableMetrics": true },
            });
            let manifest = self.helm.render(self.path, &[Values::Json(values)])?;
            ensure!(
                manifest.contains(r#"metrics = "[::]:9478""#),
                "metricsAddress {address} does not render as a socket address"
            );
        }
        Ok(())
    }

    fn steer_and_heal_toggle_settings(&self) -> anyhow::Result<()> {
        let render = |values: &[Values]| self.helm.render(self.path, values);
        let file = |name| Values::File(self.path.join(name));
        let steer = |is_on: bool| Values::Json(json!({ "steer": is_on }));
        let gates = "disable-udn-arp-ndp-flood = true\nenable-network-segmentation = true";
        for (values, expected) in [
            (steer(true), "steer = true"),
            (file("values-steer.yaml"), gates),
        ] {
            let rendered = render(&[values])?;
            for line in expected.lines().chain([r#"node-bindings = "asked""#]) {
                ensure!(rendered.contains(line), "a steering agent lacks `{line}`");
            }
        }
        let off = render(&[
            file("values-steer.yaml"),
            file("values-dpu.yaml"),
            steer(false),
        ])?;
        ensure!(
            !off.contains("flood = true") && !off.contains("steer = true"),
            "steering is still enabled with steer=false"
        );
        let remove = json!({ "neighsteer": { "remove": true } });
        let removing = render(&[steer(true), Values::Json(json!({ "global": remove }))])?;
        ensure!(
            !removing.contains("steer = true"),
            "the pods of a removal steer"
        );
        for (values, setting) in [
            (json!({ "heal": true }), Some("heal = true")),
            (
                json!({ "heal": false, "steer": true }),
                Some("heal = false"),
            ),
            (json!({ "steer": true }), None),
            (json!({ "heal": true, "global": remove }), None),
        ] {
            let rendered = render(&[Values::Json(values.clone())])?;
            let found = ["heal = true", "heal = false"]
                .into_iter()
                .find(|line| rendered.contains(line));
            ensure!(
                found == setting,
                "with {values}, expected the setting {setting:?}, but got {found:?}"
            );
        }
        Ok(())
    }

    fn upgrades_surge_by_default(&self) -> anyhow::Result<()> {
        let node = |values| json!({ "neighsteer-node": values });
        let stops_old_pod_first = |count: Value| ExpectedUpgrade {
            rolling_update: json!({ "maxUnavailable": count }),
            lock_variable: Value::Null,
            readiness_delay: Value::Null,
        };
        let starts_new_pod_first = |count: Value| ExpectedUpgrade {
            rolling_update: json!({ "maxSurge": count, "maxUnavailable": 0 }),
            lock_variable: json!("NEIGHSTEER_WAIT_FOR_LOCK"),
            readiness_delay: json!(40),
        };

        for (values, expected) in [
            (json!({}), starts_new_pod_first(json!("5%"))),
            (
                node(json!({ "maxSurge": 2 })),
                starts_new_pod_first(json!(2)),
            ),
            (
                node(json!({ "maxSurge": 0 })),
                stops_old_pod_first(json!("5%")),
            ),
            (
                node(json!({ "maxUnavailable": 3 })),
                stops_old_pod_first(json!(3)),
            ),
            (
                json!({ "global": { "neighsteer": { "remove": true } }, "neighsteer-node": { "maxUnavailable": 0 } }),
                stops_old_pod_first(json!("5%")),
            ),
            (
                json!({ "global": { "neighsteer": { "remove": true } } }),
                stops_old_pod_first(json!("5%")),
            ),
        ] {
            let fields = [
                // With `maxSurge`, this field stalls the DaemonSet controller.
                ("minReadySeconds", Value::Null),
                (
                    "template/spec/containers/0/readinessProbe/initialDelaySeconds",
                    expected.readiness_delay,
                ),
                ("updateStrategy/rollingUpdate", expected.rolling_update),
                // If present, this is the second environment variable.
                (
                    "template/spec/containers/0/env/1/name",
                    expected.lock_variable,
                ),
            ];
            self.expect_fields(&values, "/spec", &fields)?;
        }
        Ok(())
    }

    fn notes_suggest_next_command(&self, copy: &Path) -> anyhow::Result<()> {
        files::remove_dir(copy)?;
        files::copy_dir(self.path, copy)?;
        files::write(&copy.join("templates/notes.yaml"), NOTES)?;
        let readme = files::read(&self.path.join("README.md"))?;
        let steer_command = "helm upgrade neighsteer deploy/helm/neighsteer --namespace ovn-kubernetes --reuse-values --set steer=true";
        ensure!(
            readme.contains(steer_command),
            "the README does not mention `{steer_command}`"
        );
        for (values, text) in [
            (json!({}), steer_command),
            (json!({ "steer": true }), "--set steer=false"),
            (
                json!({ "neighsteer-node": { "updateStrategy": "OnDelete" } }),
                "delete pod",
            ),
            (
                json!({ "global": { "neighsteer": { "remove": true } } }),
                "helm uninstall neighsteer",
            ),
            (json!({ "global": { "neighster": {} } }), "global.neighster"),
            (json!({ "tags": null }), "tags is empty"),
            (
                json!({ "image": { "repository": "registry.example/agent:7" } }),
                "as image.tag",
            ),
            (
                json!({ "podSecurityContext": { "runAsNonRoot": true } }),
                "as root",
            ),
            (
                json!({ "readinessProbe": { "initialDelaySeconds": 5 } }),
                "below 40",
            ),
            (
                json!({ "global": { "image": { "tga": "1" } } }),
                "global.image.tga",
            ),
        ] {
            let input = [Values::Json(values.clone())];
            let notes = self.helm.render_matching(copy, &input, "/notes.yaml")?;
            ensure!(
                notes.contains(text),
                "with {values}, the install notes do not mention `{text}`"
            );
        }
        Ok(())
    }
}
