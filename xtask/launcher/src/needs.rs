//! What a command line needs of the machine. xtask parses it properly, and reports its mistakes.

/// Whether a command runs in a container if the machine is not Debian.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Debian {
    /// It always runs on the machine.
    Unused,
    /// Without a container, it does a part of its work.
    Preferred,
    /// Without a container, it cannot run.
    Required,
}

/// The needs of one command line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Needs {
    pub(crate) root: bool,
    pub(crate) debian: Debian,
}

/// Options of `package` that use the machine's own compilers or files.
const LOCAL_OPTIONS: [&str; 5] = [
    "--agent",
    "--arm64",
    "--install",
    "--plugin",
    "--plugin-target",
];

impl Needs {
    pub(crate) fn of(arguments: &[&str]) -> Self {
        let words = Vec::from_iter(arguments.iter().flat_map(|word| word.splitn(2, '=')));
        let has = |options: &[&str]| words.iter().any(|word| options.contains(word));
        let wants_help = has(&["--help", "-h"]);
        let (root, debian) = match words.as_slice() {
            // The lab's program prints their help.
            ["demo" | "twins", ..] => (!wants_help, Debian::Required),
            _ if wants_help => (false, Debian::Unused),
            ["test", ..] => (has(&["--plain"]) || has_root_tier(&words), Debian::Required),
            ["setup" | "vm", ..] => (false, Debian::Required),
            ["package", ..] if has(&LOCAL_OPTIONS) => (has(&["--install"]), Debian::Unused),
            ["package", ..] => (false, Debian::Preferred),
            ["lab" | "cluster", "up" | "soak" | "test", ..] | ["fresh", ..] => {
                (true, Debian::Unused)
            }
            _ => (false, Debian::Unused),
        };
        Self { root, debian }
    }
}

fn has_root_tier(words: &[&str]) -> bool {
    let pairs = words.iter().zip(words.iter().skip(1));
    let lists = pairs.filter(|(option, _)| **option == "--tier");
    let tiers = Vec::from_iter(lists.flat_map(|(_, list)| list.split(',')));
    tiers.is_empty()
        || tiers
            .iter()
            .any(|tier| ["kernel", "lab", "newest"].contains(tier))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labs_need_root_and_fetched_programs_need_debian() {
        for (line, root, debian) in [
            ("demo --udns 5", true, Debian::Required),
            ("demo --help", false, Debian::Required),
            ("test", true, Debian::Required),
            ("test -h", false, Debian::Unused),
            (
                "test --tier unit,pure --filter lab",
                false,
                Debian::Required,
            ),
            ("test --tier unit --tier=doc,lab", true, Debian::Required),
            ("test --tier pure --plain", true, Debian::Required),
            ("package --image", false, Debian::Preferred),
            ("package --plugin", false, Debian::Unused),
            ("package --install=trixie", true, Debian::Unused),
            ("lab up", true, Debian::Unused),
            ("lint fmt", false, Debian::Unused),
            ("", false, Debian::Unused),
        ] {
            let words = Vec::from_iter(line.split_whitespace());
            assert_eq!(Needs::of(&words), Needs { root, debian }, "{line}");
        }
    }
}
