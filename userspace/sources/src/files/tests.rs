//! Tests for loading manifest files and picking up changes to them.

use std::{
    collections::BTreeSet, fs, net::IpAddr, os::unix::fs::symlink, path::Path, time::Duration,
};

use neighsteer_ovn::model::nodes::Inventory;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::*;
use crate::{
    SourceConfig,
    feed::{NodeFeed, SourceStatus},
    start,
};

const DEADLINE: Duration = Duration::from_secs(20);

fn node(name: &str, address: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
        "status": {"addresses": [{"type": "InternalIP", "address": address}]},
    })
}

fn node_list_json(nodes: &[(&str, &str)]) -> String {
    let items: Vec<Value> = nodes
        .iter()
        .map(|(name, address)| node(name, address))
        .collect();
    json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()
}

fn watch(path: &Path) -> NodeFeed {
    let files = ManifestSource {
        scan_interval: Duration::from_millis(50),
        ..ManifestSource::new(path.to_owned()).unwrap()
    };
    files.watch()
}

/// Formats each node as `name=address`.
fn addresses(inventory: &Inventory) -> BTreeSet<String> {
    inventory
        .nodes
        .iter()
        .map(|(name, node)| {
            let address: &IpAddr = node.internal_ips.first().unwrap();
            format!("{name}={address}")
        })
        .collect()
}

async fn wait_for_nodes(feed: &mut NodeFeed, wanted: &[&str]) {
    let wanted: BTreeSet<String> = wanted.iter().map(|&text| text.to_owned()).collect();
    let mut last = None;
    let wait = async {
        loop {
            last = feed.inventory().as_deref().map(addresses);
            if last.as_ref() == Some(&wanted) {
                return;
            }
            feed.changed().await.unwrap();
        }
    };
    if timeout(DEADLINE, wait).await.is_err() {
        panic!("wanted {wanted:?}, got {last:?}: {:?}", feed.status());
    }
}

async fn wait_for_status(
    feed: &NodeFeed,
    condition: impl Fn(&SourceStatus) -> bool,
) -> SourceStatus {
    let wait = async {
        while !condition(&feed.status()) {
            sleep(Duration::from_millis(10)).await;
        }
        feed.status()
    };
    let Ok(status) = timeout(DEADLINE, wait).await else {
        panic!("timed out; the last status was {:?}", feed.status());
    };
    status
}

/// Replaces a file via rename, as editors and configuration managers do.
fn replace_file(path: &Path, text: &str) {
    let new = path.with_extension("new");
    fs::write(&new, text).unwrap();
    fs::rename(&new, path).unwrap();
}

#[tokio::test]
async fn added_changed_and_removed_files_are_detected() {
    let directory = TempDir::new().unwrap();
    let path_of = |name: &str| directory.path().join(name);
    fs::write(
        path_of("a.json"),
        node_list_json(&[("a", "10.0.0.1"), ("b", "10.0.0.2")]),
    )
    .unwrap();
    fs::write(path_of("notes.txt"), "not a manifest").unwrap();
    fs::write(path_of(".hidden.yaml"), "no: [manifest").unwrap();
    let mut feed = watch(directory.path());
    wait_for_nodes(&mut feed, &["a=10.0.0.1", "b=10.0.0.2"]).await;

    fs::write(
        path_of("c.yaml"),
        "apiVersion: v1\nkind: Node\nmetadata: {name: c}\nstatus:\n  addresses:\n  \
         - type: InternalIP\n    address: fd00::3\n---\napiVersion: k8s.ovn.org/v1alpha1\n\
         kind: UplinkState\nmetadata: {name: u}\nspec: {uplinkName: blue, nodeName: c}\n",
    )
    .unwrap();
    wait_for_nodes(&mut feed, &["a=10.0.0.1", "b=10.0.0.2", "c=fd00::3"]).await;
    assert_eq!(&*feed.inventory().unwrap().uplinks["u"].uplink, "blue");
    replace_file(&path_of("a.json"), &node_list_json(&[("a", "10.0.0.9")]));
    wait_for_nodes(&mut feed, &["a=10.0.0.9", "c=fd00::3"]).await;

    fs::remove_file(path_of("c.yaml")).unwrap();
    wait_for_nodes(&mut feed, &["a=10.0.0.9"]).await;
    let status = wait_for_status(&feed, |status| status.nodes.current).await;
    assert!(status.synced);
    assert_eq!(status.last_error, None);
}

