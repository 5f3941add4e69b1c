//! Handles deprecated flags and values. They are hidden from the help but still accepted, with a
//! warning.

use clap::{
    Arg, ArgMatches, Command,
    builder::{PossibleValue, PossibleValuesParser, TypedValueParser},
    parser::ValueSource,
};
use neighsteer_ovn::mirroring::statics::Strategy;

/// A flag that no longer has any effect.
struct IgnoredFlag {
    long: &'static str,
    variable: &'static str,
    commands: &'static [&'static str],
    /// Describes the current behaviour, for use in the warning.
    explanation: &'static str,
}

/// Commands that accept the agent's settings. `show` refers to `config show`.
const AGENT_COMMANDS: &[&str] = &["agent", "doctor", "show"];
const STEERING_COMMANDS: &[&str] = &["agent", "doctor", "show", "flows"];
const STEERED_BY_HEADERS: &str = "frames are always steered by their headers";

const IGNORED_FLAGS: [IgnoredFlag; 3] = [
    IgnoredFlag {
        long: "match",
        variable: "NEIGHSTEER_MATCH",
        commands: STEERING_COMMANDS,
        explanation: STEERED_BY_HEADERS,
    },
    IgnoredFlag {
        long: "steering-mark",
        variable: "NEIGHSTEER_STEERING_MARK",
        commands: STEERING_COMMANDS,
        explanation: STEERED_BY_HEADERS,
    },
    IgnoredFlag {
        long: "mirror-first-rows",
        variable: "NEIGHSTEER_MIRROR_FIRST_ROWS",
        commands: AGENT_COMMANDS,
        explanation: "--mirror-rows sets the size of all transactions",
    },
];

/// Deprecated `--node-bindings` values and their replacements.
const LEGACY_NODE_BINDINGS: [(&str, Strategy); 2] =
    [("auto", Strategy::Static), ("dynamic", Strategy::Asked)];

/// Adds the ignored flags as hidden arguments to the commands that used to accept them.
pub(super) fn add_flags(command: Command) -> Command {
    let flags: Vec<Arg> = IGNORED_FLAGS
        .iter()
        .filter(|flag| flag.commands.contains(&command.get_name()))
        .map(|flag| {
            Arg::new(flag.long)
                .long(flag.long)
                .env(flag.variable)
                .hide(true)
        })
        .collect();
    command.args(flags).mut_subcommands(add_flags)
}

/// Returns a `--node-bindings` parser that also accepts the deprecated values.
pub(super) fn node_bindings() -> impl TypedValueParser<Value = Strategy> {
    let current = [("static", Strategy::Static), ("asked", Strategy::Asked)];
    let legacy = LEGACY_NODE_BINDINGS.map(|(name, _)| PossibleValue::new(name).hide(true));
    let names = current
        .map(|(name, _)| PossibleValue::new(name))
        .into_iter()
        .chain(legacy);
    PossibleValuesParser::new(names).try_map(move |input| {
        current
            .into_iter()
            .chain(LEGACY_NODE_BINDINGS)
            .find(|(name, _)| *name == input)
            .map(|(_, strategy)| strategy)
            .ok_or("expected static or asked")
    })
}

/// Returns a warning for each deprecated flag or value in use.
pub(super) fn warnings(matches: &ArgMatches) -> Vec<String> {
    if let Some((_, matches)) = matches.subcommand() {
        return warnings(matches);
    }
    // `None` if this command has no such flag, or the flag is unset.
    let first_value = |id| {
        let mut values = matches.try_get_raw(id).ok().flatten()?;
        values.next()
    };
    let used = IGNORED_FLAGS
        .iter()
        .filter(|flag| first_value(flag.long).is_some());
    let flag_warnings = used.map(|flag| {
        let name = match matches.value_source(flag.long) {
            Some(ValueSource::EnvVariable) => flag.variable.to_owned(),
            _ => format!("--{}", flag.long),
        };
        format!(
            "{name} is deprecated and has no effect: {}",
            flag.explanation
        )
    });
    let value_warnings = LEGACY_NODE_BINDINGS
        .iter()
        .filter(|(name, _)| first_value("node_bindings").is_some_and(|input| input == *name))
        .map(|(name, strategy)| {
            format!("--node-bindings {name} is deprecated and is treated as {strategy}")
        });
    flag_warnings.chain(value_warnings).collect()
}
