//! A mock cluster for the kubectl plugin: paginated lists, label selectors, RBAC and pod exec.

use std::{collections::BTreeMap, fmt, io, sync::Arc};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::spawn_blocking,
};

use super::{
    exec::Exec,
    forward,
    http::{Connection, Request, send_error, send_json},
};

const UNKNOWN_RESOURCE: &str = "the server could not find the requested resource";

type ExecHandler = dyn Fn(&str, &[&str]) -> Exec + Send + Sync;
type PortForwardHandler = dyn Fn(&str, u16, &str) -> Option<String> + Send + Sync;

/// A fixed set of objects, and the handlers for exec and port-forward requests.
pub struct Cluster {
    /// The objects, keyed by the URL path of their list.
    objects: BTreeMap<String, Vec<Value>>,
    exec_handler: Arc<ExecHandler>,
    /// Handles port-forward requests. Called with the pod name, port and request, and may block.
    /// Returning `None` simulates a closed port.
    pub port_forward_handler: Arc<PortForwardHandler>,
    /// The user's RBAC permissions. `None` allows everything.
    pub permissions: Option<Vec<Permission>>,
}

/// An RBAC permission to use one verb on one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The namespace, or `None` for a cluster-wide permission.
    pub namespace: Option<String>,
    /// The API verb, e.g. `list`.
    pub verb: String,
    /// The resource or subresource, e.g. `pods/exec`.
    pub resource: String,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cluster")
    }
}

impl Cluster {
    /// Creates an empty cluster. `exec_handler` handles exec requests: it receives the pod's name
    /// and the command line, and may block.
    pub fn new(exec_handler: impl Fn(&str, &[&str]) -> Exec + Send + Sync + 'static) -> Self {
        Self {
            objects: BTreeMap::new(),
            exec_handler: Arc::new(exec_handler),
            port_forward_handler: Arc::new(|_, _, _| None),
            permissions: None,
        }
    }

    /// Adds an object to the list at this path.
    pub fn add(&mut self, path: &str, object: Value) {
        self.objects
            .entry(path.to_owned())
            .or_default()
            .push(object);
    }

    /// Adds a node and a running `agent-NODE` pod like the one the Helm chart creates. Use
    /// `customise` to modify the pod.
    pub fn add_agent(&mut self, node: &str, customise: impl FnOnce(&mut Value)) {
        let mut pod = json!({
            "metadata": {"name": format!("agent-{node}"), "labels": {"k8s-app": "neighsteer", "mode": "full"}},
            "spec": {"nodeName": node, "containers": [{"name": "agent", "image": "neighsteer:0.1.0"}]},
            "status": {
                "phase": "Running",
                "conditions": [{"type": "Ready", "status": "True"}],
                "containerStatuses": [{"name": "agent", "state": {"running": {}}}],
            },
        });
        customise(&mut pod);
        self.add("/api/v1/namespaces/ovn-kubernetes/pods", pod);
        let metadata = json!({"name": node, "labels": {"kubernetes.io/hostname": node}});
        self.add(super::NODES, json!({"metadata": metadata}));
    }

