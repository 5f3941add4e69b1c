//! Writes the files that the packages install, and the Debian control files.

use std::{path::Path, process::Command};

use anyhow::Context as _;

use super::{agent::Agent, glibc, notices, pages, sbom};
use crate::{
    exec, files,
    workspace::{Package, Workspace},
};

/// Where the documentation is installed.
pub(super) const DOCS: &str = "usr/share/doc/neighsteer";
/// Debian maintainer scripts.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Stages the package contents under `root`. `agent` is the binary to ship. `native_agent` is a
/// native build, which is run to generate the man pages.
pub(super) fn write(
    workspace: &Workspace,
    agent: &Agent,
    native_agent: &Path,
    root: &Path,
    crates: &[Package],
) -> anyhow::Result<()> {
    let read_deploy_file = |name: &str| files::read(&workspace.root.join("deploy").join(name));
    let write = |name: &str, text: &str| files::write(&root.join(name), text);
    let program = root.join("usr/bin/neighsteer");
    files::copy_stripped(&agent.strip_program(), &agent.binary, &program)?;

    let unit = read_deploy_file("neighsteer.service")?;
    // Drop the header, which explains a manual installation.
    let (_, unit) = unit
        .split_once("\n[Unit]")
        .context("neighsteer.service has no [Unit] section")?;
    let unit = format!("[Unit]{}", unit.replace("/usr/local/bin/", "/usr/bin/"));
    write("usr/lib/systemd/system/neighsteer.service", &unit)?;
    write(
        "etc/neighsteer/config.toml",
        &read_deploy_file("config.toml")?,
    )?;
    let drop_in = read_deploy_file("openvswitch-user.conf")?;
    write("usr/share/neighsteer/openvswitch-user.conf", &drop_in)?;
    write_manual(native_agent, root)?;
    write_documents(workspace, root, crates)?;

    let control = read_deploy_file("debian/control")?
        .replace("@VERSION@", env!("CARGO_PKG_VERSION"))
        .replace("@ARCHITECTURE@", agent.architecture)
        .replace("@LIBC@", &glibc::min_version(&agent.binary)?);
    write("DEBIAN/control", &control)?;
    write("DEBIAN/conffiles", "/etc/neighsteer/config.toml\n")?;
    for script in SCRIPTS {
        let text = read_deploy_file(&format!("debian/{script}"))?;
        files::write_executable(&root.join("DEBIAN").join(script), &text)?;
    }
    Ok(())
}

/// Writes the documentation, the SBOM and the licences.
pub(super) fn write_documents(
    workspace: &Workspace,
    root: &Path,
    crates: &[Package],
) -> anyhow::Result<()> {
    let repo_root = &workspace.root;
    let docs = root.join(DOCS);
    pages::copy(repo_root, &docs)?;
    let components: Vec<_> = crates.iter().map(sbom::component).collect();
    files::write(&root.join(sbom::PATH), sbom::document(&components)?)?;
    let mut copyright = files::read(&repo_root.join("LICENSE"))?;
    for name in ["LICENSE-MIT", "LICENSE-GPL-2.0"] {
        let subject = format!("The eBPF programs are MIT or GPL-2.0, at your choice: {name}");
        copyright += &notices::section(&subject, &files::read(&repo_root.join("ebpf").join(name))?);
    }
    files::write(&docs.join("copyright"), copyright)?;
    files::write(&docs.join(notices::NAME), notices::for_crates(crates)?)
}

/// Generates the man pages and installs completions where each shell expects them.
fn write_manual(native_agent: &Path, root: &Path) -> anyhow::Result<()> {
    let pages = root.join("usr/share/man/man1");
    files::create_dir(&pages)?;
    exec::capture(Command::new(native_agent).arg("manual").arg(&pages))?;
    for (shell, destination) in [
        ("bash", "usr/share/bash-completion/completions/neighsteer"),
        (
            "fish",
            "usr/share/fish/vendor_completions.d/neighsteer.fish",
        ),
        ("zsh", "usr/share/zsh/vendor-completions/_neighsteer"),
    ] {
        files::rename(&pages.join(shell), &root.join(destination))?;
    }
    // Compress the man pages, and delete all other generated files.
    for page in files::list(&pages) {
        if page.extension().is_some_and(|extension| extension == "1") {
            exec::capture(Command::new("gzip").args(["-9", "-n"]).arg(&page))?;
        } else {
            std::fs::remove_file(&page).with_context(|| page.display().to_string())?;
        }
    }
    Ok(())
}
