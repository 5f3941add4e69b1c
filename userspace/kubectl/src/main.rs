//! The entry point of `kubectl neighsteer`. The library of this package has the commands.

fn main() -> std::process::ExitCode {
    neighsteer_kubectl::run_of(neighsteer_commit::commit!())
}
