//! Finds Rust compilers that can build the eBPF crate. A compiler needs the `core` sources and an
//! LLVM version that bpf-linker supports.

use std::{
    env, iter,
    path::{Path, PathBuf},
    process::Command,
};

use crate::exec;

/// LLVM major versions supported by our bpf-linker.
const LINKABLE_LLVM: std::ops::RangeInclusive<u32> = 21..=23;
/// Path to the distribution's packaged rustc.
const DISTRIBUTION_RUSTC: &str = "/usr/bin/rustc";

/// A `rustc` with a matching cargo in the same directory.
pub(crate) struct Compiler {
    /// The compiler's origin, for progress and error messages.
    pub(crate) origin: String,
    /// The path of `rustc`.
    pub(crate) rustc: PathBuf,
    /// The major version of its LLVM.
    pub(crate) llvm_major: u32,
    /// The source directory of the standard library.
    pub(crate) library: PathBuf,
}

impl Compiler {
    /// Checks whether this compiler comes from the distribution's packages.
    pub(crate) fn is_from_distribution(&self) -> bool {
        self.rustc == Path::new(DISTRIBUTION_RUSTC)
    }

    /// Returns whether a program was installed with this compiler.
    pub(crate) fn has_program(&self, program: &str) -> bool {
        self.rustc.with_file_name(program).is_file()
    }

    /// Returns a cargo command that can build `core` from source with this compiler.
    pub(crate) fn cargo(&self) -> Command {
        let mut cargo = Command::new(self.rustc.with_file_name("cargo"));
        cargo.env("RUSTC", &self.rustc);
        // `-Z build-std` is nightly-only, so enable unstable features on stable compilers too.
        cargo.env("RUSTC_BOOTSTRAP", "1");
        // Put this toolchain first on PATH, or `cargo clippy` would pick up rustup's
        // `clippy-driver`.
        if let Some(dir) = self.rustc.parent() {
            let path = env::var_os("PATH").unwrap_or_default();
            let folders = iter::once(dir.to_path_buf()).chain(env::split_paths(&path));
            if let Ok(path) = env::join_paths(folders) {
                cargo.env("PATH", path);
            }
        }
        // Don't inherit settings from the toolchain running xtask.
        for variable in ["RUSTUP_TOOLCHAIN", "CARGO", "RUSTFLAGS", "RUSTDOC"] {
            cargo.env_remove(variable);
        }
        cargo
    }
}

/// Returns the compilers that can build the eBPF crate, best first: rustup toolchains with
/// `rust-src` (nightly ones first), then the distribution's.
pub(crate) fn find() -> Vec<Compiler> {
    let output = exec::capture(Command::new("rustup").args(["toolchain", "list", "-v"]));
    let mut candidates = rustup_toolchains(&output.unwrap_or_default());
    candidates.push((
        "the distribution's rustc".to_owned(),
        DISTRIBUTION_RUSTC.into(),
    ));
    candidates
        .into_iter()
        .filter_map(|(origin, rustc)| inspect(origin, rustc))
        .collect()
}

/// Parses `rustup toolchain list -v` output, sorting nightly toolchains first.
fn rustup_toolchains(output: &str) -> Vec<(String, PathBuf)> {
    let toolchain = |line: &str| {
        let name = line.split_whitespace().next()?;
        let path_start = line.find('/')?;
        let dir = Path::new(line.get(path_start..)?.trim());
        Some((format!("rustup's {name}"), dir.join("bin/rustc")))
    };
    let mut candidates: Vec<_> = output.lines().filter_map(toolchain).collect();
    // `false` sorts first.
    candidates.sort_by_key(|(name, _)| !name.contains("nightly"));
    candidates
}

/// Queries `rustc`, and returns `None` unless it can build the eBPF crate.
fn inspect(origin: String, rustc: PathBuf) -> Option<Compiler> {
    let query = |argument| exec::capture(Command::new(&rustc).arg(argument)).ok();
    let library = Path::new(query("--print=sysroot")?.trim()).join("lib/rustlib/src/rust/library");
    let compiler = Compiler {
        origin,
        llvm_major: llvm_major(&query("-vV")?)?,
        rustc,
        library,
    };
    let is_usable = compiler.library.join("core").is_dir()
        && compiler.has_program("cargo")
        && LINKABLE_LLVM.contains(&compiler.llvm_major);
    if is_usable { Some(compiler) } else { None }
}

/// Parses the LLVM major version from `rustc -vV` output.
fn llvm_major(version: &str) -> Option<u32> {
    let version = version
        .lines()
        .find_map(|line| line.strip_prefix("LLVM version: "))?;
    version.split('.').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nightly_toolchains_sort_first() {
        let output = "stable-x86_64-unknown-linux-gnu (active, default)\t/opt/.rustup/toolchains/stable\n\
                      nightly-x86_64-unknown-linux-gnu /opt/my toolchains/nightly\n";
        let found = rustup_toolchains(output);
        let paths: Vec<_> = found.iter().map(|(_, rustc)| rustc.to_str()).collect();
        let wanted = [
            "/opt/my toolchains/nightly/bin/rustc",
            "/opt/.rustup/toolchains/stable/bin/rustc",
        ];
        assert_eq!(paths, wanted.map(Some));
        let (origin, _) = &found[0];
        assert_eq!(origin, "rustup's nightly-x86_64-unknown-linux-gnu");
    }

    #[test]
    fn parses_empty_toolchain_list() {
        assert_eq!(rustup_toolchains("no installed toolchains\n"), []);
    }

    #[test]
    fn parses_llvm_major_version() {
        let text = "rustc 1.96.0 (ac68faa20 2026-05-25)\nhost: x86_64-unknown-linux-gnu\nLLVM version: 22.1.8\n";
        assert_eq!(llvm_major(text), Some(22));
        assert_eq!(llvm_major("rustc 1.96.0\n"), None);
    }
}
