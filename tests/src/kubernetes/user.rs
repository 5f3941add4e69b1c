//! The administrator's shell: it reaches only this cluster, and has none of the caller's settings for kubectl or Helm.

use std::{
    env,
    ffi::OsStr,
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::wait::until;
use crate::lab::Namespace;

/// The log of every command and its output, relative to the cluster's folder.
pub(super) const TRANSCRIPT: &str = "logs/commands.log";

pub(super) struct User {
    folder: PathBuf,
    network: Namespace,
}

/// The exit code and output of a command.
pub(super) struct CommandOutput {
    line: String,
    pub(super) code: Option<i32>,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

impl User {
    pub(super) fn new(folder: &Path, network: Namespace) -> Self {
        let folder = folder.to_owned();
        Self { folder, network }
    }

    /// The user's home folder.
    pub(super) fn home(&self) -> PathBuf {
        self.folder.join("home")
    }

    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut path = self.folder.join("bin").into_os_string();
        path.push(":");
        path.push(env::var_os("PATH").unwrap_or_default());
        let mut command = self.network.command(program);
        command
            .env_clear()
            .env("PATH", path)
            .env("HOME", self.home());
        command.envs(env::vars_os().filter(|(name, _)| name == "TERM" || name == "LANG"));
        command.env("KUBECONFIG", self.folder.join("kubeconfig"));
        command
    }

    /// Runs a line of shell, whatever its exit code.
    pub(super) fn attempt(&self, line: &str) -> Result<CommandOutput> {
        let output = self
            .command("sh")
            .args(["-ec", line])
            .stdin(Stdio::null())
            .output();
        let output = output.with_context(|| format!("cannot run `{line}`"))?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let stdout = text(&output.stdout);
        let stderr = text(&output.stderr);
        let file = self.folder.join(TRANSCRIPT);
        let log = File::options().create(true).append(true).open(&file);
        log.and_then(|mut log| writeln!(log, "$ {line}\n{stdout}{stderr}({})\n", output.status))
            .with_context(|| format!("cannot write {}", file.display()))?;
        let line = line.to_owned();
        let code = output.status.code();
        Ok(CommandOutput {
            line,
            code,
            stdout,
            stderr,
        })
    }

    /// Runs a line that must end with 0, and returns its output.
    pub(super) fn run(&self, line: &str) -> Result<String> {
        Ok(self.attempt(line)?.ending_with(0)?.stdout)
    }

    /// Repeats a line until it ends with 0.
    pub(super) fn until(&self, line: &str) -> Result<String> {
        until(&format!("`{line}`"), || self.run(line))
    }
}

impl CommandOutput {
    pub(super) fn ending_with(self, wanted: i32) -> Result<Self> {
        let Self {
            line,
            code,
            stdout,
            stderr,
        } = &self;
        let code = code.map_or("a signal".to_owned(), |code| code.to_string());
        ensure!(
            self.code == Some(wanted),
            "`{line}` ended with {code}, not {wanted}:\n{stdout}{stderr}"
        );
        Ok(self)
    }

    /// Fails unless the command has printed each of these texts.
    pub(super) fn printing(self, texts: &[&str]) -> Result<Self> {
        let Self {
            line,
            stdout,
            stderr,
            ..
        } = &self;
        for text in texts {
            ensure!(
                stdout.contains(text) || stderr.contains(text),
                "`{line}` did not print {text:?}:\n{stdout}{stderr}"
            );
        }
        Ok(self)
    }

    pub(super) fn json(&self) -> Result<Value> {
        let Self {
            line,
            stdout,
            stderr,
            ..
        } = self;
        serde_json::from_str(stdout)
            .with_context(|| format!("`{line}` printed no JSON:\n{stdout}{stderr}"))
    }
}
