//! Packages the kubectl plugin as one archive per platform and generates the matching krew
//! manifest.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context as _;

use super::{crates, notices};
use crate::{exec, files, workspace::Workspace};

const PROGRAM: &str = "kubectl-neighsteer";
/// The helper that kubectl runs for tab completion.
const COMPLETER: &str = "kubectl_complete-neighsteer";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// An OS and architecture, using krew's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Platform {
    os: &'static str,
    arch: &'static str,
}

/// Whether one of the `--plugin-target` values replaces the plugin built for this machine.
pub(crate) fn replaces_host_build(targets: &[String]) -> anyhow::Result<bool> {
    for value in targets {
        let (target, _prebuilt) = split_target(value);
        if Platform::from_target(target)? == Platform::host()? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Splits a `TARGET[=FOLDER]` value.
fn split_target(value: &str) -> (&str, Option<PathBuf>) {
    match value.split_once('=') {
        Some((target, dir)) => (target, Some(PathBuf::from(dir))),
        None => (value, None),
    }
}

impl Platform {
    fn host() -> anyhow::Result<Self> {
        let host = format!("{}-{}", std::env::consts::ARCH, std::env::consts::OS);
        Self::from_target(&host.replace("macos", "darwin"))
    }

    fn from_target(target: &str) -> anyhow::Result<Self> {
        let target_has = |word: &str| target.split('-').any(|part| part == word);
        let os = ["linux", "darwin", "windows"]
            .into_iter()
            .find(|os| target_has(os));
        let arches = [("x86_64", "amd64"), ("aarch64", "arm64")];
        let arch = arches
            .into_iter()
            .find(|(rust_name, _)| target_has(rust_name))
            .map(|(_, krew_name)| krew_name);
        os.zip(arch)
            .map(|(os, arch)| Self { os, arch })
            .with_context(|| {
                format!(
                    "{target} is not a Rust target for Linux, macOS or Windows on x86_64 or aarch64"
                )
            })
    }

    /// Returns the file names of the plugin and of its completer.
    fn programs(self) -> [String; 2] {
        let suffix = if self.os == "windows" { ".exe" } else { "" };
        [PROGRAM, COMPLETER].map(|name| format!("{name}{suffix}"))
    }

    fn archive_name(self) -> String {
        format!("{PROGRAM}_{VERSION}_{}_{}.tar.gz", self.os, self.arch)
    }

    /// Returns the platform's entry in the krew manifest.
    fn manifest_entry(self, repository: &str, sha256: &str) -> String {
        let Self { os, arch } = self;
        let archive = self.archive_name();
        let [program, _] = self.programs();
        format!(
            "    - selector:
        matchLabels: {{ os: {os}, arch: {arch} }}
      uri: https://github.com/{repository}/releases/download/v{VERSION}/{archive}
      sha256: \"{sha256}\"
      bin: {program}
"
        )
    }
}

/// The origin of the binaries for one archive.
struct PluginBuild<'a> {
    platform: Platform,
    /// The Rust target, or `None` for the host.
    target: Option<&'a str>,
    /// A directory of binaries to use instead of compiling them.
    prebuilt: Option<PathBuf>,
}

/// Builds the plugin for the host and each of `targets`. A `TARGET=FOLDER` entry uses prebuilt
/// binaries. Each binary must pass `check`. Returns the archive paths followed by the manifest path.
pub(crate) fn write(
    workspace: &Workspace,
    profile: &str,
    targets: &[String],
    check: fn(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<Vec<PathBuf>> {
    let builds = plan_builds(targets)?;
    let template = files::read(&workspace.root.join("deploy/krew/neighsteer.yaml"))?;
    let (_header, template) = template
        .split_once('\n')
        .context("the krew manifest is empty")?;
    let mut manifest = template.replace("@VERSION@", VERSION);
    let dir = workspace.target.join("package");
    let mut artifacts = Vec::new();
    for PluginBuild {
        platform,
        target,
        prebuilt,
    } in builds
    {
        let bin_dir = match prebuilt {
            Some(dir) => dir,
            None => build(workspace, profile, target)?,
        };

        let staging_dir = dir.join("plugin");
        files::remove_dir(&staging_dir)?;
        for name in platform.programs() {
            let from = bin_dir.join(&name);
            check(&from)?;
            let to = staging_dir.join(&name);
            // The host's `strip` only handles native binaries.
            match target {
                None => files::copy_stripped("strip", &from, &to)?,
                Some(_) => files::write_executable(&to, files::read_bytes(&from)?)?,
            }
        }
        if target.is_none() {
            // Check that the stripped plugin still starts.
            exec::capture(Command::new(staging_dir.join(PROGRAM)).arg("--version"))?;
        }
        files::copy(
            &workspace.root.join("LICENSE"),
            &staging_dir.join("LICENSE"),
        )?;
        let dependencies = crates::plugin_dependencies(workspace, target)?;
        files::write(
            &staging_dir.join(notices::NAME),
            notices::for_crates(&dependencies)?,
        )?;

        let archive = dir.join(platform.archive_name());
        pack(&staging_dir, &platform.programs(), &archive)?;
        // The release workflow publishes to the repository in which it runs.
        let repository = std::env::var("GITHUB_REPOSITORY");
        let repository = repository.as_deref().unwrap_or("neighsteer/neighsteer");
        manifest += &platform.manifest_entry(repository, &files::sha256(&archive)?);
        artifacts.push(archive);
    }

    // krew requires the manifest to be named after the plugin.
    let file = dir.join("neighsteer.yaml");
    files::write(&file, manifest)?;
    artifacts.push(file);
    Ok(artifacts)
}

/// Returns one build for each platform among the host and `targets`.
fn plan_builds(targets: &[String]) -> anyhow::Result<Vec<PluginBuild<'_>>> {
    let mut builds = vec![PluginBuild {
        platform: Platform::host()?,
        target: None,
        prebuilt: None,
    }];
    for target in targets {
        let (target, prebuilt) = split_target(target);
        // krew allows one archive per platform, so an explicit target (e.g. a static build)
        // replaces the host build.
        let platform = Platform::from_target(target)?;
        builds.retain(|build| build.platform != platform);
        builds.push(PluginBuild {
            platform,
            target: Some(target),
            prebuilt,
        });
    }
    Ok(builds)
}

/// Builds the plugin and returns the output directory.
fn build(workspace: &Workspace, profile: &str, target: Option<&str>) -> anyhow::Result<PathBuf> {
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--locked", "--profile", profile]);
    match (profile, target) {
        // Match the test build. A different feature set would compile every crate twice.
        ("dev", None) => cargo.args(["--workspace", "--all-targets"]),
        (_, None) => cargo.arg("--package=neighsteer-kubectl"),
        (_, Some(target)) => {
            cargo.env("CARGO_PROFILE_RELEASE_STRIP", "true");
            cargo.args(["--package=neighsteer-kubectl", "--target", target])
        }
    };
    if profile != "dev" {
        crates::remap_source_paths(workspace, &mut cargo)?;
    }
    let machine = target.unwrap_or("this machine");
    exec::run_step(format!("building the plugin for {machine}"), &mut cargo)?;
    let dir = if profile == "dev" { "debug" } else { profile };
    Ok(workspace.target.join(target.unwrap_or("")).join(dir))
}

fn pack(staging_dir: &Path, programs: &[String], archive: &Path) -> anyhow::Result<()> {
    let mut tar = Command::new("tar");
    tar.args([
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--mtime=@0",
        "-czf",
    ]);
    tar.arg(archive).arg("-C").arg(staging_dir);
    exec::capture(tar.args(programs).args(["LICENSE", notices::NAME])).map(drop)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_a_target_for_this_platform_replaces_the_host_build() {
        let arch = std::env::consts::ARCH;
        let windows = format!("{arch}-pc-windows-gnu");
        let prebuilt_linux = format!("{arch}-unknown-linux-musl=dist");
        assert!(!replaces_host_build(&[windows]).unwrap());
        assert!(replaces_host_build(&[prebuilt_linux]).unwrap());
    }

    #[test]
    fn manifest_has_entry_per_platform() {
        let targets = ["aarch64-apple-darwin", "x86_64-pc-windows-gnu"];
        let entries = targets.map(|target| {
            Platform::from_target(target)
                .unwrap()
                .manifest_entry("fork/steer", "0123")
        });
        let text =
            include_str!("../../../deploy/krew/neighsteer.yaml").to_owned() + &entries.concat();
        let manifest: Value = serde_saphyr::from_str(&text).unwrap();
        let mac = &manifest["spec"]["platforms"][0];
        let windows = &manifest["spec"]["platforms"][1];
        assert_eq!(
            mac["selector"]["matchLabels"],
            json!({"os": "darwin", "arch": "arm64"})
        );
        assert_eq!(mac["sha256"], "0123");
        let uri = mac["uri"].as_str().unwrap();
        assert!(
            uri.starts_with("https://github.com/fork/steer/releases/"),
            "{uri}"
        );
        assert_eq!(windows["bin"], "kubectl-neighsteer.exe");
        assert!(
            windows["uri"]
                .as_str()
                .unwrap()
                .ends_with("_windows_amd64.tar.gz")
        );
        assert!(Platform::from_target("wasm32-wasip1").is_err());
    }
}
