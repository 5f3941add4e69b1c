//! Connects `NEIGHSTEER_*` environment variables to flags, and diagnoses unknown or malformed ones.

use std::{collections::BTreeSet, env, ffi::OsString};

use clap::{
    Arg, Command,
    error::{ContextKind, ContextValue},
};

use super::spelling;

const PREFIX: &str = "NEIGHSTEER_";
/// Variables used by the build, lab and tests, minus the prefix. These never trigger a warning.
const DEVELOPMENT_VARIABLES: [&str; 8] = [
    "BIN",
    "BPF_OBJECT",
    "LAB_",
    "ROOT",
    "SETUP",
    "TEST_",
    "TREES",
    "VM",
];

/// Lets each flag's variable use either spelling of "neighbor". Empty variables are treated as
/// unset.
pub(super) fn apply(command: Command) -> Command {
    let is_set = |name: &String| env::var_os(name).is_some_and(|value| !value.is_empty());
    let bind_variable = |flag: Arg| {
        let Some(name) = variable_name(&flag) else {
            return flag;
        };
        match spellings(name).find(is_set) {
            Some(name) => flag.env(name),
            // The variable exists but is empty, so hide it from clap.
            None if env::var_os(name).is_some() => flag.env(None),
            None => flag,
        }
    };
    command.mut_args(bind_variable).mut_subcommands(apply)
}

fn variable_name(flag: &Arg) -> Option<&str> {
    flag.get_env()?.to_str()
}

fn spellings(name: &str) -> impl Iterator<Item = String> + use<> {
    [name.to_owned()]
        .into_iter()
        .chain(spelling::alternative(name))
}

fn all_flags(command: &Command) -> Vec<&Arg> {
    let subcommand_flags = command.get_subcommands().flat_map(all_flags);
    command.get_arguments().chain(subcommand_flags).collect()
}

/// Returns a warning for each `NEIGHSTEER_` variable that is unknown or ends with a carriage
/// return. Warnings never include the value.
pub(super) fn warnings(command: &Command) -> Vec<String> {
    let known: BTreeSet<String> = all_flags(command)
        .into_iter()
        .filter_map(variable_name)
        .flat_map(spellings)
        .collect();
    let defined: BTreeSet<String> = env::vars_os()
        .map(|(name, _)| name.to_string_lossy().into_owned())
        .filter(|name| name.to_ascii_uppercase().starts_with(PREFIX))
        .collect();
    // Kubernetes injects `<NAME>_SERVICE_HOST` and related variables for each Service in the pod's
    // namespace, whose name may begin with "neighsteer".
    let service_prefixes: Vec<&str> = defined
        .iter()
        .filter_map(|name| name.strip_suffix("SERVICE_HOST"))
        .collect();

    let unknown_warning = |name: &String| {
        let suggestion =
            spelling::suggestion(&name.to_ascii_uppercase(), known.iter().map(String::as_str));
        format!("the environment variable {name} is unknown and ignored{suggestion}")
    };
    let ends_with_carriage_return =
        |name: &&String| env::var(name).is_ok_and(|value| value.ends_with('\r'));
    let carriage_return_warnings = defined
        .intersection(&known)
        .filter(ends_with_carriage_return)
        .map(|name| carriage_return_message(name));
    defined
        .difference(&known)
        .filter(|name| {
            !is_development_variable(name) && !is_service_variable(name, &service_prefixes)
        })
        .map(unknown_warning)
        .chain(carriage_return_warnings)
        .collect()
}

/// Whether `name` is one of [`DEVELOPMENT_VARIABLES`], optionally followed by more `_`-separated
/// words.
fn is_development_variable(name: &str) -> bool {
    let name = name.strip_prefix(PREFIX).unwrap_or_default();
    DEVELOPMENT_VARIABLES.into_iter().any(|known| {
        name.strip_prefix(known)
            .is_some_and(|rest| is_word_boundary(known, rest))
    })
}

fn is_word_boundary(before: &str, after: &str) -> bool {
    before.ends_with('_') || after.is_empty() || after.starts_with('_')
}

/// Checks whether Kubernetes has set the variable for a Service with one of these prefixes.
fn is_service_variable(name: &str, prefixes: &[&str]) -> bool {
    prefixes
        .iter()
        .filter_map(|prefix| name.strip_prefix(prefix))
        .any(|rest| rest.starts_with("SERVICE_") || rest.starts_with("PORT"))
}

/// Builds the message for a variable loaded from a file with Windows line endings.
pub(super) fn carriage_return_message(name: &str) -> String {
    format!(
        "the environment variable {name} ends with a carriage return; save the file that sets \
         it with LF line endings"
    )
}

/// Returns the name of the environment variable that caused a clap error, if any.
pub(super) fn invalid_variable<'a>(
    error: &clap::Error,
    command: &'a Command,
    arguments: &[OsString],
) -> Option<&'a str> {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };

    // clap formats the flag as `--name <VALUE>` or `--name[=<BOOL>]`.
    let long = flag.split([' ', '[']).next()?;
    let is_on_command_line = |long: String| {
        arguments
            .iter()
            .map(|argument| argument.to_string_lossy())
            .any(|argument| argument.split('=').next() == Some(&long))
    };
    if spellings(long).any(is_on_command_line) {
        return None;
    }
    all_flags(command)
        .into_iter()
        .filter(|flag| flag.get_long() == long.strip_prefix("--"))
        .filter_map(variable_name)
        .find(|name| env::var_os(name).is_some())
}
