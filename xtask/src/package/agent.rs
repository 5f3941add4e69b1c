//! A build of the agent, and what is needed to pack it.

use std::path::PathBuf;

use crate::workspace::Workspace;

/// The agent for one architecture.
pub(crate) struct Agent {
    /// The architecture, by its name in Debian and in images.
    pub(super) architecture: &'static str,
    pub(super) binary: PathBuf,
    /// The folder of the shared libraries that the binary was linked with.
    pub(super) libraries: PathBuf,
    /// The `strip` that knows the architecture.
    pub(super) strip: &'static str,
}

impl Agent {
    /// The build that `cargo xtask arm64 --release` makes.
    pub(crate) fn arm64(workspace: &Workspace) -> Self {
        let built = "arm64/aarch64-unknown-linux-gnu/release/neighsteer";
        Self {
            architecture: "arm64",
            binary: workspace.target.join(built),
            libraries: "/usr/aarch64-linux-gnu/lib".into(),
            strip: "aarch64-linux-gnu-strip",
        }
    }

    /// A build for this machine.
    pub(crate) fn own(binary: PathBuf) -> Self {
        Self {
            architecture: "amd64",
            binary,
            libraries: "/lib/x86_64-linux-gnu".into(),
            strip: "strip",
        }
    }
}
