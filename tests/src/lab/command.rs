//! Helpers for running Open vSwitch, OVN and iproute2 commands and capturing their output.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use super::error::{LabError, Result};

/// Runs a command to completion and returns what it wrote to standard output.
///
/// # Errors
/// If the command cannot be started, or exits with a non-zero code.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    run_with_input(command, "")
}

/// Like [`run`], but writes `input` to the command's stdin.
pub(crate) fn run_with_input(command: &mut Command, input: &str) -> Result<String> {
    let output = output(command, input)?;
    if !output.status.success() {
        return Err(LabError::Command {
            command: command_line(command),
            status: output.status,
            stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command to completion without checking its exit status.
pub(crate) fn output(command: &mut Command, input: &str) -> Result<Output> {
    let program = command.get_program().to_string_lossy().into_owned();
    let mut child = command
        .stdin(if input.is_empty() {
            Stdio::null()
        } else {
            Stdio::piped()
        })
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|source| LabError::Spawn {
            program: program.clone(),
            source,
        })?;
    if let Some(mut stdin) = child.stdin.take() {
        // Ignore write errors. A command that fails early closes stdin, and its exit status and
        // stderr will explain why.
        let _ = stdin.write_all(input.as_bytes());
    }
    child
        .wait_with_output()
        .map_err(LabError::io("wait for", program))
}

/// Formats a command line for error messages, truncating it if necessary.
fn command_line(command: &Command) -> String {
    const MAX_CHARS: usize = 400;

    let mut text = command.get_program().to_string_lossy().into_owned();
    for argument in command.get_args() {
        text.push(' ');
        text.push_str(&argument.to_string_lossy());
    }
    if let Some((cut, _)) = text.char_indices().nth(MAX_CHARS) {
        text.truncate(cut);
        text.push('…');
    }
    text
}
