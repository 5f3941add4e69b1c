//! Runs the plugin against a cluster of the test's own.

use std::{
    path::PathBuf,
    process::{Command, Output},
};

use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::apiserver::{ApiServer, Cluster};

/// An API server, and a home for the plugin that knows only that server.
pub struct Plugin {
    /// The API server.
    pub server: ApiServer,
    /// The plugin's current folder and home.
    pub folder: TempDir,
    stop: Option<(
        tokio::sync::oneshot::Sender<()>,
        std::thread::JoinHandle<()>,
    )>,
}

/// The exit code and output of the plugin.
#[derive(Debug)]
pub struct PluginOutput {
    /// The exit code; `None` after a signal.
    pub code: Option<i32>,
    /// The standard output.
    pub stdout: String,
    /// The standard error.
    pub stderr: String,
}

/// The plugin's executable.
pub fn binary() -> PathBuf {
    let deps = std::env::current_exe().unwrap();
    let binary = deps.parent().unwrap().with_file_name("kubectl-neighsteer");
    assert!(binary.is_file(), "run `cargo build --workspace` first");
    binary
}

impl Plugin {
    /// Starts an API server for the cluster.
    pub fn new(cluster: Cluster) -> Self {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime: Runtime = runtime.enable_all().build().unwrap();
        let server = runtime.block_on(ApiServer::start()).unwrap();
        server.serve_cluster(cluster);
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let thread = std::thread::spawn(move || drop(runtime.block_on(stopped)));
        Self {
            server,
            folder: tempfile::tempdir().unwrap(),
            stop: Some((stop, thread)),
        }
    }

    /// Builds a command whose environment has only this cluster, and no proxy.
    pub fn command(&self, program: impl Into<PathBuf>) -> Command {
        let mut command = Command::new(program.into());
        command.env_clear().current_dir(&self.folder);
        command.env("HOME", self.folder.path());
        command.env("KUBECONFIG", self.server.kubeconfig());
        command
    }

    /// Runs the plugin with arguments that are separated by spaces.
    pub fn run(&self, arguments: &str) -> PluginOutput {
        let mut command = self.command(binary());
        command.args(arguments.split(' ')).output().unwrap().into()
    }
}

impl Drop for Plugin {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.stop.take() {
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
    /// Checks the exit code, and that the output contains these texts. Runs of spaces count as one.
    pub fn check(&self, code: i32, texts: &[&str]) -> Result<(), String> {
        let all = format!("{}{}", self.stdout, self.stderr);
        let words = all
            .split(' ')
            .filter(|word| !word.is_empty())
            .collect::<Vec<_>>()
            .join(" ");
        match texts.iter().find(|text| !words.contains(**text)) {
            None if self.code == Some(code) => Ok(()),
            missing => Err(format!(
                "exit code {:?}, missing {missing:?}:\n{all}",
                self.code
            )),
        }
    }

    /// Panics if [`PluginOutput::check`] fails.
    #[track_caller]
    pub fn expect(self, code: i32, texts: &[&str]) -> Self {
        if let Err(error) = self.check(code, texts) {
            panic!("{error}");
        }
        println!("{}{}", self.stdout, self.stderr);
        self
    }

    /// The standard output, parsed.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}
