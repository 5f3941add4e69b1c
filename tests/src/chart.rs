//! The agent's pod template, as read from the chart's rendered manifests.

use serde_json::Value;

const STEER: &str = include_str!("../../deploy/manifests/steer.yaml");
const OPENSHIFT: &str = include_str!("../../deploy/manifests/openshift.yaml");
const REMOVE: &str = include_str!("../../deploy/manifests/remove.yaml");

/// The pod of an agent.
#[derive(Debug)]
pub struct Pod(Value);

impl Pod {
    /// Returns the pod of a steering agent.
    #[must_use]
    pub fn steering() -> Self {
        Self::read(STEER)
    }

    /// Returns the pod with the values for OpenShift.
    #[must_use]
    pub fn on_openshift() -> Self {
        Self::read(OPENSHIFT)
    }

    /// Returns the pod that removes neighsteer from its node.
    #[must_use]
    pub fn for_removal() -> Self {
        Self::read(REMOVE)
    }

    fn read(manifest: &str) -> Self {
        let (daemon_set, _) = manifest.split_once("\n---\n").unwrap();
        let daemon_set: Value = serde_saphyr::from_str(daemon_set).unwrap();
        assert_eq!(daemon_set["kind"], "DaemonSet");
        Self(daemon_set["spec"]["template"].clone())
    }

    /// The agent's settings, which it finds in a file.
    #[must_use]
    pub fn settings(&self) -> &str {
        text(&self.0["metadata"]["annotations"]["neighsteer/settings"])
    }

    /// The arguments after the image's own entrypoint.
    #[must_use]
    pub fn arguments(&self) -> Vec<&str> {
        list(&self.container()["args"]).map(text).collect()
    }

    /// The arguments of the first init container.
    #[must_use]
    pub fn init_arguments(&self) -> Vec<&str> {
        list(&self.0["spec"]["initContainers"][0]["args"])
            .map(text)
            .collect()
    }

    /// All capabilities of the agent's container, such as `net_admin`.
    #[must_use]
    pub fn capabilities(&self) -> Vec<String> {
        let added = &self.container()["securityContext"]["capabilities"]["add"];
        list(added)
            .map(|capability| text(capability).to_lowercase())
            .collect()
    }

    /// The `hostPath` volumes, each as its host path and its mount path.
    #[must_use]
    pub fn host_folders(&self) -> Vec<(&str, &str)> {
        let volumes = list(&self.0["spec"]["volumes"]);
        let host_volumes = volumes.filter(|volume| volume["hostPath"].is_object());
        let mounts = host_volumes.flat_map(|volume| {
            let mounts = list(&self.container()["volumeMounts"]);
            let mounts = mounts.filter(|mount| mount["name"] == volume["name"]);
            mounts.map(|mount| (text(&volume["hostPath"]["path"]), text(&mount["mountPath"])))
        });
        mounts.collect()
    }

    fn container(&self) -> &Value {
        &self.0["spec"]["containers"][0]
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().unwrap().iter()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}
