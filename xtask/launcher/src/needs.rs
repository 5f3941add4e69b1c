//! Determines whether a command needs root or Debian. Full parsing and usage errors are left to
//! xtask.

/// Whether a command runs in a container if the machine is not Debian.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Debian {
    /// The command always runs on the host.
    NotNeeded,
    /// Without a container, the command does only part of its work.
    Preferred,
    /// Without a container, it cannot run.
    Required,
}

/// Whether a command needs root with its usual capabilities.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Root {
    NotNeeded,
    /// Without root, the command does only part of its work.
    Preferred,
    Required,
}

/// The prerequisites for running a command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Prerequisites {
    pub(crate) root: Root,
    pub(crate) debian: Debian,
}

/// `package` options that rely on the host's compilers or files.
const LOCAL_OPTIONS: [&str; 5] = [
    "--agent",
    "--arm64",
    "--install",
    "--plugin",
    "--plugin-target",
];

impl Prerequisites {
    pub(crate) fn for_command(arguments: &[&str]) -> Self {
        // Treat `--option=value` like `--option value`.
        let words: Vec<_> = arguments
            .iter()
            .flat_map(|word| word.splitn(2, '='))
            .collect();
        let has_any = |options: &[&str]| words.iter().any(|word| options.contains(word));
        let wants_help = has_any(&["--help", "-h"]);

        let (requires_root, debian) = match words.as_slice() {
            // Even `--help` needs Debian here, because the lab binary prints it.
            ["demo" | "twins", ..] => (!wants_help, Debian::Required),
            _ if wants_help => (false, Debian::NotNeeded),
            ["test", ..] if has_any(&["--plain", "--all-tiers"]) => (true, Debian::Required),
            ["test", ..] => return Self::for_tiers(&words),
            ["setup" | "vm", ..] => (false, Debian::Required),
            ["package", ..] if has_any(&LOCAL_OPTIONS) => {
                (has_any(&["--install"]), Debian::NotNeeded)
            }
            ["package", ..] => (false, Debian::Preferred),
            ["lab" | "cluster", "up" | "test", ..] | ["fresh", ..] => (true, Debian::NotNeeded),
            _ => (false, Debian::NotNeeded),
        };
        let root = if requires_root {
            Root::Required
        } else {
            Root::NotNeeded
        };
        Self { root, debian }
    }

    /// Returns the prerequisites of the tiers (groups of tests) that `--tier` selects.
    fn for_tiers(words: &[&str]) -> Self {
        let adjacent_words = words.iter().zip(words.iter().skip(1));
        let tiers: Vec<_> = adjacent_words
            .filter(|(option, _)| **option == "--tier")
            .flat_map(|(_, list)| list.split(','))
            .collect();
        let has_any = |names: &[&str]| tiers.iter().any(|tier| names.contains(tier));
        let (root, debian) = if tiers.is_empty() {
            (Root::Preferred, Debian::Preferred)
        } else if has_any(&["kernel", "smoke", "lab", "newest"]) {
            (Root::Required, Debian::Required)
        } else if has_any(&["pure", "vm"]) {
            (Root::NotNeeded, Debian::Required)
        } else {
            (Root::NotNeeded, Debian::NotNeeded)
        };
        Self { root, debian }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labs_need_root_and_fetched_programs_need_debian() {
        for (line, root, debian) in [
            ("demo --udns 5", Root::Required, Debian::Required),
            ("demo --help", Root::NotNeeded, Debian::Required),
            ("test", Root::Preferred, Debian::Preferred),
            ("test --tier unit,doc", Root::NotNeeded, Debian::NotNeeded),
            ("test --all-tiers", Root::Required, Debian::Required),
            ("test -h", Root::NotNeeded, Debian::NotNeeded),
            (
                "test --tier unit,pure --filter lab",
                Root::NotNeeded,
                Debian::Required,
            ),
            (
                "test --tier unit --tier=doc,lab",
                Root::Required,
                Debian::Required,
            ),
            ("test --tier pure --plain", Root::Required, Debian::Required),
            ("package --image", Root::NotNeeded, Debian::Preferred),
            ("package --plugin", Root::NotNeeded, Debian::NotNeeded),
            (
                "package --install=trixie",
                Root::Required,
                Debian::NotNeeded,
            ),
            ("lab up", Root::Required, Debian::NotNeeded),
            ("lint fmt", Root::NotNeeded, Debian::NotNeeded),
            ("", Root::NotNeeded, Debian::NotNeeded),
        ] {
            let words: Vec<_> = line.split_whitespace().collect();
            assert_eq!(
                Prerequisites::for_command(&words),
                Prerequisites { root, debian },
                "{line}"
            );
        }
    }
}
