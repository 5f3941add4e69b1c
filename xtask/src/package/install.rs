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

/// Runs the installation test. `content` is the unpacked Debian package, and `lab` is the lab
/// binary.
pub(super) fn run(
    workspace: &Workspace,
    release: Release,
    content: &Path,
    [deb, rpm, image]: [&Path; 3],
    previous_deb: Option<&Path>,
    lab: &Path,
) -> anyhow::Result<()> {
    let debian = fresh::with_systemd(workspace, release)?;
    trees::LAB.ensure(workspace)?;
    trees::NEWER.ensure(workspace)?;
    let dir = workspace.target.join("package/installed");
    files::remove(&dir)?;
    files::make_folder(&dir)?;
    let machine = dir.join("machine");
    files::copy_folder(&debian, &machine)?;
    let packages = machine.join("packages");
    files::make_folder(&packages)?;
    files::copy(deb, &packages.join("new.deb"))?;
    files::copy(rpm, &packages.join("new.rpm"))?;
    files::copy(image, &packages.join("new.oci.tar"))?;

    let older = packages.join("former.deb");
    match previous_deb {
        Some(previous_deb) => files::copy(previous_deb, &older)?,
        None => repack(content, &dir.join("former"), &older)?,
    }
    let mut command = Command::new(lab);
    exec::inherit(command.arg("installed").arg(&machine))
}

/// Packs the same files under an older version, to test upgrades and rollbacks with dpkg.
fn repack(content: &Path, dir: &Path, to: &Path) -> anyhow::Result<()> {
    files::copy_folder(content, dir)?;
    let control = dir.join("DEBIAN/control");
    let version = format!("Version: {}", env!("CARGO_PKG_VERSION"));
    let older = files::read(&control)?.replace(&version, &format!("{version}~former"));
    files::write(&control, older)?;
    let mut pack = Command::new("dpkg-deb");
    pack.args(["--root-owner-group", "-Zgzip", "-z1", "--build"]);
    exec::stdout(pack.arg(dir).arg(to)).map(drop)
}
