//! Tests installation by installing the packages and running the image on a systemd-based Debian
//! system alongside a lab.

use std::{path::Path, process::Command};

use crate::{
    exec, files,
    setup::{
        fresh::{self, Release},
        trees,
    },
    workspace::Workspace,
};

/// The packages and the image under test.
pub(super) struct Artifacts<'a> {
    pub(super) deb: &'a Path,
    pub(super) rpm: &'a Path,
    pub(super) image: &'a Path,
}

/// Runs the installation test. `content` is the unpacked Debian package, and `lab` is the lab
/// binary.
pub(super) fn run(
    workspace: &Workspace,
    release: Release,
    content: &Path,
    artifacts: &Artifacts<'_>,
    previous_deb: Option<&Path>,
    lab: &Path,
) -> anyhow::Result<()> {
    let debian = fresh::systemd_rootfs(workspace, release)?;
    trees::LAB_TOOLS.ensure(workspace)?;
    trees::OVN_TRIXIE.ensure(workspace)?;
    let dir = workspace.target.join("package/installed");
    files::remove_dir(&dir)?;
    files::create_dir(&dir)?;
    let rootfs = dir.join("machine");
    files::copy_dir(&debian, &rootfs)?;
    let packages = rootfs.join("packages");
    files::create_dir(&packages)?;
    files::copy(artifacts.deb, &packages.join("new.deb"))?;
    files::copy(artifacts.rpm, &packages.join("new.rpm"))?;
    files::copy(artifacts.image, &packages.join("new.oci.tar"))?;

    let older = packages.join("former.deb");
    match previous_deb {
        Some(previous_deb) => files::copy(previous_deb, &older)?,
        None => repack(content, &dir.join("former"), &older)?,
    }
    let mut command = Command::new(lab);
    exec::run(command.arg("installed").arg(&rootfs))
}

/// Packs the same files under an older version, to test upgrades and rollbacks with dpkg.
fn repack(content: &Path, dir: &Path, to: &Path) -> anyhow::Result<()> {
    files::copy_dir(content, dir)?;
    let control = dir.join("DEBIAN/control");
    let version = format!("Version: {}", env!("CARGO_PKG_VERSION"));
    let older = files::read(&control)?.replace(&version, &format!("{version}~former"));
    files::write(&control, older)?;
    let mut pack = Command::new("dpkg-deb");
    pack.args(["--root-owner-group", "-Zgzip", "-z1", "--build"]);
    exec::capture(pack.arg(dir).arg(to)).map(drop)
}
