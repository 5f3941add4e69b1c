//! The formats in which the agent is packed, and what each needs of the machine.

use std::process::Command;

use crate::{exec, setup};

/// One kind of file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Deb,
    Rpm,
    Image,
}

impl Format {
    pub(crate) const ALL: [Self; 3] = [Self::Deb, Self::Rpm, Self::Image];

    /// Fails if this machine cannot make the format, and says why.
    pub(crate) fn check(self) -> anyhow::Result<()> {
        let runs = |program, argument| exec::stdout(Command::new(program).arg(argument)).is_ok();
        let (is_possible, reason) = match self {
            Self::Deb => (
                runs("dpkg-deb", "--version"),
                "the Debian package: it needs Linux with dpkg-deb",
            ),
            Self::Rpm => (
                setup::can_fetch() || runs("rpmbuild", "--version"),
                "the RPM: it needs Debian, or Linux with rpmbuild",
            ),
            // dpkg knows the versions and licences of the libraries that the image copies.
            Self::Image => (
                exec::stdout(Command::new("dpkg-query").args(["--show", "libc6"])).is_ok(),
                "the image: it needs Debian or Ubuntu. Use `podman build .` or `docker build .`",
            ),
        };
        anyhow::ensure!(
            is_possible && cfg!(target_os = "linux"),
            "this machine cannot make {reason}"
        );
        Ok(())
    }
}