#[tokio::test]
async fn missing_file_is_read_once_created() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("nodes");
    let mut feed = watch(&path);
    let status = wait_for_status(&feed, |status| status.last_error.is_some()).await;
    assert!(
        status
            .last_error
            .unwrap()
            .starts_with(path.to_str().unwrap())
    );
    assert!(!status.synced);
    // An explicitly specified file is read regardless of its extension.
    fs::write(&path, node_list_json(&[("a", "10.0.0.1")])).unwrap();
    wait_for_nodes(&mut feed, &["a=10.0.0.1"]).await;

    replace_file(&path, &node_list_json(&[("a", "10.0.0.2")]));
    wait_for_nodes(&mut feed, &["a=10.0.0.2"]).await;
}

#[tokio::test]
async fn unparsable_file_keeps_previous_objects() {
    let directory = TempDir::new().unwrap();
    let path_of = |name: &str| directory.path().join(name);
    fs::write(path_of("a.yaml"), node_list_json(&[("a", "10.0.0.1")])).unwrap();
    fs::write(path_of("b.yaml"), node_list_json(&[("b", "10.0.0.2")])).unwrap();
    let mut feed = watch(directory.path());
    wait_for_nodes(&mut feed, &["a=10.0.0.1", "b=10.0.0.2"]).await;
    for broken in [
        "",
        "kind: [",
        "{\"kind\": \"List\", \"items\": [{\"kind\"",
        "7",
    ] {
        fs::write(path_of("a.yaml"), broken).unwrap();
        let path = path_of("a.yaml").display().to_string();
        let reports_broken_file = |status: &SourceStatus| {
            !status.nodes.current && status.last_error.as_ref().unwrap().contains(&path)
        };
        let failures = feed.status().nodes.failures;
        wait_for_status(&feed, reports_broken_file).await;
        // Changes in other files are still published.
        // The failure count only serves to make the address differ in each iteration.
        let address = format!("10.0.1.{failures}");
        replace_file(&path_of("b.yaml"), &node_list_json(&[("b", &address)]));
        wait_for_nodes(&mut feed, &["a=10.0.0.1", &format!("b={address}")]).await;
    }
}

#[tokio::test]
async fn first_sync_waits_for_every_file_to_parse() {
    let directory = TempDir::new().unwrap();
    let path_of = |name: &str| directory.path().join(name);
    fs::write(path_of("a.yaml"), node_list_json(&[("a", "10.0.0.1")])).unwrap();
    fs::write(path_of("b.yaml"), "kind: [").unwrap();
    let mut feed = watch(directory.path());
    let status = wait_for_status(&feed, |status| status.last_error.is_some()).await;
    assert!(!status.synced);
    assert_eq!(feed.inventory(), None);
    replace_file(&path_of("b.yaml"), &node_list_json(&[("b", "10.0.0.2")]));
    wait_for_nodes(&mut feed, &["a=10.0.0.1", "b=10.0.0.2"]).await;

    // After the first sync, a broken file does not block updates.
    fs::write(path_of("c.yaml"), "kind: [").unwrap();
    wait_for_status(&feed, |status| !status.nodes.current).await;

    replace_file(&path_of("a.yaml"), &node_list_json(&[("a", "10.0.0.9")]));
    wait_for_nodes(&mut feed, &["a=10.0.0.9", "b=10.0.0.2"]).await;
}

