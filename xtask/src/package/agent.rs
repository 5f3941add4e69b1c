//! Detects an agent binary's architecture and selects the libraries and tools needed to package it.

use std::{env, path::PathBuf};

use anyhow::bail;

use crate::{files, workspace::Workspace};

// Little-endian values of the ELF `e_machine` field.
const EM_X86_64: &[u8] = &[62, 0];
const EM_AARCH64: &[u8] = &[183, 0];

/// An agent binary and its architecture.
pub(crate) struct Agent {
    /// The architecture name used by Debian and container images.
    pub(super) architecture: &'static str,
    /// The architecture name used by Rust, GCC and RPM.
    pub(super) cpu: &'static str,
    pub(crate) binary: PathBuf,
}

impl Agent {
    /// Loads the binary produced by `cargo xtask arm64 --release`.
    pub(crate) fn from_arm64_build(workspace: &Workspace) -> anyhow::Result<Self> {
        let built = "arm64/aarch64-unknown-linux-gnu/release/neighsteer";
        Self::from_path(workspace.target.join(built))
    }

    /// Detects the architecture from the ELF header's `e_machine` field (bytes 18..20).
    pub(crate) fn from_path(binary: PathBuf) -> anyhow::Result<Self> {
        let bytes = files::read_bytes(&binary)?;
        let (architecture, cpu) = match (bytes.get(..4), bytes.get(18..20)) {
            (Some(b"\x7fELF"), Some(EM_X86_64)) => ("amd64", "x86_64"),
            (Some(b"\x7fELF"), Some(EM_AARCH64)) => ("arm64", "aarch64"),
            _ => bail!(
                "{} is not a Linux program for amd64 or arm64",
                binary.display()
            ),
        };
        Ok(Self {
            architecture,
            cpu,
            binary,
        })
    }

    /// Returns `true` if the binary can run on the host.
    pub(super) fn is_native(&self) -> bool {
        self.cpu == env::consts::ARCH
    }

    /// Returns the directory where Debian keeps the shared libraries for this architecture.
    pub(super) fn library_dir(&self) -> PathBuf {
        if self.is_native() {
            format!("/lib/{}-linux-gnu", self.cpu).into()
        } else {
            format!("/usr/{}-linux-gnu/lib", self.cpu).into()
        }
    }

    /// Returns the `strip` command for this architecture.
    pub(super) fn strip_program(&self) -> String {
        if self.is_native() {
            "strip".to_owned()
        } else {
            format!("{}-linux-gnu-strip", self.cpu)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_architecture_from_elf_header() {
        let native = Agent::from_path(env::current_exe().unwrap()).unwrap();
        assert!(native.is_native());
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(Agent::from_path(file.path().into()).is_err());
        files::write(
            file.path(),
            [&b"\x7fELF"[..], &[0; 14], EM_AARCH64].concat(),
        )
        .unwrap();
        assert_eq!(
            Agent::from_path(file.path().into()).unwrap().architecture,
            "arm64"
        );
    }
}
