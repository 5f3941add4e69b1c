//! A build of the agent, and what is needed to pack it.

use std::path::PathBuf;

/// The agent for one architecture.
pub(super) struct Agent {
    /// The architecture, by its name in Debian and in images.
    pub(super) architecture: &'static str,
    pub(super) binary: PathBuf,
    /// The folder of the shared libraries that the binary was linked with.
    pub(super) libraries: PathBuf,
    /// The `strip` that knows the architecture.
    pub(super) strip: &'static str,
}

impl Agent {
    /// A build for this machine.
    pub(super) fn own(binary: PathBuf) -> Self {
        Self {
            architecture: "amd64",
            binary,
            libraries: "/lib/x86_64-linux-gnu".into(),
            strip: "strip",
        }
    }
}
