//! A harness for running the kubectl plugin against a per-test API server.

use std::{
    path::PathBuf,
    process::{Command, Output},
};

use serde_json::Value;
use tempfile::TempDir;

use crate::apiserver::{ApiServer, Cluster};

/// A test API server and an isolated environment that points the plugin at it.
pub struct Plugin {
    /// The API server.
    pub server: ApiServer,
    /// The plugin's working directory and `HOME`.
    pub folder: TempDir,
    runtime_thread: Option<RuntimeThread>,
}

/// The thread that drives the API server. It exits when `stop` is dropped.
struct RuntimeThread {
    stop: tokio::sync::oneshot::Sender<()>,
    thread: std::thread::JoinHandle<()>,
}

/// The exit code and output of the plugin.
#[derive(Debug)]
pub struct PluginOutput {
    /// The exit code, or `None` if the plugin was killed by a signal.
    pub code: Option<i32>,
    /// Captured stdout.
    pub stdout: String,
    /// Captured stderr.
    pub stderr: String,
}

/// Returns the path to the plugin binary.
pub fn binary() -> PathBuf {
    let test_exe = std::env::current_exe().unwrap();
    let binary = test_exe
        .parent()
        .unwrap()
        .with_file_name("kubectl-neighsteer");
    assert!(binary.is_file(), "run `cargo build --workspace` first");
    binary
}

impl Plugin {
    /// Starts an API server for the cluster.
    pub fn new(cluster: Cluster) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let server = runtime.block_on(ApiServer::start()).unwrap();
        server.serve_cluster(cluster);
        let (stop, stop_rx) = tokio::sync::oneshot::channel();
        let thread = std::thread::spawn(move || drop(runtime.block_on(stop_rx)));
        Self {
            server,
            folder: tempfile::tempdir().unwrap(),
            runtime_thread: Some(RuntimeThread { stop, thread }),
        }
    }

    /// Builds a command with a clean environment, so that it only sees the test cluster and does
    /// not inherit proxy settings.
    pub fn command(&self, program: impl Into<PathBuf>) -> Command {
        let mut command = Command::new(program.into());
        command.env_clear().current_dir(&self.folder);
        command.env("HOME", self.folder.path());
        command.env("KUBECONFIG", self.server.kubeconfig());
        command
    }

    /// Runs the plugin with space-separated `arguments`.
    pub fn run(&self, arguments: &str) -> PluginOutput {
        let mut command = self.command(binary());
        command.args(arguments.split(' ')).output().unwrap().into()
    }
}

impl Drop for Plugin {
    fn drop(&mut self) {
        if let Some(RuntimeThread { stop, thread }) = self.runtime_thread.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

impl From<Output> for PluginOutput {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

impl PluginOutput {
    /// Checks the exit code and that the output contains every string in `fragments`. Repeated
    /// spaces in the output are collapsed first.
    pub fn check(&self, code: i32, fragments: &[&str]) -> Result<(), String> {
        let raw_output = format!("{}{}", self.stdout, self.stderr);
        let normalised_output = raw_output
            .split(' ')
            .filter(|word| !word.is_empty())
            .collect::<Vec<_>>()
            .join(" ");
        let missing = fragments
            .iter()
            .find(|fragment| !normalised_output.contains(**fragment));
        if missing.is_none() && self.code == Some(code) {
            return Ok(());
        }
        Err(format!(
            "exit code {:?} (expected {code}), missing text {missing:?}:\n{raw_output}",
            self.code
        ))
    }

    /// Panics if [`PluginOutput::check`] fails.
    #[track_caller]
    pub fn expect(self, code: i32, fragments: &[&str]) -> Self {
        if let Err(error) = self.check(code, fragments) {
            panic!("{error}");
        }
        println!("{}{}", self.stdout, self.stderr);
        self
    }

    /// Parses stdout as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}
