//! The entry point of `neighsteer`. The library of this package has the agent and the commands.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    neighsteer::cli::main_of(neighsteer_commit::commit!())
}
