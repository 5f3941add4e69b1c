//! A generic object store, with enough of the API for `kubectl apply` and `kubectl delete`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::http::Request;

/// The kinds that the chart renders: API group and version, resource name, kind, and whether it is
/// namespaced.
const KINDS: [(&str, &str, &str, bool); 12] = [
    ("v1", "configmaps", "ConfigMap", true),
    ("v1", "serviceaccounts", "ServiceAccount", true),
    ("v1", "services", "Service", true),
    ("apps/v1", "daemonsets", "DaemonSet", true),
    (RBAC, "clusterroles", "ClusterRole", false),
    (RBAC, "clusterrolebindings", "ClusterRoleBinding", false),
    (RBAC, "roles", "Role", true),
    (RBAC, "rolebindings", "RoleBinding", true),
    (NETWORKING, "networkpolicies", "NetworkPolicy", true),
    (SCHEDULING, "priorityclasses", "PriorityClass", false),
    (PROMETHEUS, "prometheusrules", "PrometheusRule", true),
    (PROMETHEUS, "servicemonitors", "ServiceMonitor", true),
];
const RBAC: &str = "rbac.authorization.k8s.io/v1";
const NETWORKING: &str = "networking.k8s.io/v1";
const SCHEDULING: &str = "scheduling.k8s.io/v1";
const PROMETHEUS: &str = "monitoring.coreos.com/v1";

/// The stored objects, keyed by URL path.
#[derive(Debug, Default)]
pub(super) struct Objects(pub(super) BTreeMap<String, Value>);

impl Objects {
    /// Returns the status and body of the response, or `None` if the request is not for this store.
    pub(super) fn answer(&mut self, request: &Request) -> Option<(u16, Value)> {
        let path = &*request.path;
        match &*request.method {
            "GET" => self
                .0
                .get(path)
                .cloned()
                .or_else(|| discovery(path))
                .map(|body| (200, body)),
            "POST" => {
                let is_served = KINDS.iter().any(|(group, name, _, is_namespaced)| {
                    let rest = path.strip_prefix(&root(group));
                    let rest = rest.and_then(|rest| rest.strip_suffix(name));
                    rest.is_some_and(|rest| rest.starts_with("/namespaces/") == *is_namespaced)
                });
                if !is_served {
                    return None;
                }
                let object: Value = serde_json::from_slice(&request.body).ok()?;
                let name = object["metadata"]["name"].as_str()?;
                self.0.insert(format!("{path}/{name}"), object.clone());
                Some((201, object))
            }
            "DELETE" => self.0.remove(path).map(|object| (200, object)),
            _ => None,
        }
    }
}

fn root(group: &str) -> String {
    if group.contains('/') {
        format!("/apis/{group}")
    } else {
        format!("/api/{group}")
    }
}

/// Returns the API discovery document for a path.
fn discovery(path: &str) -> Option<Value> {
    if path == "/api" {
        return Some(json!({"kind": "APIVersions", "versions": ["v1"]}));
    }
    if path == "/apis" {
        let groups = ["apps/v1", RBAC, NETWORKING, SCHEDULING, PROMETHEUS].map(|group| {
            let (name, version) = group.split_once('/').unwrap_or_default();
            let version = json!({"groupVersion": group, "version": version});
            json!({"name": name, "versions": [version], "preferredVersion": version})
        });
        return Some(json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}));
    }
    let (group, ..) = KINDS.iter().find(|(group, ..)| root(group) == path)?;
    let resources: Vec<Value> = KINDS
        .iter()
        .filter(|(kind_group, ..)| kind_group == group)
        .map(|(_, name, kind, is_namespaced)| {
            json!({
                "name": name, "singularName": "", "kind": kind, "namespaced": is_namespaced,
                "verbs": ["create", "delete", "get"],
            })
        })
        .collect();
    Some(json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group, "resources": resources,
    }))
}
