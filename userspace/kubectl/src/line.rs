//! A lenient command-line scanner that identifies the subcommand, flags and flag values before clap
//! has parsed them.

use clap::{Arg, Command};

/// The result of scanning a possibly incomplete command line.
pub(crate) struct Line<'a> {
    pub(crate) command: &'a Command,
    /// Position of the subcommand, if there is one.
    pub(crate) command_index: Option<usize>,
    /// The trailing flag, if it is still waiting for a value.
    pub(crate) open_flag: Option<&'a Arg>,
    pub(crate) positionals: usize,
    /// Global flags and their values, excluding `open_flag`. These determine the cluster and
    /// namespace.
    pub(crate) globals: Vec<String>,
}

impl<'a> Line<'a> {
    pub(crate) fn scan(root: &'a Command, words: &[String]) -> Self {
        let mut line = Self {
            command: root,
            command_index: None,
            open_flag: None,
            positionals: 0,
            globals: Vec::new(),
        };
        for (index, word) in words.iter().enumerate() {
            let flag = if let Some(flag) = line.open_flag.take() {
                Some(flag)
            } else if let Some((flag, value)) = line.flag(word) {
                let needs_value = flag.get_action().takes_values() && !flag.is_require_equals_set();
                if needs_value && value.is_none() {
                    line.open_flag = Some(flag);
                }
                Some(flag)
            } else {
                match line.command.find_subcommand(word) {
                    Some(command) => {
                        line.command = command;
                        line.command_index = Some(index);
                    }
                    None => line.positionals += 1,
                }
                None
            };
            if flag.is_some_and(Arg::is_global_set) {
                line.globals.push(word.clone());
            }
        }
        if line.open_flag.is_some_and(Arg::is_global_set) {
            line.globals.pop();
        }
        line
    }

    /// Parses `word` as a flag with an optional inline value, as in `--output=json`.
    pub(crate) fn flag<'w>(&self, word: &'w str) -> Option<(&'a Arg, Option<&'w str>)> {
        let mut flags = self.command.get_arguments();
        if let Some(long) = word.strip_prefix("--") {
            let (name, value) = long
                .split_once('=')
                .map_or((long, None), |(name, value)| (name, Some(value)));
            return Some((flags.find(|flag| flag.get_long() == Some(name))?, value));
        }
        let mut letters = word.strip_prefix('-')?.chars();
        let short = letters.next()?;
        let value = Some(letters.as_str()).filter(|value| !value.is_empty());
        let value = value.map(|value| value.trim_start_matches('='));
        Some((flags.find(|flag| flag.get_short() == Some(short))?, value))
    }
}
