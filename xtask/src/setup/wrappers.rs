//! Generates wrapper scripts for running programs from an unpacked package tree. The scripts share
//! one directory, which can be added to `PATH`.

use std::{
    collections::BTreeSet,
    fs,
    io::Read as _,
    path::{Component, Path, PathBuf},
};

use anyhow::{Context as _, ensure};

use crate::files;

/// The subdirectory that holds the scripts.
const WRAPPERS: &str = "wrappers";
/// Directories to search for programs. Unconfigured packages lack their Debian alternatives
/// symlinks, so the directory those would point to is included.
pub(super) const PROGRAM_DIRS: [&str; 5] = [
    "bin",
    "sbin",
    "usr/bin",
    "usr/sbin",
    "usr/lib/openvswitch-switch",
];

/// Chromium re-executes `/proc/self/exe`, which would be the loader under a normal wrapper. It
/// therefore runs chrooted into its tree and is the only program that needs root.
pub(super) const CHROMIUM: &str = "chromium-headless-shell";
/// The outer `$0` is the path of this script. The inner shell receives the tree as its `$0`.
const CHROMIUM_SCRIPT: &str = r#"#!/bin/sh
tree=${0%/*/*}
exec unshare --mount sh -ec '
    mkdir -p "$0/dev" "$0/proc" "$0/tmp"
    for link in lib lib64; do [ -L "$0/$link" ] || ln -s "usr/$link" "$0/$link"; done
    mount --rbind /dev "$0/dev"
    mount --rbind /proc "$0/proc"
    mount -t tmpfs tmp "$0/tmp"
    HOME=/tmp TMPDIR=/tmp exec chroot "$0" /usr/lib/chromium/chromium-headless-shell "$@"' "$tree" "$@"
"#;

/// Wraps every program matching `patterns` (see [`super::trees::Tree`]) and deletes the rest.
///
/// Wrapped programs use the tree's loader and libraries but see the host file system. Nothing is
/// mounted, so all programs agree on paths. The tree is relocatable.
pub(super) fn write(tree: &Path, patterns: &[&str]) -> anyhow::Result<()> {
    let library_dirs: Vec<String> = ["lib", "usr/lib"]
        .iter()
        .flat_map(|dir| file_names(&tree.join(dir)).map(move |name| format!("{dir}/{name}")))
        .filter(|path| path.ends_with("-linux-gnu"))
        .collect();
    let loader = library_dirs.iter().find_map(|dir| {
        file_names(&tree.join(dir))
            .find(|name| name.starts_with("ld-linux"))
            .map(|name| format!("{dir}/{name}"))
    });

    let mut unmatched_patterns = patterns.to_vec();
    let mut wrapped = BTreeSet::new();
    for dir in PROGRAM_DIRS {
        for name in file_names(&tree.join(dir)) {
            let Some(pattern) = patterns.iter().find(|pattern| matches(pattern, &name)) else {
                continue;
            };
            let program = resolve_symlink(tree, &format!("{dir}/{name}"));
            let Some(script) = script(tree, &name, &program, loader.as_deref(), &library_dirs)
            else {
                continue;
            };
            files::write_executable(&tree.join(WRAPPERS).join(&name), &script)?;
            unmatched_patterns.retain(|other| other != pattern);
            wrapped.insert(tree.join(program));
        }
    }
    ensure!(
        unmatched_patterns.is_empty(),
        "these programs were not found in the packages: {}",
        unmatched_patterns.join(", ")
    );
    // Some packages ship many programs that we never run.
    for dir in PROGRAM_DIRS {
        for program in files::list(&tree.join(dir)).filter(|program| !wrapped.contains(program)) {
            fs::remove_file(&program)
                .with_context(|| format!("cannot remove {}", program.display()))?;
        }
    }
    Ok(())
}

/// Checks a program's name against `pattern`, which is a prefix if it ends with `-`.
fn matches(pattern: &str, name: &str) -> bool {
    name == pattern || (pattern.ends_with('-') && name.starts_with(pattern))
}

/// Returns a program's wrapper script, or `None` if it needs an interpreter other than the shell.
fn script(
    tree: &Path,
    name: &str,
    program: &str,
    loader: Option<&str>,
    library_dirs: &[String],
) -> Option<String> {
    if name == CHROMIUM {
        return Some(CHROMIUM_SCRIPT.to_owned());
    }
    let mut header = [0; 4096];
    let header_len = fs::File::open(tree.join(program))
        .and_then(|mut file| file.read(&mut header))
        .ok()?;
    let header = header.get(..header_len)?;

    let variables = exported_variables(name);
    let arguments = extra_arguments(name);
    let command = if header.starts_with(b"\x7fELF") {
        // Statically linked binaries don't reference a loader.
        let is_dynamic = || header.windows(8).any(|word| word == b"ld-linux");
        match loader {
            Some(loader) if is_dynamic() => loader_command(loader, library_dirs, program),
            _ => format!("\"$tree/{program}\""),
        }
    } else {
        let first_line = header.split(|byte| *byte == b'\n').next()?;
        let is_shell = first_line.starts_with(b"#!") && first_line.ends_with(b"/sh");
        if !is_shell {
            return None;
        }
        format!("/bin/sh \"$tree/{program}\"")
    };
    // `$0` is `TREE/wrappers/NAME`, so dropping two components gives the tree.
    Some(format!(
        "#!/bin/sh\ntree=${{0%/*/*}}\n{variables}exec {command}{arguments} \"$@\"\n"
    ))
}

