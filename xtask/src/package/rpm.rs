//! Builds an RPM with the same files as the Debian package.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::ensure;

use super::{agent::Agent, glibc};
use crate::{
    exec, files,
    setup::{self, trees},
    workspace::Workspace,
};

/// Builds the RPM from the unpacked Debian package in `content` and returns its path. When run as
/// root, also tests installing it into an empty directory.
pub(super) fn write(
    workspace: &Workspace,
    agent: &Agent,
    content: &Path,
    licences: &str,
    best_compression: bool,
) -> anyhow::Result<PathBuf> {
    let tools_dir = if setup::has_debian_apt() {
        trees::EXTRA_TOOLS.ensure(workspace)?;
        workspace.target.join("trees/others/wrappers")
    } else {
        // Joining to an empty path gives bare program names, which are looked up in `PATH`.
        PathBuf::new()
    };
    let output_dir = workspace.target.join("package");
    let dir = output_dir.join("rpm");
    files::remove_dir(&dir)?;

    let deploy = workspace.root.join("deploy");
    // Reuse Debian's pre-removal script, without its Debian-only helper.
    let prerm = files::read(&deploy.join("debian/prerm"))?;
    let prerm = prerm.replace("deb-systemd-invoke", "systemctl");
    let version = env!("CARGO_PKG_VERSION");
    let spec = files::read(&deploy.join("rpm/neighsteer.spec"))?
        .replace("@VERSION@", version)
        .replace("@LICENCES@", licences)
        .replace("@LIBC@", &glibc::min_version(&agent.binary)?)
        .replace("@ROOT@", &content.display().to_string())
        .replace("@PRERM@", &prerm);
    let spec_file = dir.join("neighsteer.spec");
    files::write(&spec_file, spec)?;

    let architecture = agent.cpu;
    let file_name = format!("neighsteer-{version}-1.{architecture}.rpm");
    // In RPM's notation: xz at level 9, or gzip at level 1.
    let compression = if best_compression {
        "w9.xzdio"
    } else {
        "w1.gzdio"
    };
    let mut build = Command::new(tools_dir.join("rpmbuild"));
    build.args(["-bb", "--quiet", "--target", architecture]);
    for (rpm_macro, value) in [
        ("_topdir", &*dir.display().to_string()),
        ("_rpmdir", &output_dir.display().to_string()),
        ("_rpmfilename", &file_name),
        ("_binary_payload", compression),
        ("_buildhost", "localhost"),
        ("_build_id_links", "none"),
        // The agent is already stripped, and the man pages are compressed.
        ("__os_install_post", "%{nil}"),
    ] {
        build.arg("--define").arg(format!("{rpm_macro} {value}"));
    }
    exec::capture(build.arg(&spec_file))?;

    let package = output_dir.join(file_name);
    // `rpm --root` uses chroot, which needs root.
    if setup::packages::is_root() {
        check_installation(&tools_dir.join("rpm"), &package, &dir.join("empty"))?;
    }
    Ok(package)
}

/// Installs a package into an empty root, and removes it again.
fn check_installation(rpm: &Path, package: &Path, root: &Path) -> anyhow::Result<()> {
    files::create_dir(root)?;
    let run = |arguments: &[&str]| {
        let mut command = Command::new(rpm);
        command.arg("--root").arg(root).args(["--dbpath", "/rpm"]);
        exec::capture(command.arg("--nodeps").args(arguments))
    };
    // The empty root has no shell for scripts, and the package may be for arm64.
    let package = package.display().to_string();
    run(&["--install", "--noscripts", "--ignorearch", &package])?;
    run(&["--verify", "neighsteer"])?;
    let program = root.join("usr/bin/neighsteer");
    ensure!(program.exists(), "{package} did not install the agent");
    run(&["--erase", "--noscripts", "neighsteer"])?;
    ensure!(
        !program.exists(),
        "{package} left the agent behind on removal"
    );
    let docs_dir = root.join("usr/share/doc/neighsteer");
    ensure!(
        !docs_dir.exists(),
        "{package} left its docs behind on removal"
    );
    Ok(())
}