#[tokio::test]
async fn nodes_are_kept_if_all_files_are_removed() {
    let directory = TempDir::new().unwrap();
    let manifests = directory.path().join("manifests");
    fs::create_dir(&manifests).unwrap();
    fs::write(
        manifests.join("a.json"),
        node_list_json(&[("a", "10.0.0.1")]),
    )
    .unwrap();
    let mut feed = watch(&manifests);
    wait_for_nodes(&mut feed, &["a=10.0.0.1"]).await;

    fs::remove_file(manifests.join("a.json")).unwrap();
    let status = wait_for_status(&feed, |status| !status.nodes.current).await;
    assert!(status.last_error.unwrap().contains("no Node was found"));
    wait_for_nodes(&mut feed, &["a=10.0.0.1"]).await;

    fs::remove_dir(&manifests).unwrap();
    let failures = feed.status().nodes.failures;
    wait_for_status(&feed, |status| status.nodes.failures > failures).await;
    wait_for_nodes(&mut feed, &["a=10.0.0.1"]).await;

    fs::create_dir(&manifests).unwrap();
    fs::write(
        manifests.join("b.json"),
        node_list_json(&[("b", "10.0.0.2")]),
    )
    .unwrap();
    wait_for_nodes(&mut feed, &["b=10.0.0.2"]).await;
    wait_for_status(&feed, |status| status.nodes.current).await;
}

#[tokio::test]
async fn symlink_swap_is_published_atomically() {
    let directory = TempDir::new().unwrap();
    let path_of = |name: &str| directory.path().join(name);
    // Mimic the way kubelet lays out a mounted ConfigMap.
    for (version, address) in [("..1", "10.0.0.1"), ("..2", "10.0.0.2")] {
        fs::create_dir(path_of(version)).unwrap();
        for file in ["a", "b"] {
            let path = path_of(version).join(format!("{file}.json"));
            fs::write(path, node_list_json(&[(file, address)])).unwrap();
        }
    }
    symlink("..1", path_of("..data")).unwrap();
    symlink("..data/a.json", path_of("a.json")).unwrap();
    symlink("..data/b.json", path_of("b.json")).unwrap();
    let mut feed = watch(directory.path());
    wait_for_nodes(&mut feed, &["a=10.0.0.1", "b=10.0.0.1"]).await;

    symlink("..2", path_of("..data_tmp")).unwrap();
    fs::rename(path_of("..data_tmp"), path_of("..data")).unwrap();
    let next = timeout(DEADLINE, feed.changed()).await.unwrap().unwrap();
    let wanted = ["a=10.0.0.2", "b=10.0.0.2"].map(str::to_owned);
    assert_eq!(addresses(&next), BTreeSet::from(wanted));
}

#[tokio::test]
async fn change_to_symlink_target_is_detected() {
    let directory = TempDir::new().unwrap();
    let elsewhere = TempDir::new().unwrap();
    let target = elsewhere.path().join("nodes.json");
    fs::write(&target, node_list_json(&[("a", "10.0.0.1")])).unwrap();
    symlink(&target, directory.path().join("nodes.json")).unwrap();
    let mut feed = watch(directory.path());
    wait_for_nodes(&mut feed, &["a=10.0.0.1"]).await;

    replace_file(&target, &node_list_json(&[("a", "10.0.0.2")]));
    wait_for_nodes(&mut feed, &["a=10.0.0.2"]).await;
}

#[tokio::test]
async fn only_the_unnamed_or_duplicate_object_is_skipped() {
    let directory = TempDir::new().unwrap();
    let path_of = |name: &str| directory.path().join(name);
    fs::write(
        path_of("a.json"),
        node_list_json(&[("a", "10.0.0.1"), ("", "10.0.0.7")]),
    )
    .unwrap();
    fs::write(
        path_of("b.json"),
        node_list_json(&[("b", "10.0.0.2"), ("a", "10.0.0.3")]),
    )
    .unwrap();
    let mut feed = watch(directory.path());
    wait_for_nodes(&mut feed, &["a=10.0.0.1", "b=10.0.0.2"]).await;
    let status = wait_for_status(&feed, |status| status.nodes.bad_objects == 2).await;
    let error = status.last_error.unwrap();
    assert!(error.contains("Node a was skipped"), "{error}");
    let status = wait_for_status(&feed, |status| status.nodes.current).await;
    assert!(status.synced);
}

