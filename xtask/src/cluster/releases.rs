//! Prepares charts and images for the past releases that `cluster test` upgrades from.

use std::path::Path;

use crate::{exec, files, package::image, progress, workspace::Workspace};

/// The version that each release reports, and its commit.
const RELEASES: [(&str, &str); 8] = [
    ("0.1.0", "a98ed01"),
    ("0.1.0", "5ecc4e67"),
    ("0.2.0", "15b93395"),
    ("0.3.0", "cc9940c3"),
    ("0.4.0", "ca3b8118"),
    ("0.5.0", "274af5ce"),
    ("0.6.0", "228fe609"),
    ("0.7.0", "6474b6a3"),
];

/// Unpacks each release into the directory `VERSION-COMMIT`, and builds an image with the same tag.
/// `agents` is a directory of prebuilt agents, named by commit. Without it, they are built from
/// source.
pub(super) fn write(
    workspace: &Workspace,
    agents: Option<&Path>,
    dir: &Path,
) -> anyhow::Result<()> {
    for (version, commit) in RELEASES {
        let tag = format!("{version}-{commit}");
        let source = dir.join(&tag);
        workspace.extract_commit(commit, &source)?;

        let agent = if let Some(agents) = agents {
            agents.join(commit)
        } else {
            let target = dir.join(format!("{commit}-target"));
            let mut cargo = workspace.cargo();
            cargo.args(["build", "--locked", "--package=neighsteer"]);
            cargo.arg("--manifest-path").arg(source.join("Cargo.toml"));
            cargo.arg("--target-dir").arg(&target);
            exec::run_step(format!("building the agent at {commit}"), &mut cargo)?;
            target.join("debug/neighsteer")
        };

        let step = progress::step(format!("building the image for {commit}"));
        let scratch = dir.join("image");
        let archive = dir.join(format!("images/{tag}.tar"));
        image::write_minimal(&agent, &format!("neighsteer:{tag}"), &scratch, &archive)?;
        files::remove_dir(&scratch)?;
        step.done();
    }
    Ok(())
}
