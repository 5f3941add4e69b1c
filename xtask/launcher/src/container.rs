//! Runs `cargo xtask` in a podman or docker container built from the Containerfile's `tools` stage.

use std::{
    env, fs,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
    process::Command,
};

/// Environment variable that selects the container engine. `none` runs everything on the host.
const ENGINE_VARIABLE: &str = "CONTAINER_ENGINE";
/// Environment variable that overrides the base image. The build argument has the same name.
const BUILDER_VARIABLE: &str = "BUILDER_IMAGE";
const IMAGE: &str = "localhost/neighsteer-tools";
/// Environment variables with these prefixes (ignoring case) are passed to the container.
const INHERITED_PREFIXES: [&str; 9] = [
    "CARGO_BUILD_JOBS",
    "CARGO_INCREMENTAL",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NEIGHSTEER_LAB_",
    "NO_COLOR",
    "NO_PROXY",
    "PROPTEST_",
    "RUST_BACKTRACE",
];

pub(crate) fn is_disabled() -> bool {
    env::var(ENGINE_VARIABLE).is_ok_and(|engine| engine == "none")
}

/// Runs a program silently. On failure, the error includes its stderr.
pub(crate) fn probe(program: &str, argument: &str) -> Result<(), String> {
    let reason = match Command::new(program).arg(argument).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(format!("`{program} {argument}` failed: {reason}"))
}

/// Returns the installed container engines, or an error if there are none.
pub(crate) fn installed_engines() -> Result<Vec<String>, String> {
    let mut engines = match env::var(ENGINE_VARIABLE) {
        Ok(engine) if !engine.is_empty() => vec![engine],
        _ => vec!["podman".to_owned(), "docker".to_owned()],
    };
    let names = engines.join(" or ");
    engines.retain(|engine| probe(engine, "--version").is_ok());
    if engines.is_empty() {
        return Err(format!(
            "this command needs {names} on systems other than Debian"
        ));
    }
    Ok(engines)
}

fn working_engine() -> Result<String, String> {
    let mut error =
        "this command needs a working podman or docker on systems other than Debian".to_owned();
    for engine in installed_engines()? {
        match probe(&engine, "ps") {
            Ok(()) => return Ok(engine),
            Err(reason) => error += &format!("\n  {reason}"),
        }
    }
    Err(error)
}

/// Builds the image, and returns the command that starts xtask in it.
pub(crate) fn prepare(is_privileged: bool) -> Result<Command, String> {
    let engine = working_engine()?;
    let (repo, target) =
        repo_and_target_dirs().ok_or("cannot find the repository: run `cargo xtask` inside it")?;
    let kind = if is_privileged { "privileged " } else { "" };
    eprintln!("… using a {kind}{engine} container, because this host lacks Debian's apt");
    build(&engine, &repo)?;

    let mut run = Command::new(engine);
    run.args(["run", "--rm", "--network=host", "--pids-limit=-1"]);
    // Relabelling the repository for SELinux would change the user's files.
    run.arg("--security-opt=label=disable");
    // `rpm --root` and the image check both call chroot.
    run.arg(if is_privileged {
        "--privileged"
    } else {
        "--cap-add=SYS_CHROOT"
    });
    if io::stdin().is_terminal() && io::stdout().is_terminal() {
        run.args(["--interactive", "--tty"]);
    }

    for (host_dir, container_dir) in [
        (repo.clone(), repo.clone()),
        // Binaries built on the host may need a newer C library than the container has.
        (target.join("container"), repo.join("target")),
        (target.join("package"), repo.join("target/package")),
        (target.join("crates"), "/usr/local/cargo/registry".into()),
    ] {
        fs::create_dir_all(&host_dir)
            .map_err(|error| format!("cannot create {}: {error}", host_dir.display()))?;
        run.arg(format!(
            "--volume={}:{}",
            host_dir.display(),
            container_dir.display()
        ));
    }

    for (name, _) in env::vars_os() {
        let upper = name.to_string_lossy().to_uppercase();
        if upper == "CI"
            || INHERITED_PREFIXES
                .iter()
                .any(|prefix| upper.starts_with(prefix))
        {
            run.arg("--env").arg(name);
        }
    }
    run.arg(format!("--env={ENGINE_VARIABLE}=none"));
    run.arg("--workdir").arg(repo);
    // tini reaps the lab daemons. `--init` relies on a helper that some podman installations lack.
    run.args([IMAGE, "tini", "-g", "--", "cargo", "xtask"]);
    Ok(run)
}

/// Returns the repository root and cargo's target directory.
fn repo_and_target_dirs() -> Option<(PathBuf, PathBuf)> {
    let grandparent = |path: PathBuf| Some(path.parent()?.parent()?.to_owned());
    let repo = grandparent(env::var_os("CARGO_MANIFEST_DIR")?.into())?;
    let target = grandparent(env::current_exe().ok()?)?;
    Some((repo, target))
}

fn build(engine: &str, repo: &Path) -> Result<(), String> {
    let mut build = Command::new(engine);
    build.args(["build", "--network=host", "--target=tools", "--tag", IMAGE]);
    if cfg!(target_arch = "aarch64") {
        build.arg("--build-arg=BUILDER_PLATFORM=linux/arm64");
    }
    if let Ok(image) = env::var(BUILDER_VARIABLE) {
        build.arg(format!("--build-arg={BUILDER_VARIABLE}={image}"));
    }
    // Keep stdout free for the command's result, which may be JSON.
    match build.arg(repo).stdout(io::stderr()).status() {
        Ok(status) if status.success() => Ok(()),
        _ => Err(format!(
            "`{engine} build` failed. If the base image cannot be pulled, set {BUILDER_VARIABLE} to a copy of it"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containerfile_has_tools_stage_and_matching_rust_version() {
        let file = include_str!("../../../Containerfile");
        let rust = env!("CARGO_PKG_RUST_VERSION");
        assert!(file.contains(&format!(
            "ARG {BUILDER_VARIABLE}=docker.io/library/rust:{rust}-"
        )));
        assert!(file.contains(" AS tools\n"));
    }

    /// A symlink won't do, because Windows would check it out as a plain text file.
    #[test]
    fn dockerfile_matches_containerfile() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../Dockerfile");
        assert!(!Path::new(file).is_symlink());
        let original = include_str!("../../../Containerfile");
        assert_eq!(fs::read_to_string(file).unwrap(), original);
    }
}
