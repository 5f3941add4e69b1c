//! `kubectl neighsteer`.

fn main() -> std::process::ExitCode {
    neighsteer_kubectl::run()
}
