//! Compilers that can build the eBPF crate: with the source of `core`, and an LLVM that bpf-linker can be
//! built against.

use std::{
    env, iter,
    path::{Path, PathBuf},
    process::Command,
};

use crate::exec;

/// The LLVM majors that our bpf-linker has a feature for.
const LINKABLE_LLVM: std::ops::RangeInclusive<u32> = 21..=23;
/// The compiler of the distribution's packages.
const DISTRIBUTION: &str = "/usr/bin/rustc";

/// A `rustc`, with its cargo beside it.
pub(crate) struct Compiler {
    /// The compiler's origin, for progress and error messages.
    pub(crate) origin: String,
    /// The path of `rustc`.
    pub(crate) rustc: PathBuf,
    /// The major version of its LLVM.
    pub(crate) llvm: u32,
    /// The source folder of the standard library.
    pub(crate) library: PathBuf,
}

impl Compiler {
    /// Checks whether this compiler comes from the distribution's packages.
    pub(crate) fn is_from_distribution(&self) -> bool {
        self.rustc == Path::new(DISTRIBUTION)
    }

    /// Returns whether a program was installed with this compiler.
    pub(crate) fn has(&self, program: &str) -> bool {
        self.rustc.with_file_name(program).is_file()
    }

    /// Returns a cargo command that can build `core` from source with this compiler.
    pub(crate) fn cargo(&self) -> Command {
        let mut cargo = Command::new(self.rustc.with_file_name("cargo"));
        cargo.env("RUSTC", &self.rustc);
        // `-Z build-std` is for nightly compilers, or for those set to behave like one.
        cargo.env("RUSTC_BOOTSTRAP", "1");
        // `cargo clippy` looks for `clippy-driver` in PATH, where rustup's would be found.
        if let Some(folder) = self.rustc.parent() {
            let path = env::var_os("PATH").unwrap_or_default();
            let folders = iter::once(folder.to_path_buf()).chain(env::split_paths(&path));
            if let Ok(path) = env::join_paths(folders) {
                cargo.env("PATH", path);
            }
        }
        // Remove the variables that belong to the toolchain which runs xtask.
        for variable in ["RUSTUP_TOOLCHAIN", "CARGO", "RUSTFLAGS", "RUSTDOC"] {
            cargo.env_remove(variable);
        }
        cargo
    }
}

/// Returns the compilers that can build the eBPF crate, best first: rustup toolchains with `rust-src`
/// (nightly ones first), then the distribution's.
pub(crate) fn find() -> Vec<Compiler> {
    let listed = exec::stdout(Command::new("rustup").args(["toolchain", "list", "-v"]));
    let mut candidates = rustup_toolchains(&listed.unwrap_or_default());
    candidates.push(("the distribution's rustc".to_owned(), DISTRIBUTION.into()));
    candidates
        .into_iter()
        .filter_map(|(origin, rustc)| inspect(origin, rustc))
        .collect()
}

/// Returns the compilers that `rustup toolchain list -v` prints, nightly ones first.
fn rustup_toolchains(listed: &str) -> Vec<(String, PathBuf)> {
    let toolchain = |line: &str| {
        let name = line.split_whitespace().next()?;
        let folder = Path::new(line.get(line.find('/')?..)?.trim());
        Some((format!("rustup's {name}"), folder.join("bin/rustc")))
    };
    let mut candidates: Vec<_> = listed.lines().filter_map(toolchain).collect();
    candidates.sort_by_key(|(name, _)| !name.contains("nightly"));
    candidates
}

fn inspect(origin: String, rustc: PathBuf) -> Option<Compiler> {
    let query = |argument| exec::stdout(Command::new(&rustc).arg(argument)).ok();
    let library = Path::new(query("--print=sysroot")?.trim()).join("lib/rustlib/src/rust/library");
    let compiler = Compiler {
        origin,
        llvm: llvm_major(&query("-vV")?)?,
        rustc,
        library,
    };
    let is_usable = compiler.library.join("core").is_dir()
        && compiler.has("cargo")
        && LINKABLE_LLVM.contains(&compiler.llvm);
    if is_usable { Some(compiler) } else { None }
}

/// Returns the LLVM major of `rustc -vV`.
fn llvm_major(version: &str) -> Option<u32> {
    let mut lines = version.lines();
    let version = lines.find_map(|line| line.strip_prefix("LLVM version: "))?;
    version.split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nightly_toolchains_come_before_stable_ones() {
        let listed = "stable-x86_64-unknown-linux-gnu (active, default)\t/opt/.rustup/toolchains/stable\n\
                      nightly-x86_64-unknown-linux-gnu /opt/my toolchains/nightly\n";
        let found = rustup_toolchains(listed);
        let paths: Vec<_> = found.iter().map(|(_, rustc)| rustc.to_str()).collect();
        let wanted = [
            "/opt/my toolchains/nightly/bin/rustc",
            "/opt/.rustup/toolchains/stable/bin/rustc",
        ];
        assert_eq!(paths, wanted.map(Some));
        assert_eq!(found[0].0, "rustup's nightly-x86_64-unknown-linux-gnu");
    }

    #[test]
    fn a_machine_without_toolchains_lists_none() {
        assert_eq!(rustup_toolchains("no installed toolchains\n"), []);
    }

    #[test]
    fn the_llvm_major_is_read_from_the_version_text() {
        let text = "rustc 1.96.0 (ac68faa20 2026-05-25)\nhost: x86_64-unknown-linux-gnu\nLLVM version: 22.1.8\n";
        assert_eq!(llvm_major(text), Some(22));
        assert_eq!(llvm_major("rustc 1.96.0\n"), None);
    }
}
