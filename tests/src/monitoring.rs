//! The queries of the chart's monitoring, and what an HTTP port answers.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    net::TcpStream,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde_json::Value;

use crate::lab::Namespace;

/// The folder.
#[must_use]
pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/helm/neighsteer/monitoring")
}

/// The queries of the dashboard and of the alert rules.
///
/// # Errors
/// If a file is missing or has another shape.
pub fn queries() -> anyhow::Result<Vec<String>> {
    let rules = fs::read_to_string(folder().join("rules.yaml"))?;
    let rules = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("expr: "));
    let dashboard = fs::read_to_string(folder().join("dashboard.json"))?;
    let dashboard: Value = serde_json::from_str(&dashboard)?;
    let panels = dashboard["panels"]
        .as_array()
        .context("a dashboard without panels")?;
    let targets = panels
        .iter()
        .filter_map(|panel| panel["targets"].as_array())
        .flatten();
    let queries = targets.filter_map(|target| target["expr"].as_str());
    Ok(rules.chain(queries).map(ToOwned::to_owned).collect())
}

/// What an HTTP server in a network namespace answers, with its head.
///
/// # Errors
/// If it does not answer.
pub fn http_get(namespace: &Namespace, port: &str, path: &str) -> io::Result<String> {
    let answer = namespace.enter(|| {
        let mut stream = TcpStream::connect(port)?;
        write!(stream, "GET {path} HTTP/1.0\r\nHost: {port}\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    });
    answer.map_err(io::Error::other)?
}
