//! Helpers for running subprocesses. Errors include the command line and the tail of its output.

use std::{
    io::{self, BufRead as _, BufReader},
    path::PathBuf,
    process::{Command, ExitStatus, Stdio},
};

use anyhow::{Context as _, bail, ensure};

use crate::progress::{self, Step};

/// How much of a failed program's output is shown.
const TAIL_LINES: usize = 30;

/// System binary directories that are often missing from an unprivileged user's PATH.
const SYSTEM_FOLDERS: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];

/// Searches for a program in PATH and the sbin directories.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(SYSTEM_FOLDERS.map(PathBuf::from))
        .map(|dir| dir.join(name))
        .find(|candidate| candidate.is_file())
}

/// Runs a program and returns what it wrote to standard output.
///
/// # Errors
/// Fails if the program cannot be started or exits unsuccessfully. The error includes its stderr.
pub(crate) fn capture(command: &mut Command) -> anyhow::Result<String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run {}", command_line(command)))?;
    if !output.status.success() {
        let status = output.status;
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!(
            "{} failed ({status}): {}",
            command_line(command),
            stderr.trim()
        );
    }
    String::from_utf8(output.stdout)
        .with_context(|| format!("{} printed text that is not UTF-8", command_line(command)))
}

/// Runs a program with inherited stdin, stdout and stderr.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<()> {
    let status = command
        .status()
        .with_context(|| format!("cannot run {}", command_line(command)))?;
    ensure_success(command, status, "")
}

/// Runs a program, showing its latest output line in the progress indicator.
///
/// # Errors
/// Fails if the program cannot be started or exits unsuccessfully. The error includes its last
/// output lines.
pub(crate) fn run_with_progress(command: &mut Command, step: &Step) -> anyhow::Result<()> {
    let mut output = String::new();
    let status = for_each_line(command, |line| {
        step.detail(line);
        output.extend([line, "\n"]);
    })?;
    ensure_success(command, status, &output)
}

/// Like [`run_with_progress`], but creates a new progress step.
pub(crate) fn run_step(text: impl Into<String>, command: &mut Command) -> anyhow::Result<()> {
    let step = progress::step(text);
    run_with_progress(command, &step)?;
    step.done();
    Ok(())
}

/// Runs a program and streams its combined stdout and stderr to a callback, line by line.
///
/// # Errors
/// Fails if the program cannot be started or its output cannot be read. The caller must check the
/// exit status.
pub(crate) fn for_each_line(
    command: &mut Command,
    mut on_line: impl FnMut(&str),
) -> anyhow::Result<ExitStatus> {
    let (reader, writer) = io::pipe().context("cannot make a pipe")?;
    let mut child = command
        .stdin(Stdio::null())
        .stdout(writer.try_clone().context("cannot clone the pipe")?)
        .stderr(writer)
        .spawn()
        .with_context(|| format!("cannot run {}", command_line(command)))?;
    // Drop the command's copies of the write end, or the reader would never see EOF.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    for bytes in BufReader::new(reader).split(b'\n') {
        let bytes = bytes
            .with_context(|| format!("cannot read the output of {}", command_line(command)))?;
        on_line(String::from_utf8_lossy(&bytes).trim_end());
    }
    child
        .wait()
        .with_context(|| format!("cannot wait for {}", command_line(command)))
}

fn ensure_success(command: &Command, status: ExitStatus, output: &str) -> anyhow::Result<()> {
    let last = tail(output, TAIL_LINES);
    ensure!(
        status.success(),
        "{} failed ({status}){last}",
        command_line(command)
    );
    Ok(())
}

/// Returns the last `max_lines` lines, each indented and preceded by a newline.
pub(crate) fn tail(text: &str, max_lines: usize) -> String {
    text.lines()
        .skip(text.lines().count().saturating_sub(max_lines))
        .map(|line| format!("\n  {}", line.trim_end()))
        .collect()
}

/// Formats a command line for messages. Multi-line scripts are elided.
pub(crate) fn command_line(command: &Command) -> String {
    let mut text = command.get_program().to_string_lossy().into_owned();
    for argument in command.get_args() {
        let argument = argument.to_string_lossy();
        text.push(' ');
        let is_script = argument.contains('\n');
        text.push_str(if is_script { "…" } else { &argument });
    }
    text
}
