//! The workspace's paths and targets. They come from `cargo metadata`, so CARGO_TARGET_DIR and
//! cargo's configuration apply.

use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context as _;
use serde::Deserialize;

use crate::{exec, files};

/// The checkout that xtask was built from.
pub(crate) struct Workspace {
    /// The repository root.
    pub(crate) root: PathBuf,
    /// Cargo's target directory.
    pub(crate) target: PathBuf,
    /// All build targets in the workspace.
    pub(crate) targets: Vec<Target>,
}

/// The output of `cargo metadata`.
#[derive(Deserialize)]
pub(crate) struct Metadata {
    pub(crate) packages: Vec<Package>,
    target_directory: PathBuf,
}

/// A workspace member or dependency.
#[derive(Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: String,
    license: Option<String>,
    pub(crate) authors: Vec<String>,
    /// The package's source, or `None` for a package in this clone.
    pub(crate) source: Option<String>,
    pub(crate) manifest_path: PathBuf,
    pub(crate) targets: Vec<Target>,
}

impl Package {
    /// Returns the licence as an SPDX expression. Old crates write `/` for `OR`.
    pub(crate) fn spdx_licence(&self) -> Option<String> {
        let choices = self.license.as_ref()?.split('/').map(str::trim);
        Some(choices.collect::<Vec<_>>().join(" OR "))
    }
}

/// A cargo build target, such as a library, binary or integration test.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Target {
    /// The name to pass to `--bin` or `--test`.
    pub(crate) name: String,
    /// `lib`, `bin`, `test`, `bench` …
    pub(crate) kind: Vec<String>,
    /// Whether the manifest enables tests for this target.
    #[serde(rename = "test")]
    pub(crate) is_tested: bool,
}

impl Target {
    /// Returns whether the target is of this kind.
    pub(crate) fn has_kind(&self, kind: &str) -> bool {
        self.kind == [kind]
    }
}

impl Workspace {
    /// Loads the enclosing workspace using `cargo metadata`.
    pub(crate) fn discover() -> anyhow::Result<Self> {
        let xtask = env::var_os("CARGO_MANIFEST_DIR")
            .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
        let root = xtask
            .parent()
            .context("the xtask directory has no parent")?;
        let metadata = metadata(&root.join("Cargo.toml"), &["--no-deps"])?;
        let packages = metadata.packages.into_iter();
        Ok(Self {
            root: root.to_path_buf(),
            target: metadata.target_directory,
            targets: packages.flat_map(|package| package.targets).collect(),
        })
    }

    /// Returns the path of the top-level `Cargo.toml`.
    pub(crate) fn root_manifest(&self) -> PathBuf {
        self.root.join("Cargo.toml")
    }

    /// Returns the manifest path for a subdirectory. `ebpf` and `fuzz` are separate workspaces.
    pub(crate) fn manifest(&self, dir: &str) -> PathBuf {
        self.root.join(dir).join("Cargo.toml")
    }

    /// Extracts `commit` into `dir`, replacing its contents. Files use the commit's timestamp,
    /// so cargo doesn't rebuild them each time.
    pub(crate) fn extract_commit(&self, commit: &str, dir: &Path) -> anyhow::Result<()> {
        files::remove_dir(dir)?;
        files::create_dir(dir)?;
        let archive = dir.join("source.tar");
        let mut git = Command::new("git");
        git.current_dir(&self.root).args(["archive", "--output"]);
        exec::capture(git.arg(&archive).arg(commit)).with_context(|| {
            format!("cannot read commit {commit}; a shallow clone needs `git fetch --unshallow`")
        })?;
        let mut tar = Command::new("tar");
        exec::capture(tar.arg("-xf").arg(&archive).arg("-C").arg(dir)).map(drop)
    }

    /// Returns a `cargo` command that uses the current toolchain and runs in the repository root.
    pub(crate) fn cargo(&self) -> Command {
        let mut cargo = Command::new(cargo_program());
        cargo.current_dir(&self.root);
        remove_package_variables(&mut cargo);
        cargo
    }
}

/// Removes the variables that `cargo run` has set for xtask. Build scripts such as ring's watch them,
/// so each switch between xtask and plain cargo would cause a rebuild.
pub(crate) fn remove_package_variables(cargo: &mut Command) {
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
}

/// Runs `cargo metadata` on a manifest.
pub(crate) fn metadata(manifest: &Path, arguments: &[&str]) -> anyhow::Result<Metadata> {
    let mut command = Command::new(cargo_program());
    command
        .args(["metadata", "--format-version", "1", "--manifest-path"])
        .arg(manifest)
        .args(arguments);
    let text = exec::capture(&mut command)?;
    serde_json::from_str(&text).context("cargo metadata printed invalid output")
}

fn cargo_program() -> OsString {
    env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}
