//! Defines the package formats and checks that the host has the tools to build them.

use std::process::Command;

use crate::{exec, setup};

/// A package format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Deb,
    Rpm,
    Image,
}

impl Format {
    pub(crate) const ALL: [Self; 3] = [Self::Deb, Self::Rpm, Self::Image];

    /// Checks that the host can build this format. The error explains what is missing.
    pub(crate) fn check_host_support(self) -> anyhow::Result<()> {
        let runs = |program, argument| exec::capture(Command::new(program).arg(argument)).is_ok();
        let (is_possible, reason) = match self {
            Self::Deb => (
                runs("dpkg-deb", "--version"),
                "the Debian package: it needs Linux with dpkg-deb",
            ),
            Self::Rpm => (
                setup::has_debian_apt() || runs("rpmbuild", "--version"),
                "the RPM: it needs Debian, or Linux with rpmbuild",
            ),
            // The image bundles host libraries, and dpkg provides their versions and licences.
            Self::Image => (
                exec::capture(Command::new("dpkg-query").args(["--show", "libc6"])).is_ok(),
                "the image: it needs Debian or Ubuntu. Use `podman build .` or `docker build .`",
            ),
        };
        anyhow::ensure!(
            is_possible && cfg!(target_os = "linux"),
            "this machine cannot build {reason}"
        );
        Ok(())
    }
}
