//! Helpers that run external programs, and panic if they fail.

use std::process::Command;

/// Runs a program and returns its stdout.
///
/// # Panics
/// If the program cannot be started or exits with an error.
pub fn run(program: &str, arguments: &[&str]) -> String {
    run_checked(Command::new(program).args(arguments))
}

/// Runs a command and returns its stdout.
///
/// # Panics
/// If the command cannot be started or exits with an error.
#[track_caller]
pub fn run_checked(command: &mut Command) -> String {
    match command.output() {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).into_owned()
        }
        Ok(output) => panic!("{command:?}: {output:?}"),
        Err(error) => panic!("{command:?}: {error}"),
    }
}

/// Runs `ip` with the given arguments.
///
/// # Panics
/// If `ip` fails.
pub fn ip(arguments: &[&str]) {
    run("ip", arguments);
}
