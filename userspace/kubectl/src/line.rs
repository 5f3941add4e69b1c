//! A lenient command-line scanner that identifies the subcommand, flags and flag values before clap
//! has parsed them.

use clap::{Arg, Command};

/// The result of scanning a possibly incomplete command line.
pub(crate) struct CommandLine<'a> {
    pub(crate) command: &'a Command,
    /// Position of the subcommand, if there is one.
    pub(crate) command_index: Option<usize>,
    /// The trailing flag, if it is still waiting for a value.
    pub(crate) pending_flag: Option<&'a Arg>,
    pub(crate) positional_count: usize,
    /// Global flags and their values, excluding `pending_flag`. These determine the cluster and
    /// namespace.
    pub(crate) globals: Vec<String>,
}

impl<'a> CommandLine<'a> {
    pub(crate) fn scan(root: &'a Command, words: &[String]) -> Self {
        let mut line = Self {
            command: root,
            command_index: None,
            pending_flag: None,
            positional_count: 0,
            globals: Vec::new(),
        };
        for (index, word) in words.iter().enumerate() {
            // The flag that this word either names or provides the value for.
            let flag = if let Some(flag) = line.pending_flag.take() {
                Some(flag)
            } else if let Some((flag, value)) = line.parse_flag(word) {
                let needs_value = flag.get_action().takes_values() && !flag.is_require_equals_set();
                if needs_value && value.is_none() {
                    line.pending_flag = Some(flag);
                }
                Some(flag)
            } else {
                match line.command.find_subcommand(word) {
                    Some(command) => {
                        line.command = command;
                        line.command_index = Some(index);
                    }
                    None => line.positional_count += 1,
                }
                None
            };
            if flag.is_some_and(Arg::is_global_set) {
                line.globals.push(word.clone());
            }
        }
        if line.pending_flag.is_some_and(Arg::is_global_set) {
            line.globals.pop();
        }
        line
    }

    /// Parses `word` as a flag with an optional inline value, as in `--output=json`.
    pub(crate) fn parse_flag<'w>(&self, word: &'w str) -> Option<(&'a Arg, Option<&'w str>)> {
        let mut flags = self.command.get_arguments();
        if let Some(long) = word.strip_prefix("--") {
            let (name, value) = long
                .split_once('=')
                .map_or((long, None), |(name, value)| (name, Some(value)));
            let flag = flags.find(|flag| flag.get_long() == Some(name))?;
            return Some((flag, value));
        }
        let mut letters = word.strip_prefix('-')?.chars();
        let short = letters.next()?;
        let value = match letters.as_str() {
            "" => None,
            rest => Some(rest.trim_start_matches('=')),
        };
        let flag = flags.find(|flag| flag.get_short() == Some(short))?;
        Some((flag, value))
    }
}