#[test]
fn special_file_is_rejected() {
    let path = PathBuf::from("/dev/null");
    let error = start(SourceConfig::Files(path)).unwrap_err();
    assert!(error.to_string().starts_with("/dev/null is neither"));
}

/// Loads `path` and returns the node names and warnings. The path is stripped from the warnings.
async fn read_once(path: &Path) -> (Vec<String>, Vec<String>) {
    let mut feed = watch(path);
    let inventory = timeout(DEADLINE, feed.changed()).await.unwrap().unwrap();
    let names = inventory.nodes.keys().map(ToString::to_string).collect();
    let warnings = feed
        .warnings()
        .into_iter()
        .map(|warning| warning.replace(path.to_str().unwrap(), ""));
    (names, warnings.collect())
}

fn yaml(kind: &str, name: &str) -> String {
    format!("apiVersion: v1\nkind: {kind}\nmetadata: {{name: {name}}}\n")
}

#[tokio::test]
async fn misspelled_and_unrelated_kinds_are_reported() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let objects = [
        yaml("Node", "worker-1"),
        yaml("node", "worker-2"),
        yaml("Pod", "p"),
    ];
    fs::write(&file, objects.join("---\n")).unwrap();
    let (names, warnings) = read_once(file.path()).await;
    assert_eq!(names, ["worker-1"]);
    assert_eq!(
        warnings,
        [
            ": 1 object was skipped because it is neither Node nor UplinkState",
            ": one Node was skipped: worker-2 has no `apiVersion: v1` and `kind: Node` in this \
             exact spelling"
        ]
    );
}

#[tokio::test]
async fn extensions_ignore_case_and_other_files_are_reported() {
    let directory = TempDir::new().unwrap();
    for name in [
        "worker-1.yaml",
        "worker-2.YAML",
        "worker-3.example.com",
        ".worker-4.yaml",
    ] {
        // Name each node after its file, without the extension.
        let node_name = &name[.."worker-1".len()];
        fs::write(directory.path().join(name), yaml("Node", node_name)).unwrap();
    }
    let (names, warnings) = read_once(directory.path()).await;
    assert_eq!(names, ["worker-1", "worker-2"]);
    assert_eq!(
        warnings,
        [
            "/worker-3.example.com is skipped: only regular files named *.yaml, *.yml or *.json are read"
        ]
    );
    for number in 0..100 {
        fs::write(directory.path().join(number.to_string()), "").unwrap();
    }
    let (_, warnings) = read_once(directory.path()).await;
    // Of the 101 skipped files, the first 20 are listed individually.
    assert_eq!(warnings[20..], ["81 more files or objects were skipped"]);
}

#[tokio::test]
async fn bare_node_array_is_accepted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, json!([node("worker-1", "10.0.0.1")]).to_string()).unwrap();
    let (names, warnings) = read_once(file.path()).await;
    assert_eq!(names, ["worker-1"]);
    assert!(warnings.is_empty(), "{warnings:?}");
}

#[tokio::test]
async fn initial_parse_error_includes_line_number() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "kind: Node\nmetadata: a: b\n").unwrap();
    let feed = watch(file.path());
    timeout(DEADLINE, feed.failed()).await.unwrap();
    let error = feed.status().last_error.unwrap();
    assert!(error.contains("not valid YAML"), "{error}");
    assert!(error.contains("line 2"), "{error}");
}

#[tokio::test]
async fn no_nodes_error_explains_why_node_was_skipped() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, yaml("node", "worker-2")).unwrap();
    let feed = watch(file.path());
    timeout(DEADLINE, feed.failed()).await.unwrap();
    let error = feed.status().last_error.unwrap();
    assert!(error.contains("no Node was found"), "{error}");
    assert!(
        error.contains("worker-2 has no `apiVersion: v1`"),
        "{error}"
    );
}
