//! Parses `--log`, which accepts a level or directives such as `neighsteer_ovsdb=debug`.

use anyhow::{Context as _, bail};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

const LEVELS: &str = "off, error, warn, info, debug and trace";

/// Parses `--log`. The `default` level is only added if `text` is empty or contains what looks like
/// a mistyped level. The latter also produces a warning.
///
/// # Errors
/// Fails if `text` is not a valid filter.
pub(super) fn parse(text: &str, default: &str) -> anyhow::Result<(EnvFilter, Option<String>)> {
    let (directives, warning) = directives(text, default)?;
    let filter = EnvFilter::try_new(directives.join(","))
        .with_context(|| format!("--log {text} is not a valid filter"))?;
    Ok((filter, warning))
}

/// Splits `--log` into directives. Also returns a warning for a mistyped level.
fn directives(text: &str, default: &str) -> anyhow::Result<(Vec<String>, Option<String>)> {
    let mut explicit = Vec::new();
    let mut unknown_word = None;
    for directive in text
        .split(',')
        .map(str::trim)
        .filter(|directive| !directive.is_empty())
    {
        let normalised = if text.contains('[') {
            // Pass span and field filters through unchanged.
            directive.to_owned()
        } else if let Some((target, word)) = directive.split_once('=') {
            match parse_level(word) {
                Some(level) => format!("{}={level}", target.trim()),
                None if word.is_empty() => directive.to_owned(),
                None => bail!("--log: {word} is not a log level; the levels are {LEVELS}"),
            }
        } else if let Some(level) = parse_level(directive) {
            level.to_string()
        } else {
            let looks_like_target = directive.starts_with("neighsteer") || directive.contains("::");
            if !looks_like_target {
                unknown_word = Some(directive);
            }
            directive.to_owned()
        };
        explicit.push(normalised);
    }

    // Keep an unknown word in case it is a crate name, but add the default level so that it doesn't
    // silence all other crates.
    let mut all = Vec::new();
    if unknown_word.is_some() || explicit.is_empty() {
        all.push(default.to_owned());
    }
    let warning = unknown_word.map(|word| {
        format!(
            "--log: {word} is not a log level and is taken as the name of a crate; the levels \
             are {LEVELS}"
        )
    });

    all.extend(explicit);
    Ok((all, warning))
}

/// Parses a log level. Also accepts `warning`, `err` and `dbg`, as syslog and Open vSwitch spell
/// them.
fn parse_level(word: &str) -> Option<LevelFilter> {
    match word.trim().to_ascii_lowercase().as_str() {
        "" => None,
        "warning" => Some(LevelFilter::WARN),
        "err" => Some(LevelFilter::ERROR),
        "dbg" => Some(LevelFilter::DEBUG),
        word => word.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(text: &str) -> String {
        let (directives, warning) = directives(text, "info").unwrap();
        assert_eq!(warning, None);
        directives.join(",")
    }

    #[test]
    fn level_aliases_are_accepted() {
        assert_eq!(expand("warning"), "warn");
        assert_eq!(expand("WARN"), "warn");
        assert_eq!(expand(" dbg\r"), "debug");
        assert_eq!(expand(""), "info");
        assert_eq!(expand("info, kube=Warning"), "info,kube=warn");
    }

    #[test]
    fn unknown_level_is_reported_without_silencing_logs() {
        let (directives, warning) = directives("verbose", "info").unwrap();
        assert_eq!(directives, ["info", "verbose"]);
        assert!(warning.unwrap().contains("verbose is not a log level"));
        let error = parse("neighsteer=loud", "info").unwrap_err().to_string();
        assert!(error.contains("loud is not a log level"), "{error}");
    }
}
