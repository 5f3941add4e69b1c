//! Helpers that run external programs, and panic if they fail.

use std::process::Command;

/// Runs a program that must succeed; returns what it printed.
///
/// # Panics
/// When it cannot be run, or fails.
pub fn run(program: &str, arguments: &[&str]) -> String {
    stdout(Command::new(program).args(arguments))
}

/// Runs a command that must succeed; returns what it printed.
///
/// # Panics
/// When it cannot be run, or fails.
#[track_caller]
pub fn stdout(command: &mut Command) -> String {
    match command.output() {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).into_owned()
        }
        Ok(output) => panic!("{command:?}: {output:?}"),
        Err(error) => panic!("{command:?}: {error}"),
    }
}

/// Runs `ip`, which must succeed.
///
/// # Panics
/// When it fails.
pub fn ip(arguments: &[&str]) {
    run("ip", arguments);
}
