//! Flags and values of earlier releases. They are still accepted, with a warning, and are not in the help.

use clap::{
    Arg, ArgMatches, Command,
    builder::{PossibleValue, PossibleValuesParser, TypedValueParser},
    parser::ValueSource,
};

use crate::statics::Strategy;

/// A flag that has no effect any more.
struct IgnoredFlag {
    long: &'static str,
    variable: &'static str,
    commands: &'static [&'static str],
    /// What applies instead of the flag, for the warning.
    instead: &'static str,
}

/// The commands that have the agent's settings. `show` is `config show`.
const AGENT_COMMANDS: &[&str] = &["agent", "doctor", "show"];
const STEERING_COMMANDS: &[&str] = &["agent", "doctor", "show", "flows"];
const BY_HEADERS: &str = "frames are always steered by their headers";

const IGNORED: [IgnoredFlag; 3] = [
    IgnoredFlag {
        long: "match",
        variable: "NEIGHSTEER_MATCH",
        commands: STEERING_COMMANDS,
        instead: BY_HEADERS,
    },
    IgnoredFlag {
        long: "steering-mark",
        variable: "NEIGHSTEER_STEERING_MARK",
        commands: STEERING_COMMANDS,
        instead: BY_HEADERS,
    },
    IgnoredFlag {
        long: "mirror-first-rows",
        variable: "NEIGHSTEER_MIRROR_FIRST_ROWS",
        commands: AGENT_COMMANDS,
        instead: "--mirror-rows sets the size of all transactions",
    },
];

/// Former values of `--node-bindings`, each with the present value that it is read as.
const NODE_BINDINGS: [(&str, Strategy); 2] =
    [("auto", Strategy::Static), ("dynamic", Strategy::Asked)];

/// Adds the ignored flags, hidden, to the commands that had them.
pub(super) fn add_flags(command: Command) -> Command {
    let flags: Vec<Arg> = IGNORED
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

/// The parser of `--node-bindings`, which also accepts the former values.
pub(super) fn node_bindings() -> impl TypedValueParser<Value = Strategy> {
    let present = [("static", Strategy::Static), ("asked", Strategy::Asked)];
    let former = NODE_BINDINGS.map(|(name, _)| PossibleValue::new(name).hide(true));
    let names = present
        .map(|(name, _)| PossibleValue::new(name))
        .into_iter()
        .chain(former);
    PossibleValuesParser::new(names).try_map(move |given| {
        let mut all = present.into_iter().chain(NODE_BINDINGS);
        all.find(|(name, _)| *name == given)
            .map(|(_, strategy)| strategy)
            .ok_or("expected static or asked")
    })
}

/// One warning for each deprecated flag or value that is used.
pub(super) fn warnings(matches: &ArgMatches) -> Vec<String> {
    if let Some((_, matches)) = matches.subcommand() {
        return warnings(matches);
    }
    let value = |id| matches.try_get_raw(id).ok()??.next();
    let used = IGNORED.iter().filter(|flag| value(flag.long).is_some());
    let ignored = used.map(|flag| {
        let name = match matches.value_source(flag.long) {
            Some(ValueSource::EnvVariable) => flag.variable.to_owned(),
            _ => format!("--{}", flag.long),
        };
        format!("{name} is deprecated and has no effect: {}", flag.instead)
    });
    let replaced = NODE_BINDINGS
        .iter()
        .filter(|(name, _)| value("node_bindings").is_some_and(|given| given == *name));
    let replaced = replaced.map(|(name, strategy)| {
        format!("--node-bindings {name} is deprecated and is taken as {strategy}")
    });
    ignored.chain(replaced).collect()
}
