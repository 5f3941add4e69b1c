//! Re-runs a test in a dedicated process. Tests that measure process memory need this, because
//! other tests in the same binary would skew the result.

use std::{env, process::Command};

/// The environment variable that marks the child process.
const CHILD_ENV_VAR: &str = "NEIGHSTEER_TEST_OWN_PROCESS";

/// Builds a command that runs a single test from the current binary. `test` must include the module
/// path.
pub fn command(test: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", test, "--nocapture"]);
    command.env(CHILD_ENV_VAR, "1");
    command
}

/// Re-runs the calling test in a child process, panicking if it fails. `test` must include the
/// module path.
///
/// Returns `true` in the parent once the child has passed. Returns `false` in the child, where the
/// caller should run the test body.
#[must_use]
pub fn passed_in_child(test: &str) -> bool {
    if env::var_os(CHILD_ENV_VAR).is_some() {
        return false;
    }
    let output = command(test).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    // Check the count too, since a filter that matches no tests also exits successfully.
    let has_passed = output.status.success() && stdout.contains(" 1 passed");
    // Omit the child's summary line, or `cargo xtask test` would count the test twice.
    for line in stdout
        .lines()
        .filter(|line| !line.starts_with("test result: "))
    {
        println!("{line}");
    }
    assert!(has_passed, "{}", String::from_utf8_lossy(&output.stderr));
    true
}
