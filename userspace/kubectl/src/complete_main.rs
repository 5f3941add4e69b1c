//! The `kubectl_complete-neighsteer` binary, which kubectl runs for tab completion. It just
//! forwards its arguments to the plugin.

use std::{
    env,
    process::{Command, ExitCode},
};

fn main() -> ExitCode {
    let name = format!("kubectl-neighsteer{}", env::consts::EXE_SUFFIX);
    let plugin = env::current_exe()
        .map(|executable| executable.with_file_name(&name))
        .ok()
        .filter(|plugin| plugin.is_file());
    let mut command = Command::new(plugin.unwrap_or_else(|| name.into()));
    match command
        .arg("__complete")
        .args(env::args_os().skip(1))
        .status()
    {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}
