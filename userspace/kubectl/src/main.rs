//! Entry point for `kubectl neighsteer`. The commands are implemented in the library crate.

fn main() -> std::process::ExitCode {
    neighsteer_kubectl::run(neighsteer_commit::commit!())
}
