//! Output handling shared by all commands: human-readable text, JSON, logging and exit codes.

pub(crate) mod log;
pub(crate) mod node;
pub mod print;
pub(crate) mod terminal;

/// The format of what is printed on standard output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// For people
    #[default]
    Text,
    /// One document, or one line per record for commands that stream
    Json,
}

/// Whether a completed command found a problem. Determines the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// No problem: exit code 0.
    Clean,
    /// A problem, such as a missing binding or a bad frame: exit code 1.
    Found,
}

impl Finding {
    /// Returns [`Finding::Found`] if `found` is true.
    pub(super) const fn found_if(found: bool) -> Self {
        if found { Self::Found } else { Self::Clean }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::fmt::Debug;

    use super::{Format, print::Output};

    /// Runs `print` with the given format and returns its result and captured output.
    pub(in crate::cli) fn printed_as<T, E: Debug>(
        format: Format,
        print: impl FnOnce(&mut Output<'_>) -> Result<T, E>,
    ) -> (T, String) {
        let mut bytes = Vec::new();
        let mut output = Output::new(format, &mut bytes);
        let result = print(&mut output).unwrap();
        (result, String::from_utf8(bytes).unwrap())
    }

    /// Runs `print`, and returns its text output.
    pub(in crate::cli) fn printed<E: Debug>(
        print: impl FnOnce(&mut Output<'_>) -> Result<(), E>,
    ) -> String {
        printed_as(Format::Text, print).1
    }
}
