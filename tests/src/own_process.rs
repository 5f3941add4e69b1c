//! For tests that measure their process's memory, to which other tests of the binary would add.

use std::{env, process::Command};

/// Set in a process that runs only one test.
const VARIABLE: &str = "NEIGHSTEER_TEST_OWN_PROCESS";

/// A command that runs only this test of the running binary. `test` is its name with its modules.
pub fn command(test: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", test, "--nocapture"]);
    command.env(VARIABLE, "1");
    command
}

/// Runs the calling test, whose name with its modules is `test`, in a process of its own, and panics if it fails there.
/// Returns `true` once it has passed there, and `false` in that process, where the caller goes on with the test.
#[must_use]
pub fn run(test: &str) -> bool {
    if env::var_os(VARIABLE).is_some() {
        return false;
    }
    let output = command(test).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    // A name that no test has would pass as well.
    let has_passed = output.status.success() && stdout.contains(" 1 passed");
    // `cargo xtask test` would count a second summary.
    let lines = stdout.lines();
    for line in lines.filter(|line| !line.starts_with("test result: ")) {
        println!("{line}");
    }
    assert!(has_passed, "{}", String::from_utf8_lossy(&output.stderr));
    true
}
