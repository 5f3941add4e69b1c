//! Extracts the agent's pod template from the rendered Helm manifests, so that tests can use the
//! same settings, capabilities and mounts as a real deployment.

use serde_json::Value;

const STEER: &str = include_str!("../../deploy/manifests/steer.yaml");
const OPENSHIFT: &str = include_str!("../../deploy/manifests/openshift.yaml");
const REMOVE: &str = include_str!("../../deploy/manifests/remove.yaml");

/// The agent's pod template.
#[derive(Debug)]
pub struct Pod(Value);

impl Pod {
    /// Returns the template for a steering agent.
    #[must_use]
    pub fn steering() -> Self {
        Self::from_manifest(STEER)
    }

    /// Returns the template rendered with the OpenShift values.
    #[must_use]
    pub fn on_openshift() -> Self {
        Self::from_manifest(OPENSHIFT)
    }

    /// Returns the template for the pod that uninstalls neighsteer from a node.
    #[must_use]
    pub fn for_removal() -> Self {
        Self::from_manifest(REMOVE)
    }

    fn from_manifest(manifest: &str) -> Self {
        let (daemon_set, _) = manifest.split_once("\n---\n").unwrap();
        let daemon_set: Value = serde_saphyr::from_str(daemon_set).unwrap();
        assert_eq!(daemon_set["kind"], "DaemonSet");
        Self(daemon_set["spec"]["template"].clone())
    }

    /// Returns the contents of the agent's settings file.
    #[must_use]
    pub fn settings(&self) -> &str {
        expect_str(&self.0["metadata"]["annotations"]["neighsteer/settings"])
    }

    /// Returns the arguments passed to the image's entrypoint.
    #[must_use]
    pub fn arguments(&self) -> Vec<&str> {
        expect_array(&self.container()["args"])
            .map(expect_str)
            .collect()
    }

    /// Returns the first init container's arguments.
    #[must_use]
    pub fn init_arguments(&self) -> Vec<&str> {
        expect_array(&self.0["spec"]["initContainers"][0]["args"])
            .map(expect_str)
            .collect()
    }

    /// Returns the agent container's capabilities in lower case, e.g. `net_admin`.
    #[must_use]
    pub fn capabilities(&self) -> Vec<String> {
        let names = &self.container()["securityContext"]["capabilities"]["add"];
        expect_array(names)
            .map(|capability| expect_str(capability).to_lowercase())
            .collect()
    }

    /// Returns the `hostPath` volumes as `(host path, mount path)` pairs.
    #[must_use]
    pub fn host_folders(&self) -> Vec<(&str, &str)> {
        let mut folders = Vec::new();
        for volume in expect_array(&self.0["spec"]["volumes"]) {
            if !volume["hostPath"].is_object() {
                continue;
            }
            for mount in expect_array(&self.container()["volumeMounts"]) {
                if mount["name"] == volume["name"] {
                    let host_path = expect_str(&volume["hostPath"]["path"]);
                    folders.push((host_path, expect_str(&mount["mountPath"])));
                }
            }
        }
        folders
    }

    fn container(&self) -> &Value {
        &self.0["spec"]["containers"][0]
    }
}

fn expect_array(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().unwrap().iter()
}

fn expect_str(value: &Value) -> &str {
    value.as_str().unwrap()
}
