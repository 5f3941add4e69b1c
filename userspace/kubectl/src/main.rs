//! `kubectl neighsteer`.

fn main() -> std::process::ExitCode {
    neighsteer_kubectl::run_of(neighsteer_commit::commit!())
}
