//! Entry point for the `neighsteer` binary. The agent and commands live in the library crate.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    neighsteer::cli::main(neighsteer_commit::commit!())
}
