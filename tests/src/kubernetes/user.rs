//! Runs shell commands as the cluster administrator. Commands can only reach the test cluster and
//! don't inherit the caller's kubectl or Helm configuration.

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

use super::wait::retry_until;
use crate::lab::Namespace;

/// Log file for all commands and their output, relative to the cluster directory.
pub(super) const TRANSCRIPT: &str = "logs/commands.log";

pub(super) struct User {
    directory: PathBuf,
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
    pub(super) fn new(directory: &Path, network: Namespace) -> Self {
        let directory = directory.to_owned();
        Self { directory, network }
    }

    /// Returns the user's home directory.
    pub(super) fn home(&self) -> PathBuf {
        self.directory.join("home")
    }

    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut path = self.directory.join("bin").into_os_string();
        path.push(":");
        path.push(env::var_os("PATH").unwrap_or_default());
        let mut command = self.network.command(program);
        command
            .env_clear()
            .env("PATH", path)
            .env("HOME", self.home());
        command.envs(env::vars_os().filter(|(name, _)| name == "TERM" || name == "LANG"));
        command.env("KUBECONFIG", self.directory.join("kubeconfig"));
        command
    }

    /// Runs a shell command without checking its exit code.
    pub(super) fn run_unchecked(&self, line: &str) -> Result<CommandOutput> {
        let output = self
            .command("sh")
            .args(["-ec", line])
            .stdin(Stdio::null())
            .output()
            .with_context(|| format!("cannot run `{line}`"))?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let stdout = text(&output.stdout);
        let stderr = text(&output.stderr);

        let file = self.directory.join(TRANSCRIPT);
        File::options()
            .create(true)
            .append(true)
            .open(&file)
            .and_then(|mut log| writeln!(log, "$ {line}\n{stdout}{stderr}({})\n", output.status))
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

    /// Runs a shell command and returns its stdout, failing on a non-zero exit code.
    pub(super) fn run(&self, line: &str) -> Result<String> {
        Ok(self.run_unchecked(line)?.expect_exit(0)?.stdout)
    }

    /// Retries a shell command until it succeeds.
    pub(super) fn run_until_success(&self, line: &str) -> Result<String> {
        retry_until(&format!("`{line}`"), || self.run(line))
    }
}

impl CommandOutput {
    pub(super) fn expect_exit(self, expected: i32) -> Result<Self> {
        let Self {
            line,
            code,
            stdout,
            stderr,
        } = &self;
        let code = code.map_or("a signal".to_owned(), |code| code.to_string());
        ensure!(
            self.code == Some(expected),
            "`{line}` exited with {code}, expected {expected}:\n{stdout}{stderr}"
        );
        Ok(self)
    }

    /// Checks that each of the given strings appears in stdout or stderr.
    pub(super) fn expect_output(self, fragments: &[&str]) -> Result<Self> {
        let Self {
            line,
            stdout,
            stderr,
            ..
        } = &self;
        for text in fragments {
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
