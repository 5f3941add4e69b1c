//! A generic object store, with enough of the API for `kubectl apply` and `kubectl delete`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::http::Request;

/// A resource type, as API discovery describes it.
struct Resource {
    group_version: &'static str,
    plural: &'static str,
    kind: &'static str,
    is_namespaced: bool,
}

const fn namespaced(
    group_version: &'static str,
    plural: &'static str,
    kind: &'static str,
) -> Resource {
    Resource {
        group_version,
        plural,
        kind,
        is_namespaced: true,
    }
}

const fn cluster_wide(
    group_version: &'static str,
    plural: &'static str,
    kind: &'static str,
) -> Resource {
    Resource {
        is_namespaced: false,
        ..namespaced(group_version, plural, kind)
    }
}

/// The resource types that the Helm chart renders.
const RESOURCES: [Resource; 12] = [
    namespaced("v1", "configmaps", "ConfigMap"),
    namespaced("v1", "serviceaccounts", "ServiceAccount"),
    namespaced("v1", "services", "Service"),
    namespaced("apps/v1", "daemonsets", "DaemonSet"),
    cluster_wide(RBAC, "clusterroles", "ClusterRole"),
    cluster_wide(RBAC, "clusterrolebindings", "ClusterRoleBinding"),
    namespaced(RBAC, "roles", "Role"),
    namespaced(RBAC, "rolebindings", "RoleBinding"),
    namespaced(NETWORKING, "networkpolicies", "NetworkPolicy"),
    cluster_wide(SCHEDULING, "priorityclasses", "PriorityClass"),
    namespaced(PROMETHEUS, "prometheusrules", "PrometheusRule"),
    namespaced(PROMETHEUS, "servicemonitors", "ServiceMonitor"),
];
const RBAC: &str = "rbac.authorization.k8s.io/v1";
const NETWORKING: &str = "networking.k8s.io/v1";
const SCHEDULING: &str = "scheduling.k8s.io/v1";
const PROMETHEUS: &str = "monitoring.coreos.com/v1";

/// The stored objects, keyed by URL path.
#[derive(Debug, Default)]
pub(super) struct Objects {
    pub(super) by_path: BTreeMap<String, Value>,
}

impl Objects {
    /// Returns the status and body of the response, or `None` if the request is not for this store.
    pub(super) fn answer(&mut self, request: &Request) -> Option<(u16, Value)> {
        let path = request.path.as_str();
        match request.method.as_str() {
            "GET" => self
                .by_path
                .get(path)
                .cloned()
                .or_else(|| discovery_document(path))
                .map(|body| (200, body)),
            "POST" => {
                let is_served = RESOURCES.iter().any(|resource| {
                    // The scope is `/namespaces/NAME/`, or `/` for a cluster-wide resource.
                    let scope = path
                        .strip_prefix(&url_prefix(resource.group_version))
                        .and_then(|rest| rest.strip_suffix(resource.plural));
                    scope.is_some_and(|scope| {
                        scope.starts_with("/namespaces/") == resource.is_namespaced
                    })
                });
                if !is_served {
                    return None;
                }
                let object: Value = serde_json::from_slice(&request.body).ok()?;
                let name = object["metadata"]["name"].as_str()?;
                self.by_path
                    .insert(format!("{path}/{name}"), object.clone());
                Some((201, object))
            }
            "DELETE" => self.by_path.remove(path).map(|object| (200, object)),
            _ => None,
        }
    }
}

fn url_prefix(group_version: &str) -> String {
    if group_version.contains('/') {
        format!("/apis/{group_version}")
    } else {
        format!("/api/{group_version}")
    }
}

/// Returns the API discovery document for a path.
fn discovery_document(path: &str) -> Option<Value> {
    if path == "/api" {
        return Some(json!({"kind": "APIVersions", "versions": ["v1"]}));
    }
    if path == "/apis" {
        let groups = ["apps/v1", RBAC, NETWORKING, SCHEDULING, PROMETHEUS].map(|group_version| {
            let (name, version) = group_version.split_once('/').unwrap_or_default();
            let version = json!({"groupVersion": group_version, "version": version});
            json!({"name": name, "versions": [version], "preferredVersion": version})
        });
        return Some(json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}));
    }

    let group_version = RESOURCES
        .iter()
        .map(|resource| resource.group_version)
        .find(|group_version| url_prefix(group_version) == path)?;
    let resources: Vec<Value> = RESOURCES
        .iter()
        .filter(|resource| resource.group_version == group_version)
        .map(|resource| {
            json!({
                "name": resource.plural, "singularName": "", "kind": resource.kind,
                "namespaced": resource.is_namespaced,
                "verbs": ["create", "delete", "get"],
            })
        })
        .collect();
    Some(json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": resources,
    }))
}
