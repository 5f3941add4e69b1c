//! `package --install`: tests the packages and the image against a lab, on a Debian system with
//! systemd.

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

/// Runs the installation test. Without a `previous_deb` to upgrade from, one is made from the
/// files in `unpacked_deb`.
pub(super) fn run(
    workspace: &Workspace,
    release: Release,
    unpacked_deb: &Path,
    artifacts: &Artifacts<'_>,
    previous_deb: Option<&Path>,
    lab_binary: &Path,
) -> anyhow::Result<()> {
    let base_rootfs = fresh::systemd_rootfs(workspace, release)?;
    trees::LAB_TOOLS.ensure(workspace)?;
    trees::OVN_TRIXIE.ensure(workspace)?;
    let dir = workspace.target.join("package/installed");
    files::remove_dir(&dir)?;
    files::create_dir(&dir)?;
    let rootfs = dir.join("machine");
    files::copy_dir(&base_rootfs, &rootfs)?;
    let packages = rootfs.join("packages");
    files::create_dir(&packages)?;
    files::copy(artifacts.deb, &packages.join("new.deb"))?;
    files::copy(artifacts.rpm, &packages.join("new.rpm"))?;
    files::copy(artifacts.image, &packages.join("new.oci.tar"))?;

    let older_deb = packages.join("older.deb");
    match previous_deb {
        Some(previous_deb) => files::copy(previous_deb, &older_deb)?,
        None => repack_as_older(unpacked_deb, &dir.join("former"), &older_deb)?,
    }
    // The lab's `installed` subcommand performs the checks.
    let mut command = Command::new(lab_binary);
    exec::run(command.arg("installed").arg(&rootfs))
}

/// Packs the same files under an older version, to test upgrades and rollbacks with dpkg.
fn repack_as_older(unpacked_deb: &Path, dir: &Path, to: &Path) -> anyhow::Result<()> {
    files::copy_dir(unpacked_deb, dir)?;
    let control = dir.join("DEBIAN/control");
    let version = format!("Version: {}", env!("CARGO_PKG_VERSION"));
    // dpkg sorts a version with a `~` suffix before the plain version.
    let older_control = files::read(&control)?.replace(&version, &format!("{version}~former"));
    files::write(&control, older_control)?;
    let mut pack = Command::new("dpkg-deb");
    pack.args(["--root-owner-group", "-Zgzip", "-z1", "--build"]);
    exec::capture(pack.arg(dir).arg(to)).map(drop)
}
