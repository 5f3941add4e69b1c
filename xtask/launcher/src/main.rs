//! The entry point of `cargo xtask`: reports missing prerequisites, and starts xtask on the host or
//! in a container.
#![forbid(unsafe_code)]

mod container;
mod needs;
mod privileges;

use std::{
    env, fs,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, ExitCode},
};

use crate::{
    needs::{Debian, Prerequisites, Root},
    privileges::MissingPrivilege,
};

fn main() -> ExitCode {
    match command() {
        Ok(mut command) => {
            // Use exec, so that the terminal's signals reach the lab, which cleans up after itself.
            let error = command.args(env::args_os().skip(1)).exec();
            let program = command.get_program().display();
            eprintln!("error: cannot run {program}: {error}");
        }
        Err(errors) => {
            for error in errors {
                eprintln!("error: {error}");
            }
            eprintln!("\n{}", privileges::UNPRIVILEGED_HINT);
        }
    }
    ExitCode::FAILURE
}

/// Returns the command that starts xtask, or an error message for each missing prerequisite.
fn command() -> Result<Command, Vec<String>> {
    let args: Vec<_> = env::args_os()
        .skip(1)
        .map(|arg| arg.display().to_string())
        .collect();
    let args: Vec<_> = args.iter().map(String::as_str).collect();
    let needs = Prerequisites::for_command(&args);
    let command_line = format!("cargo xtask {}", args.join(" "));
    let needs_linux = needs.debian == Debian::Required || args.first() == Some(&"test");
    if needs_linux && !cfg!(target_os = "linux") {
        return Err(vec![format!(
            "`{command_line}` needs Linux: run it in a virtual machine"
        )]);
    }

    let mut errors = Vec::new();
    let missing_privilege = if needs.root == Root::NotNeeded {
        None
    } else {
        MissingPrivilege::detect()
    };
    if needs.root == Root::Required
        && let Some(missing) = &missing_privilege
    {
        errors.push(missing.error(&command_line));
    }

    let needs_container =
        needs.debian != Debian::NotNeeded && !container::is_disabled() && !is_debian();
    if needs_container {
        if errors.is_empty() {
            let is_privileged = needs.root != Root::NotNeeded && missing_privilege.is_none();
            match container::prepare(is_privileged) {
                Ok(command) => return Ok(command),
                Err(error) if needs.debian == Debian::Preferred => eprintln!("warning: {error}"),
                Err(error) => errors.push(error),
            }
        } else {
            // Only check that an engine is installed. It may deny this user access but still work
            // for root.
            errors.extend(container::installed_engines().err());
        }
    }

    if errors.is_empty() {
        let mut command = host_command();
        if let Some(missing) = &missing_privilege {
            command.env(privileges::MISSING_PRIVILEGES_ENV, missing.name());
        }
        Ok(command)
    } else {
        Err(errors)
    }
}

/// Returns `true` if apt can fetch Debian packages. Ubuntu doesn't qualify, as it uses a different
/// archive.
fn is_debian() -> bool {
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let runs = |program| container::probe(program, "--version").is_ok();
    release.lines().any(|line| line == "ID=debian")
        && Path::new("/usr/share/keyrings/debian-archive-keyring.gpg").is_file()
        && ["apt-get", "dpkg", "dpkg-deb"].into_iter().all(runs)
}

fn host_command() -> Command {
    if env::current_exe().is_ok_and(|launcher| !launcher.with_file_name("xtask").exists()) {
        eprintln!("… building xtask, which takes about a minute");
    }
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["run", "--quiet", "--package", "xtask", "--"]);
    cargo
}
