//! Helpers for testing the Helm chart's dashboard and alert rules against a real Prometheus server,
//! including a minimal HTTP client.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    net::TcpStream,
    path::{Path, PathBuf},
    process::Child,
};

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::lab::{Lab, Namespace};

/// Returns the directory containing the chart's dashboard and alert rules.
#[must_use]
pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/helm/neighsteer/monitoring")
}

/// Extracts all PromQL queries from the dashboard and the alert rules.
///
/// # Errors
/// If a file is missing or malformed.
pub fn queries() -> anyhow::Result<Vec<String>> {
    let rules_yaml = fs::read_to_string(folder().join("rules.yaml"))?;
    let alert_queries = rules_yaml
        .lines()
        .filter_map(|line| line.trim().strip_prefix("expr: "));
    let dashboard = fs::read_to_string(folder().join("dashboard.json"))?;
    let dashboard: Value = serde_json::from_str(&dashboard)?;
    let panels = dashboard["panels"]
        .as_array()
        .context("dashboard is missing `panels`")?;
    let panel_queries = panels
        .iter()
        .filter_map(|panel| panel["targets"].as_array())
        .flatten()
        .filter_map(|target| target["expr"].as_str());
    Ok(alert_queries
        .chain(panel_queries)
        .map(ToOwned::to_owned)
        .collect())
}

/// Sends a GET request from inside `namespace` and returns the raw response, including headers.
///
/// # Errors
/// If the server does not respond.
pub fn http_get(namespace: &Namespace, address: &str, path: &str) -> io::Result<String> {
    namespace
        .enter(|| {
            let mut stream = TcpStream::connect(address)?;
            write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
            let mut response = String::new();
            stream.read_to_string(&mut response)?;
            Ok(response)
        })
        .map_err(io::Error::other)?
}

/// A Prometheus server running in the node's namespace. It scrapes the agent once per second and
/// evaluates the chart's alert rules.
#[derive(Debug)]
pub struct Prometheus {
    child: Child,
    namespace: Namespace,
}

impl Prometheus {
    const ADDRESS: &str = "127.0.0.1:9490";

    /// Starts Prometheus, scraping the agent's `--http` address.
    ///
    /// # Errors
    /// If Prometheus fails to start.
    pub fn start(lab: &Lab, agent_address: &str) -> anyhow::Result<Self> {
        let data = lab.directory().join("prometheus");
        fs::create_dir(&data)?;
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [folder().join("rules.yaml")],
            "scrape_configs": [{"job_name": "neighsteer", "static_configs": [{"targets": [agent_address]}]}],
        });
        let file = data.join("prometheus.yml");
        fs::write(&file, config.to_string())?;
        let mut command = lab.node_netns().command("prometheus");
        command.arg(format!("--config.file={}", file.display()));
        command.arg(format!("--storage.tsdb.path={}", data.display()));
        command.arg(format!("--web.listen-address={}", Self::ADDRESS));
        command.stderr(fs::File::create(data.join("log"))?);
        Ok(Self {
            child: command.spawn().context("cannot start Prometheus")?,
            namespace: lab.node_netns().clone(),
        })
    }

    /// Runs an instant query and returns the resulting series.
    ///
    /// # Errors
    /// If Prometheus does not respond, or rejects the query.
    pub fn query(&self, expr: &str) -> anyhow::Result<Vec<Value>> {
        let encoded: String = expr.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let path = format!("/api/v1/query?query={encoded}");
        let response = http_get(&self.namespace, Self::ADDRESS, &path)?;
        let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        let mut body: Value = serde_json::from_str(body).with_context(|| response.clone())?;
        serde_json::from_value(body["data"]["result"].take())
            .with_context(|| format!("{expr}: {response}"))
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _already_gone = self.child.kill();
        let _already_gone = self.child.wait();
    }
}
