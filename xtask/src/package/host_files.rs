//! Looks up SBOM and licence information for files copied from the build host into the image, using
//! the Debian packages that own them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, bail};
use serde_json::{Value, json};

use super::notices;
use crate::{exec, files};

/// Shared licence texts, which Debian copyright files refer to rather than include.
const COMMON_LICENCES: &str = "/usr/share/common-licenses/";

/// A file to copy from the build host into the image.
pub(super) struct HostFile {
    pub(super) from: PathBuf,
    pub(super) to: PathBuf,
}

/// Returns CycloneDX components for the distribution and for each package and its files. Scanners
/// use the distribution to select advisories.
///
/// # Errors
/// If no package owns one of the files.
pub(super) fn components(host_files: &[HostFile]) -> anyhow::Result<Vec<Value>> {
    let os_release = files::read(Path::new("/etc/os-release"))?;
    let field = |name| {
        let value = os_release.lines().find_map(|line| line.strip_prefix(name));
        value.map(|value| value.trim_matches('"'))
    };
    let vendor = field("ID=").context("/etc/os-release has no ID")?;
    // Debian testing and sid don't set a version number.
    let release = field("VERSION_ID=").unwrap_or("sid");

    let mut locations_by_package = BTreeMap::<_, Vec<_>>::new();
    for file in host_files {
        let location = json!({ "location": Path::new("/").join(&file.to) });
        locations_by_package
            .entry(owning_package(&file.from)?)
            .or_default()
            .push(location);
    }

    let mut components =
        vec![json!({ "type": "operating-system", "name": vendor, "version": release })];
    for (package, occurrences) in locations_by_package {
        let format = "--showformat=${Package} ${Version} ${Architecture} ${source:Package}";
        let output = exec::capture(Command::new("dpkg-query").args(["--show", format, &package]))?;
        let words: Vec<_> = output.split(' ').collect();
        let [name, version, architecture, source] = words[..] else {
            bail!("dpkg-query printed {output:?} for {package}");
        };
        let purl = format!(
            "pkg:deb/{vendor}/{name}@{version}?arch={architecture}&distro={vendor}-{release}&upstream={source}"
        );
        components.push(json!({
            "type": "library",
            "name": name,
            "version": version,
            "purl": purl.replace('+', "%2B"),
            "evidence": { "occurrences": occurrences },
        }));
    }
    Ok(components)
}

/// Returns the copyright files of the packages that own these files, and the licences that they
/// cite.
pub(super) fn licences(host_files: &[HostFile]) -> anyhow::Result<String> {
    let owners = host_files.iter().map(|file| owning_package(&file.from));
    let mut notices = String::new();
    for package in owners.collect::<anyhow::Result<BTreeSet<_>>>()? {
        let name = package.split_once(':').map_or(&*package, |(name, _)| name);
        let text = files::read(&Path::new("/usr/share/doc").join(name).join("copyright"))?;
        notices += &notices::section(&format!("The Debian package {name}"), &text);
    }
    // A name without a version, such as LGPL, is a link to the newest version.
    let cited: BTreeSet<_> = files::list(Path::new(COMMON_LICENCES))
        .filter(|file| notices.contains(&*file.to_string_lossy()))
        .filter_map(|file| fs::canonicalize(file).ok())
        .collect();
    for file in cited {
        notices += &notices::section(&file.to_string_lossy(), &files::read(&file)?);
    }
    Ok(notices)
}

/// Returns the package that owns `file`, e.g. `libc6:amd64`.
fn owning_package(file: &Path) -> anyhow::Result<String> {
    let real = fs::canonicalize(file).with_context(|| format!("cannot find {}", file.display()))?;
    // On Debian 12, dpkg records files in /usr/lib under /lib.
    let path_without_usr = real
        .strip_prefix("/usr")
        .map(|path| Path::new("/").join(path));
    let search = |path: PathBuf| {
        let found = exec::capture(Command::new("dpkg-query").arg("--search").arg(path)).ok()?;
        let line = found.lines().find(|line| !line.contains("diversion "))?;
        let (package, _path) = line.split_once(": ")?;
        Some(package.to_owned())
    };
    [real]
        .into_iter()
        .chain(path_without_usr)
        .find_map(search)
        .with_context(|| {
            let file = file.display();
            format!(
                "no Debian package owns {file}, so the image's SBOM cannot list it: build on Debian"
            )
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host_files(from: PathBuf) -> [HostFile; 1] {
        let to = "usr/lib/libc.so.6".into();
        [HostFile { from, to }]
    }

    #[test]
    fn libc_component_has_package_version_and_purl() {
        let libc_path = format!("/lib/{}-linux-gnu/libc.so.6", std::env::consts::ARCH);
        let components = components(&host_files(libc_path.into())).unwrap();
        let [system, libc] = &components[..] else {
            panic!("{components:?}");
        };
        assert_eq!(system["type"], "operating-system");
        assert_eq!(libc["name"], "libc6");
        let running = exec::capture(Command::new("getconf").arg("GNU_LIBC_VERSION")).unwrap();
        let running = running.trim().strip_prefix("glibc ").unwrap();
        assert!(libc["version"].as_str().unwrap().starts_with(running));
        let purl = libc["purl"].as_str().unwrap();
        let vendor = system["name"].as_str().unwrap();
        assert!(
            purl.starts_with(&format!("pkg:deb/{vendor}/libc6@{running}")),
            "{purl}"
        );
        assert!(purl.ends_with("&upstream=glibc"), "{purl}");
        assert!(!purl.contains('+'), "{purl}");
        assert_eq!(
            libc["evidence"]["occurrences"],
            json!([{ "location": "/usr/lib/libc.so.6" }])
        );
    }

    #[test]
    fn libc_notices_include_copyright_and_lgpl() {
        let libc_path = format!("/lib/{}-linux-gnu/libc.so.6", std::env::consts::ARCH);
        let notices = licences(&host_files(libc_path.into())).unwrap();
        assert!(notices.contains("The Debian package libc6\n"));
        assert!(notices.contains("GNU LESSER GENERAL PUBLIC LICENSE"));
    }

    #[test]
    fn rejects_unowned_file() {
        let error = components(&host_files(std::env::current_exe().unwrap())).unwrap_err();
        assert!(
            error.to_string().starts_with("no Debian package owns"),
            "{error}"
        );
    }
}
