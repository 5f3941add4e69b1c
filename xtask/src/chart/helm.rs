//! Wraps the Helm commands that work without a cluster: `lint`, `package` and `template`.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use crate::{exec, setup, workspace::Workspace};

/// The suffix that matches every template path.
pub(super) const ALL_TEMPLATES: &str = "";

/// A manifest cannot ask the cluster for its version, so it must work on the oldest supported one.
const OLDEST_KUBERNETES: &str = "1.30.0";

/// Values for a chart: later ones override earlier ones, as on Helm's command line.
#[derive(Clone, Debug)]
pub(crate) enum Values {
    /// A YAML file.
    File(PathBuf),
    /// A JSON object.
    Json(Value),
}

/// The path to the pinned Helm binary.
pub(crate) struct Helm {
    binary: PathBuf,
}

impl Helm {
    /// Fetches Helm if it is missing.
    pub(crate) fn new(workspace: &Workspace) -> anyhow::Result<Self> {
        let binary = setup::conda::HELM.ensure(workspace)?;
        Ok(Self { binary })
    }

    /// Runs `helm lint`, and fails on errors and warnings.
    pub(crate) fn lint(&self, chart: &Path) -> anyhow::Result<()> {
        let mut lint = Command::new(&self.binary);
        exec::run(lint.args(["lint", "--strict", "--quiet"]).arg(chart))
    }

    /// Writes the chart as `NAME-VERSION.tgz` into a directory.
    pub(crate) fn package(&self, chart: &Path, dir: &Path) -> anyhow::Result<()> {
        let mut package = Command::new(&self.binary);
        package.arg("package").arg(chart).arg("--destination");
        exec::capture(package.arg(dir)).map(drop)
    }

    /// Renders every template in the chart.
    pub(crate) fn render(&self, chart: &Path, values: &[Values]) -> anyhow::Result<String> {
        self.render_matching(chart, values, ALL_TEMPLATES)
    }

    /// Renders the chart and returns the output from templates ending in `suffix`, sorted by
    /// template path.
    ///
    /// # Errors
    /// Fails if the schema or a template rejects the values.
    pub(crate) fn render_matching(
        &self,
        chart: &Path,
        values: &[Values],
        suffix: &str,
    ) -> anyhow::Result<String> {
        let output = self.render_for(OLDEST_KUBERNETES, chart, values)?;
        Ok(manifest(&output, suffix))
    }

    /// Renders every template for a cluster that has this version of Kubernetes.
    pub(crate) fn render_for(
        &self,
        kubernetes: &str,
        chart: &Path,
        values: &[Values],
    ) -> anyhow::Result<String> {
        let mut helm = Command::new(&self.binary);
        helm.args(["template", "--namespace=ovn-kubernetes", "neighsteer"]);
        helm.arg(chart);
        for values in values {
            match values {
                Values::File(file) => helm.arg("--values").arg(file),
                Values::Json(object) => helm.arg("--set-json").arg(object.to_string()),
            };
        }
        exec::capture(helm.args(["--kube-version", kubernetes]))
    }
}

/// Filters and sorts Helm's output. The `# Source:` lines are stripped because they differ in a
/// subchart.
fn manifest(output: &str, suffix: &str) -> String {
    let mut objects: Vec<_> = output
        .split("---\n# Source: ")
        .filter_map(|document| document.split_once('\n'))
        .collect();
    objects.retain(|(path, text)| path.ends_with(suffix) && !text.trim().is_empty());
    objects.sort_by_key(|(path, _)| *path);
    let bodies: Vec<_> = objects.iter().map(|(_, text)| text.trim()).collect();
    bodies.join("\n---\n") + "\n"
}