    /// Responds to one request. Returns whether the connection stays open.
    pub(super) async fn answer<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        request: &Request,
        stream: &mut S,
    ) -> io::Result<Connection> {
        let segments: Vec<_> = request.path.split('/').skip(1).collect();
        let is_core_group = segments.first() == Some(&"api");
        // Skip `api/VERSION` or `apis/GROUP/VERSION`.
        let prefix_length = if is_core_group { 2 } else { 3 };
        let (namespace, resource_path) = match segments.get(prefix_length..).unwrap_or_default() {
            ["namespaces", namespace, rest @ ..] => (Some(*namespace), rest),
            rest => (None, rest),
        };
        let (required_verbs, resource): (&[&str], _) = match resource_path {
            [resource] => (&["list"], *resource),
            [resource, _] => (&["get"], *resource),
            ["pods", _, "exec"] => (&["get", "create"], "pods/exec"),
            ["pods", _, "portforward"] => (&["get", "create"], "pods/portforward"),
            _ => {
                return send_error(stream, 404, UNKNOWN_RESOURCE).await;
            }
        };

        if let Some(verb) = required_verbs
            .iter()
            .find(|verb| !self.allows(namespace, verb, resource))
        {
            let scope = namespace.map(|namespace| format!("in the namespace \"{namespace}\""));
            let message = format!(
                "{resource} is forbidden: User \"u\" cannot {verb} resource \"{resource}\" in \
                 API group \"\" {}",
                scope.as_deref().unwrap_or("at the cluster scope")
            );
            return send_error(stream, 403, &message).await;
        }

        let query: Vec<_> = form_urlencoded::parse(request.query.as_bytes())
            .into_owned()
            .collect();
        let query_values = |name: &str| {
            query
                .iter()
                .filter(|(key, _)| key == name)
                .map(|(_, value)| value.clone())
                .collect::<Vec<_>>()
        };
        match resource_path {
            ["pods", pod, "portforward"] => {
                let forward_handler = Arc::clone(&self.port_forward_handler);
                let pod = (*pod).to_owned();
                let port = query_values("ports")
                    .concat()
                    .parse()
                    .map_err(io::Error::other)?;
                forward::serve(stream, port, move |request| {
                    forward_handler(&pod, port, request)
                })
                .await
            }
            ["pods", pod, "exec"] => {
                let exec_handler = Arc::clone(&self.exec_handler);
                let pod = (*pod).to_owned();
                let argv = query_values("command");
                let run = move || {
                    let argv: Vec<_> = argv.iter().map(String::as_str).collect();
                    exec_handler(&pod, &argv)
                };
                spawn_blocking(run).await?.serve(stream).await
            }
            // Get one object by name.
            [_, name] => {
                let (list_path, _) = request.path.rsplit_once('/').unwrap_or_default();
                let mut objects = self.objects.get(list_path).into_iter().flatten();
                match objects.find(|object| object["metadata"]["name"] == *name) {
                    Some(object) => send_json(stream, 200, object).await,
                    None => {
                        send_error(stream, 404, &format!("{resource} \"{name}\" not found")).await
                    }
                }
            }
            // A custom resource without objects stands for a CRD that is not installed.
            _ if !is_core_group && !self.objects.contains_key(&request.path) => {
                send_error(stream, 404, UNKNOWN_RESOURCE).await
            }
            // List objects. The `continue` token is the index of the next object.
            _ => {
                let numeric_parameter = |name| {
                    query_values(name)
                        .first()
                        .and_then(|value| value.parse().ok())
                };
                let start = numeric_parameter("continue").unwrap_or(0);
                let limit = numeric_parameter("limit").unwrap_or(usize::MAX);
                let selector = query_values("labelSelector").concat();
                let page = self.page(&request.path, &selector, start, limit);
                send_json(stream, 200, &page).await
            }
        }
    }

    fn allows(&self, namespace: Option<&str>, verb: &str, resource: &str) -> bool {
        let grants = |permission: &Permission| {
            let is_in_scope =
                permission.namespace.is_none() || permission.namespace.as_deref() == namespace;
            is_in_scope && permission.verb == verb && permission.resource == resource
        };
        self.permissions
            .as_ref()
            .is_none_or(|permissions| permissions.iter().any(grants))
    }

    /// Returns one page of a list. `selector` supports only `KEY=VALUE` terms.
    fn page(&self, path: &str, selector: &str, start: usize, limit: usize) -> Value {
        let mut objects = self
            .objects
            .get(path)
            .into_iter()
            .flatten()
            .filter(|object| {
                selector
                    .split(',')
                    .filter_map(|term| term.split_once('='))
                    .all(|(key, value)| object["metadata"]["labels"][key] == value)
            })
            .skip(start);
        let items: Vec<_> = objects.by_ref().take(limit).collect();
        let metadata = match objects.next() {
            Some(_) => json!({"continue": (start + items.len()).to_string()}),
            None => json!({}),
        };
        json!({"metadata": metadata, "items": items})
    }
}
