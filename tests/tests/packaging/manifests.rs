//! Tests that the manifests rendered from the Helm chart are valid Kubernetes objects and contain
//! settings the agent accepts.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use k8s_openapi::api::{
    apps::v1::DaemonSet,
    core::v1::{ConfigMap, Service, ServiceAccount},
    networking::v1::NetworkPolicy,
    rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding},
    scheduling::v1::PriorityClass,
};
use neighsteer_tests::{apiserver::ApiServer, lab::binary};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

/// Returns the manifest files: one per profile, plus one with objects that work with any profile.
fn files() -> impl Iterator<Item = PathBuf> {
    let manifest_dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/manifests");
    fs::read_dir(manifest_dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
}

/// Returns every object in the manifests as a `(file name, object)` pair.
fn objects() -> Vec<(String, Value)> {
    let mut objects = Vec::new();
    for file in files() {
        let name = file.file_name().unwrap().to_string_lossy().into_owned();
        let text = fs::read_to_string(&file).unwrap();
        for document in text.split("\n---\n") {
            objects.push((name.clone(), serde_saphyr::from_str(document).unwrap()));
        }
    }
    objects
}

/// Round-trips an object through its Kubernetes type, which drops unknown fields.
fn round_trip<T: DeserializeOwned + Serialize>(object: &Value) -> Value {
    serde_json::to_value(serde_json::from_value::<T>(object.clone()).unwrap()).unwrap()
}

#[test]
fn manifests_contain_no_unknown_fields() {
    let mut kinds = BTreeSet::new();
    for (file, object) in objects() {
        let kind = object["kind"].as_str().unwrap();
        let known_fields = match kind {
            "ClusterRole" => round_trip::<ClusterRole>(&object),
            "ClusterRoleBinding" => round_trip::<ClusterRoleBinding>(&object),
            "ConfigMap" => round_trip::<ConfigMap>(&object),
            "DaemonSet" => round_trip::<DaemonSet>(&object),
            "NetworkPolicy" => round_trip::<NetworkPolicy>(&object),
            "PriorityClass" => round_trip::<PriorityClass>(&object),
            "Role" => round_trip::<Role>(&object),
            "RoleBinding" => round_trip::<RoleBinding>(&object),
            "Service" => round_trip::<Service>(&object),
            "ServiceAccount" => round_trip::<ServiceAccount>(&object),
            // Skip the Prometheus operator's custom resources.
            "PrometheusRule" | "ServiceMonitor" => continue,
            other => panic!("{file} has an object of the unexpected kind {other}"),
        };
        assert_eq!(known_fields, object, "{file}");
        kinds.insert(kind.to_owned());
    }
    assert_eq!(kinds.len(), 10, "{kinds:?}");
}

#[test]
fn agent_accepts_settings_from_every_profile() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.toml");
    let mut modes = BTreeSet::new();
    for (name, object) in objects() {
        let annotations = &object["spec"]["template"]["metadata"]["annotations"];
        let Some(settings) = annotations["neighsteer/settings"].as_str() else {
            continue;
        };
        fs::write(&file, settings).unwrap();
        let output = Command::new(binary().unwrap())
            .args(["config", "show", "--output", "json", "--config"])
            .arg(&file)
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{name}: {printed}");
        let effective_settings: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
        let mode = effective_settings
            .iter()
            .find(|setting| setting["name"] == "mode")
            .unwrap();
        modes.insert(mode["value"].to_string());
    }
    assert_eq!(modes.len(), 3, "{modes:?}");
}

/// Returns whether a node with these labels meets the node affinity of a DaemonSet.
fn selects(daemon_set: &Value, labels: &[&str]) -> bool {
    let affinity = &daemon_set["spec"]["template"]["spec"]["affinity"]["nodeAffinity"];
    let terms = &affinity["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"];
    let holds = |expression: &Value| {
        let has_label = labels.contains(&expression["key"].as_str().unwrap());
        expression["operator"] == if has_label { "Exists" } else { "DoesNotExist" }
    };
    let mut terms = terms.as_array().unwrap().iter();
    terms.any(|term| {
        let expressions = term["matchExpressions"].as_array().unwrap();
        expressions.iter().all(holds)
    })
}

#[test]
fn labels_of_ovn_kubernetes_and_openshift_select_one_kind_of_agent() {
    let objects = objects();
    let (dpu, host) = ("k8s.ovn.org/dpu", "k8s.ovn.org/dpu-host");
    let openshift_dpu = "network.operator.openshift.io/dpu";
    let openshift_host = "network.operator.openshift.io/dpu-host";
    for (labels, expected_mode) in [
        (&[][..], "full"),
        (&["network.operator.openshift.io/smart-nic"], "full"),
        (&[dpu], "dpu"),
        (&[openshift_dpu], "dpu"),
        (&[dpu, openshift_dpu], "dpu"),
        (&[host], "dpu-host"),
        (&[openshift_host], "dpu-host"),
        (&[host, openshift_host], "dpu-host"),
    ] {
        let modes: BTreeSet<_> = objects
            .iter()
            .filter(|(_, object)| object["kind"] == "DaemonSet" && selects(object, labels))
            .filter_map(|(_, object)| object["spec"]["selector"]["matchLabels"]["mode"].as_str())
            .collect();
        assert_eq!(modes, BTreeSet::from([expected_mode]), "{labels:?}");
    }
}

#[test]
fn installation_page_names_every_manifest() {
    let page = include_str!("../../../docs/install.md");
    for file in files() {
        let name = file.file_name().unwrap().to_str().unwrap();
        assert!(page.contains(&format!("/manifests/{name})")), "{name}");
    }
}

/// Runs `kubectl` on `file` and returns its output, one line per object.
async fn kubectl(server: &ApiServer, verb: &[&str], file: &Path) -> Vec<String> {
    let output = tokio::process::Command::new("kubectl")
        .args(["--kubeconfig", &server.kubeconfig().display().to_string()])
        .args(["--cache-dir", "/dev/null"])
        .args(verb)
        .arg("--filename")
        .arg(file)
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8(output.stdout).unwrap();
    printed.lines().map(ToOwned::to_owned).collect()
}

#[tokio::test]
async fn every_profile_applies_idempotently_and_deletes_cleanly() {
    let server = ApiServer::start().await.unwrap();
    let mut applied = 0;
    for file in files() {
        // The mock server has no schemas. Another test validates the manifests against the
        // Kubernetes types.
        let apply = ["apply", "--validate=false"];
        let created = kubectl(&server, &apply, &file).await;
        assert!(
            created.iter().all(|line| line.ends_with(" created")),
            "{created:?}"
        );
        assert_eq!(server.created_paths().len(), created.len());
        let again = kubectl(&server, &apply, &file).await;
        assert!(
            again.iter().all(|line| line.ends_with(" unchanged")),
            "{again:?}"
        );
        kubectl(&server, &["delete", "--wait=false"], &file).await;
        assert_eq!(server.created_paths(), Vec::<String>::new());
        applied += created.len();
    }
    assert_eq!(applied, objects().len());
}
