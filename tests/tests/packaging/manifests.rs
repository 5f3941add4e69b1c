//! What the Helm chart renders is what Kubernetes and the agent take.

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

/// One for each profile, and one for what goes with any.
fn files() -> impl Iterator<Item = PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/manifests");
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().path())
}

/// The objects of all profiles, each with its file's name.
fn objects() -> Vec<(String, Value)> {
    let objects = files().flat_map(|file| {
        let name = file.file_name().unwrap().to_string_lossy().into_owned();
        let text = fs::read_to_string(&file).unwrap();
        let documents = text
            .split("\n---\n")
            .map(|text| serde_saphyr::from_str(text).unwrap());
        let documents: Vec<Value> = documents.collect();
        documents
            .into_iter()
            .map(move |object| (name.clone(), object))
    });
    objects.collect()
}

/// What Kubernetes' own type keeps of an object: a field that it does not know is gone.
fn kept<T: DeserializeOwned + Serialize>(object: &Value) -> Value {
    serde_json::to_value(serde_json::from_value::<T>(object.clone()).unwrap()).unwrap()
}

#[test]
fn kubernetes_knows_every_field_of_every_object() {
    let mut kinds = BTreeSet::new();
    for (file, object) in objects() {
        let kind = object["kind"].as_str().unwrap();
        let kept = match kind {
            "ClusterRole" => kept::<ClusterRole>(&object),
            "ClusterRoleBinding" => kept::<ClusterRoleBinding>(&object),
            "ConfigMap" => kept::<ConfigMap>(&object),
            "DaemonSet" => kept::<DaemonSet>(&object),
            "NetworkPolicy" => kept::<NetworkPolicy>(&object),
            "PriorityClass" => kept::<PriorityClass>(&object),
            "Role" => kept::<Role>(&object),
            "RoleBinding" => kept::<RoleBinding>(&object),
            "Service" => kept::<Service>(&object),
            "ServiceAccount" => kept::<ServiceAccount>(&object),
            // Custom resources of the Prometheus operator.
            "PrometheusRule" | "ServiceMonitor" => continue,
            other => panic!("{file}: {other}"),
        };
        assert_eq!(kept, object, "{file}");
        kinds.insert(kind.to_owned());
    }
    assert_eq!(kinds.len(), 10, "{kinds:?}");
}

#[test]
fn the_agent_takes_the_settings_of_every_profile() {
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
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{name}: {said}");
        let shown: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
        let mode = shown
            .iter()
            .find(|setting| setting["name"] == "mode")
            .unwrap();
        modes.insert(mode["value"].to_string());
    }
    assert_eq!(modes.len(), 3, "{modes:?}");
}

/// What `kubectl` says of each object.
async fn kubectl(server: &ApiServer, verb: &[&str], file: &Path) -> Vec<String> {
    let mut kubectl = tokio::process::Command::new("kubectl");
    kubectl
        .args(["--kubeconfig", &server.kubeconfig().display().to_string()])
        .args(["--cache-dir", "/dev/null"])
        .args(verb)
        .arg("--filename")
        .arg(file);
    let output = kubectl.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let said = String::from_utf8(output.stdout).unwrap();
    said.lines().map(ToOwned::to_owned).collect()
}

#[tokio::test]
async fn kubectl_applies_every_profile_finds_nothing_to_change_and_deletes_it() {
    let server = ApiServer::start().await.unwrap();
    let mut applied = 0;
    for file in files() {
        // The server has no schemas: another test holds the manifests against Kubernetes' own types.
        let apply = ["apply", "--validate=false"];
        let created = kubectl(&server, &apply, &file).await;
        assert!(
            created.iter().all(|line| line.ends_with(" created")),
            "{created:?}"
        );
        assert_eq!(server.created().len(), created.len());
        let again = kubectl(&server, &apply, &file).await;
        assert!(
            again.iter().all(|line| line.ends_with(" unchanged")),
            "{again:?}"
        );
        kubectl(&server, &["delete", "--wait=false"], &file).await;
        assert_eq!(server.created(), [""; 0]);
        applied += created.len();
    }
    assert_eq!(applied, objects().len());
}
