//! A build of the agent, and what is needed to pack it.

use std::{env, path::PathBuf};

use anyhow::bail;

use crate::{files, workspace::Workspace};

/// The agent for one architecture.
pub(crate) struct Agent {
    /// The architecture, by its name in Debian and in images.
    pub(super) architecture: &'static str,
    /// The architecture, by its name in Rust, GCC and RPM.
    pub(super) cpu: &'static str,
    pub(super) binary: PathBuf,
}

impl Agent {
    /// Returns the build that `cargo xtask arm64 --release` makes.
    pub(crate) fn arm64(workspace: &Workspace) -> anyhow::Result<Self> {
        let built = "arm64/aarch64-unknown-linux-gnu/release/neighsteer";
        Self::read(workspace.target.join(built))
    }

    /// Takes the architecture from `e_machine` of the program's ELF header.
    pub(crate) fn read(binary: PathBuf) -> anyhow::Result<Self> {
        let bytes = files::read_bytes(&binary)?;
        let (architecture, cpu) = match (bytes.get(..4), bytes.get(18..20)) {
            (Some(b"\x7fELF"), Some([62, 0])) => ("amd64", "x86_64"),
            (Some(b"\x7fELF"), Some([183, 0])) => ("arm64", "aarch64"),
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

    /// Returns whether this machine can run it.
    pub(super) fn is_native(&self) -> bool {
        self.cpu == env::consts::ARCH
    }

    /// Debian's folder of the shared libraries that the binary was linked with.
    pub(super) fn libraries(&self) -> PathBuf {
        if self.is_native() {
            format!("/lib/{}-linux-gnu", self.cpu).into()
        } else {
            format!("/usr/{}-linux-gnu/lib", self.cpu).into()
        }
    }

    /// Returns the `strip` that knows the architecture.
    pub(super) fn strip(&self) -> String {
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
    fn the_architecture_is_that_of_the_program() {
        let own = Agent::read(env::current_exe().unwrap()).unwrap();
        assert!(own.is_native());
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(Agent::read(file.path().into()).is_err());
        files::write(file.path(), [&b"\x7fELF"[..], &[0; 14], &[183, 0]].concat()).unwrap();
        assert_eq!(
            Agent::read(file.path().into()).unwrap().architecture,
            "arm64"
        );
    }
}
