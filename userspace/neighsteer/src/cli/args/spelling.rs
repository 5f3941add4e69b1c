//! Accepts both British and American spellings in command, flag, setting and variable names, and
//! suggests corrections for typos.

use clap::{Arg, Command};

/// The largest edit distance at which a name is still suggested.
const MAX_TYPOS: usize = 2;

/// Adds an alias to each command and flag that has "neighbor" or "neighbour" in its name.
pub(super) fn add_aliases(command: Command) -> Command {
    let aliases = alternative(command.get_name());
    let add_flag_alias = |flag: Arg| {
        let aliases = flag.get_long().and_then(alternative);
        flag.aliases(aliases)
    };
    command
        .aliases(aliases)
        .mut_args(add_flag_alias)
        .mut_subcommands(add_aliases)
}

/// Swaps "neighbor" and "neighbour" in a name; `None` if the name has neither.
pub(super) fn alternative(name: &str) -> Option<String> {
    let spellings = [("neighbor", "neighbour"), ("NEIGHBOR", "NEIGHBOUR")];
    let (from, to) = spellings
        .into_iter()
        .flat_map(|(us, uk)| [(us, uk), (uk, us)])
        .find(|(from, _)| name.contains(from))?;
    Some(name.replace(from, to))
}

/// Returns " (did you mean …?)" with the known name that is closest to a mistyped one, or "" if
/// none is close.
pub(super) fn suggestion<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let distances = known
        .into_iter()
        .map(|known| (strsim::damerau_levenshtein(name, known), known));
    match distances.min() {
        Some((distance, known)) if distance <= MAX_TYPOS && 2 * distance < known.len() => {
            format!(" (did you mean {known}?)")
        }
        _ => String::new(),
    }
}
