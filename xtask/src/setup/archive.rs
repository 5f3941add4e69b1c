//! Downloads packages for any Debian release from the host's apt mirror.
//!
//! Nothing is installed. apt resolves, downloads and verifies the packages with private lists and a
//! private status file in the target directory. They are then unpacked, without running maintainer
//! scripts.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, bail};

use crate::{exec, files, progress::Step, workspace::Workspace};

/// Trust only Debian's keyring. By default, apt would accept any key the host trusts.
const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
/// Debian moves a release here from the mirrors when its support has ended.
const OLD_RELEASES: &str = "http://archive.debian.org/debian";
/// Dependencies to skip. They are only needed by package scripts or by programs we never run.
const SKIPPED_DEPENDENCIES: [&str; 13] = [
    "adduser",
    "debconf",
    "initramfs-tools",
    "kmod",
    "linux-base",
    "lsb-release",
    "netbase",
    "perl",
    "procps",
    "python3",
    "python3-netifaces",
    "python3-openvswitch",
    "uuid-runtime",
];

/// Returns whether this machine's apt installs from Debian's archive.
pub(crate) fn has_debian_apt() -> bool {
    let release = files::read(Path::new("/etc/os-release")).unwrap_or_default();
    release.lines().any(|line| line == "ID=debian")
        && Path::new(KEYRING).is_file()
        && index_uris().is_ok()
}

/// Debian serves security updates from a separate archive.
#[derive(Clone, Copy)]
enum ArchiveKind {
    Main,
    Security,
}

/// One suite of the Debian archive, such as `bookworm` or `sid`.
pub(super) struct Suite {
    folder: PathBuf,
    architecture: String,
}

impl Suite {
    /// Opens a suite, downloading its package index if it is missing or stale.
    ///
    /// # Errors
    /// Fails if neither an apt source nor [`OLD_RELEASES`] has a Debian-signed copy of the suite.
    pub(super) fn open(workspace: &Workspace, name: &str) -> anyhow::Result<Self> {
        let architecture = exec::capture(Command::new("dpkg").arg("--print-architecture"))?;
        Self::open_for(workspace, name, architecture.trim())
    }

    /// Like [`Self::open`], for the packages of any architecture.
    pub(super) fn open_for(
        workspace: &Workspace,
        name: &str,
        architecture: &str,
    ) -> anyhow::Result<Self> {
        let mut reasons = String::new();
        let mirrors = archives(&index_uris()?, ArchiveKind::Main);
        for archive in mirrors.iter().map(String::as_str).chain([OLD_RELEASES]) {
            match Self::from_archive(workspace, archive, name, architecture) {
                Ok(suite) => return Ok(suite),
                Err(error) => reasons.push_str(&format!("\n{archive}: {error:#}")),
            }
        }
        bail!("no apt source provides Debian {name} signed by a key in {KEYRING}{reasons}")
    }

    fn from_archive(
        workspace: &Workspace,
        archive: &str,
        name: &str,
        architecture: &str,
    ) -> anyhow::Result<Self> {
        let folder = workspace.target.join(format!("apt/{name}-{architecture}"));
        for subpath in ["lists/partial", "cache/archives/partial"] {
            files::create_dir(&folder.join(subpath))?;
        }
        let mut sources = source_line(archive, name);
        let mut configuration = configuration(&folder.display().to_string(), architecture);
        // experimental is only an overlay on sid, and apt does not use it by default.
        if name == "experimental" {
            sources += &source_line(archive, "sid");
            configuration += "APT::Default-Release \"experimental\";\n";
        }
        files::write(&folder.join("sources.list"), sources)?;
        files::write(&folder.join("apt.conf"), configuration)?;
        let suite = Self {
            folder,
            architecture: architecture.to_owned(),
        };
        // Without -eany, a list that cannot be fetched would only be a warning.
        let update = ["-eany", "-opkgCacheFile::Generate=false", "update"];
        exec::capture(suite.command("apt-get").args(update))?;
        Ok(suite)
    }

    /// Fetches packages with their dependencies, and unpacks them.
    pub(super) fn unpack(&self, packages: &[&str], to: &Path, step: &Step) -> anyhow::Result<()> {
        let archives = self.fetch(packages, &SKIPPED_DEPENDENCIES, step)?;
        files::create_dir(to)?;
        for package in files::list(&archives) {
            if package
                .extension()
                .is_some_and(|extension| extension == "deb")
            {
                step.detail(&format!("unpacking {}", files::name(&package)));
                let mut unpack = Command::new("dpkg-deb");
                exec::capture(unpack.arg("--extract").args([&package, to]))?;
            }
        }
        files::remove_dir(&archives)
    }

    /// Fetches packages with their dependencies, except the `skipped` ones. Returns the
    /// download directory, which is valid until the next call.
    pub(super) fn fetch(
        &self,
        packages: &[&str],
        skipped: &[&str],
        step: &Step,
    ) -> anyhow::Result<PathBuf> {
        // Mark these packages as installed, so that apt skips them.
        let status: String = skipped
            .iter()
            .filter(|name| !packages.contains(name))
            .map(|name| status_entry(name, &self.architecture))
            .collect();
        files::write(&self.folder.join("status"), &status)?;
        let archives = self.folder.join("cache/archives");
        files::remove_dir(&archives)?;
        files::create_dir(&archives.join("partial"))?;
        let mut fetch = self.command("apt-get");
        fetch
            .args(["install", "--yes", "--download-only"])
            .arg("--no-install-recommends")
            .args(packages);
        exec::run_with_progress(&mut fetch, step)?;
        Ok(archives)
    }