/// Returns the shell command that runs `program` with the tree's loader and libraries.
fn loader_command(loader: &str, library_dirs: &[String], program: &str) -> String {
    let path: Vec<_> = library_dirs
        .iter()
        .map(|dir| format!("$tree/{dir}"))
        .collect();
    format!(
        "\"$tree/{loader}\" --argv0 \"$0\" --library-path \"{}\" \"$tree/{program}\"",
        path.join(":")
    )
}

/// Returns the shell line that points a program to its data files in the tree.
fn exported_variables(program: &str) -> &'static str {
    match program {
        "openssl" => "export OPENSSL_CONF=\"${OPENSSL_CONF:-$tree/etc/ssl/openssl.cnf}\"\n",
        "qemu-system-aarch64" | "qemu-system-x86_64" => {
            "export QEMU_MODULE_DIR=\"$tree/usr/lib/x86_64-linux-gnu/qemu\"\n"
        }
        "rpm" | "rpmbuild" => {
            "export RPM_CONFIGDIR=\"$tree/usr/lib/rpm\" MAGIC=\"$tree/usr/lib/file/magic.mgc\"\n"
        }
        _ => "",
    }
}

/// Returns the arguments that point a program to its data files in the tree.
fn extra_arguments(program: &str) -> &'static str {
    match program {
        // arm64 binaries need the arm64 C library.
        "qemu-aarch64" => " -L \"$tree/usr/aarch64-linux-gnu\"",
        "qemu-system-x86_64" => " -L \"$tree/usr/share/qemu\" -L \"$tree/usr/share/seabios\"",
        _ => "",
    }
}

/// Resolves a symbolic link as if the tree were the root directory.
fn resolve_symlink(tree: &Path, path: &str) -> String {
    let Ok(link_target) = fs::read_link(tree.join(path)) else {
        return path.to_owned();
    };
    let mut resolved = PathBuf::from(path);
    resolved.pop();
    for component in link_target.components() {
        match component {
            Component::RootDir => resolved.clear(),
            // Normalise `..`, or the path comparison in `write` would fail and delete the program.
            Component::ParentDir => {
                resolved.pop();
            }
            other => resolved.push(other),
        }
    }
    resolved.display().to_string()
}

fn file_names(dir: &Path) -> impl Iterator<Item = String> + use<> {
    files::list(dir).map(|path| files::name(&path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn resolves_relative_and_absolute_symlinks() {
        let tree = tempfile::tempdir().unwrap();
        for dir in ["usr/bin", "usr/sbin"] {
            fs::create_dir_all(tree.path().join(dir)).unwrap();
        }
        for (link, target) in [
            ("usr/bin/lsmod", "kmod"),
            ("usr/sbin/depmod", "/usr/bin/kmod"),
            ("usr/sbin/modprobe", "../bin/kmod"),
        ] {
            symlink(target, tree.path().join(link)).unwrap();
            assert_eq!(resolve_symlink(tree.path(), link), "usr/bin/kmod", "{link}");
        }
    }
}