    /// Returns the first dependency of a package, or its unsigned variant if only that is
    /// available.
    pub(super) fn resolve_metapackage(&self, package: &str) -> anyhow::Result<String> {
        let output = exec::capture(self.command("apt-cache").args(["depends", package]))?;
        let dependency = first_dependency(&output)
            .with_context(|| format!("{package} has no dependencies:\n{output}"))?;
        // The signed kernel image can be published hours after the unsigned one.
        let unsigned = format!("{dependency}-unsigned");
        for candidate in [dependency, &unsigned] {
            let mut show = self.command("apt-cache");
            show.args(["show", "--no-all-versions", candidate]);
            if exec::capture(&mut show).is_ok() {
                return Ok(candidate.to_owned());
            }
        }
        bail!("the archive does not have {dependency}")
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command
            .arg(format!("--config-file={}/apt.conf", self.folder.display()))
            .env("LC_ALL", "C.UTF-8");
        command
    }
}

/// Generates our apt configuration. The host's configuration still applies, since it may set
/// proxies.
fn configuration(folder: &str, architecture: &str) -> String {
    format!(
        r#"// The host's preferences and update hooks only apply to its own installation.
#clear APT::Default-Release;
#clear APT::Update;
Dir::Etc::preferences "/dev/null";
Dir::Etc::preferencesparts "/dev/null";
Dir::Etc::sourcelist "{folder}/sources.list";
Dir::Etc::sourceparts "/dev/null";
Dir::State "{folder}";
Dir::State::lists "{folder}/lists";
Dir::State::status "{folder}/status";
Dir::Cache "{folder}/cache";
// Container images disable these caches, which adds seconds to every call.
Dir::Cache::pkgcache "pkgcache.bin";
Dir::Cache::srcpkgcache "srcpkgcache.bin";
#clear APT::Architectures;
APT::Architecture "{architecture}";
APT::Architectures "{architecture}";
// apt's default sandbox user may not have access to this directory.
APT::Sandbox::User "root";
Acquire::GzipIndexes "false";
Acquire::Languages "none";
Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
"#
    )
}

/// Returns a dpkg status entry that marks a package as installed.
fn status_entry(package: &str, architecture: &str) -> String {
    format!(
        "Package: {package}\nStatus: install ok installed\nArchitecture: {architecture}\nMulti-Arch: allowed\n\
         Version: 9999\nMaintainer: none\nDescription: not needed\n\n"
    )
}

/// Finds the first dependency in the output of `apt-cache depends`.
fn first_dependency(output: &str) -> Option<&str> {
    output
        .lines()
        .find_map(|line| line.trim().strip_prefix("Depends: "))
}

/// Returns a `sources.list` for a release, with this machine's mirrors.
///
/// # Errors
/// If this machine has no apt.
pub(super) fn sources(release: &str) -> anyhow::Result<String> {
    let index_uris = index_uris()?;
    let lines = |kind, suite: String| {
        archives(&index_uris, kind)
            .into_iter()
            .map(|archive| source_line(&archive, &suite))
            .collect::<String>()
    };
    Ok(lines(ArchiveKind::Main, release.to_owned())
        + &lines(ArchiveKind::Security, format!("{release}-security")))
}

/// Returns a line of `sources.list`.
fn source_line(archive: &str, suite: &str) -> String {
    format!("deb [signed-by={KEYRING}] {archive} {suite} main\n")
}

/// Returns the URIs that `apt-get update` would fetch. This works before the first update.
fn index_uris() -> anyhow::Result<String> {
    exec::capture(Command::new("apt-get").args(["update", "--print-uris"]))
        .context("this command needs Debian 12 or 13 with apt")
}

/// Extracts the main or the security archives from lines that begin with
/// `'ARCHIVE/dists/RELEASE/main/binary-…'`.
fn archives(index_uris: &str, kind: ArchiveKind) -> Vec<String> {
    let mut archives = Vec::new();
    for line in index_uris.lines() {
        if let Some(archive) = parse_archive_url(line, kind)
            && !archives.contains(&archive)
        {
            archives.push(archive);
        }
    }
    archives
}

/// Returns the archive's URL if `line` names a package index in an archive of this kind.
fn parse_archive_url(line: &str, kind: ArchiveKind) -> Option<String> {
    let uri = line.strip_prefix('\'')?;
    let (archive, subpath) = uri.split_once("/dists/")?;
    let (release, file) = subpath.split_once('/')?;
    let kind_matches = match kind {
        ArchiveKind::Main => !release.ends_with("-security"),
        ArchiveKind::Security => release.ends_with("-security"),
    };
    if kind_matches && file.starts_with("main/binary-") {
        Some(archive.to_owned())
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separates_main_and_security_archives() {
        let index_uris = "'http://localhost/a/dists/bookworm/InRelease' a 0\n\
                     'http://localhost/b/dists/bookworm/contrib/binary-amd64/Packages.xz' b 0\n\
                     'http://localhost/c/dists/bookworm/main/binary-amd64/Packages.xz' c 0\n\
                     'http://localhost/c/dists/bookworm/main/binary-all/Packages.xz' c 0\n\
                     'http://localhost/d/dists/bookworm-security/main/binary-amd64/Packages.xz' d 0\n";
        assert_eq!(
            archives(index_uris, ArchiveKind::Main),
            ["http://localhost/c"]
        );
        assert_eq!(
            archives(index_uris, ArchiveKind::Security),
            ["http://localhost/d"]
        );
    }

    #[test]
    fn parses_metapackage_dependency() {
        let output = "linux-image-amd64\n  Depends: linux-image-6.1.0-57-amd64\n";
        assert_eq!(first_dependency(output), Some("linux-image-6.1.0-57-amd64"));
        assert_eq!(first_dependency("linux-image-amd64\n"), None);
    }
}
