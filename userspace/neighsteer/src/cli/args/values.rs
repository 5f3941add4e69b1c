//! Parsers shared by flags, environment variables and the configuration file.

use std::{ops::RangeInclusive, str::FromStr, time::Duration};

use clap::{
    Arg, ArgAction, Command,
    builder::{BoolishValueParser, TypedValueParser},
};
use jiff::SignedDuration;

/// Adds `switch()` to clap's `Arg`, for use in `#[arg(…)]`.
pub(crate) trait Switch {
    /// Makes this an OVN-Kubernetes-style boolean flag: `--flag`, `--flag=true` or `--flag=false`.
    fn switch(self) -> Self;
}

impl Switch for Arg {
    fn switch(self) -> Self {
        self.action(ArgAction::Set)
            .value_name("BOOL")
            .value_parser(parse_bool)
            .num_args(0..=1)
            .require_equals(true)
            .default_value("false")
            .default_missing_value("true")
    }
}

/// Ignores the CR that ends a variable from a file with Windows line endings.
fn parse_bool(text: &str) -> Result<bool, &'static str> {
    BoolishValueParser::new()
        .parse_ref(&Command::default(), None, text.trim().as_ref())
        .or(Err("expected true or false"))
}

/// Parses one item of a list, which may have spaces around its commas.
pub(crate) fn list_item<T: FromStr>(text: &str) -> Result<T, T::Err> {
    text.trim().parse()
}

/// Parses a duration such as `90`, `90s` or `1m30s` into whole seconds within `range`.
pub(crate) fn seconds(range: RangeInclusive<u64>) -> impl TypedValueParser<Value = u64> {
    move |text: &str| parse_duration(text, Duration::from_secs(1), "seconds", &range)
}

/// Parses a duration such as `1500`, `1500ms` or `1.5s` into whole milliseconds within `range`.
pub(crate) fn milliseconds(range: RangeInclusive<u64>) -> impl TypedValueParser<Value = u64> {
    move |text: &str| parse_duration(text, Duration::from_millis(1), "milliseconds", &range)
}

fn parse_duration(
    text: &str,
    unit: Duration,
    unit_name: &str,
    range: &RangeInclusive<u64>,
) -> Result<u64, String> {
    let text = text.trim();
    let count = text.parse().ok().or_else(|| {
        let signed: SignedDuration = text.parse().ok()?;
        let duration = Duration::try_from(signed).ok()?;
        let nanos = duration.as_nanos();
        let nanos_per_unit = unit.as_nanos();
        if nanos % nanos_per_unit != 0 {
            return None;
        }
        u64::try_from(nanos / nanos_per_unit).ok()
    });
    match count {
        Some(count) if range.contains(&count) => Ok(count),
        Some(count) => Err(format!("{count} is not in {range:?} {unit_name}")),
        None => Err(format!(
            "expected a whole number of {unit_name}, or a duration such as 30s or 2m"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_accepts_bare_number_or_explicit_unit() {
        let read = |text| parse_duration(text, Duration::from_secs(1), "seconds", &(1..=3600));
        for text in [
            "90",
            " 90\r",
            "90s",
            "90 s",
            "1m30s",
            "1.5m",
            "90000ms",
            "90 seconds",
        ] {
            assert_eq!(read(text), Ok(90), "{text}");
        }
        assert_eq!(read("2h").unwrap_err(), "7200 is not in 1..=3600 seconds");
        for text in [
            "",
            "1.5",
            "1500ms",
            "-5",
            "-5s",
            "soon",
            "99999999999999999999999h",
        ] {
            assert!(read(text).unwrap_err().contains("whole number"), "{text}");
        }
    }

    #[test]
    fn boolean_ignores_case_and_rejects_unknown_values() {
        for (inputs, value) in [
            (["true", "Yes", "ON\r", "1"], true),
            (["False", "no", "off", "0"], false),
        ] {
            assert_eq!(inputs.map(parse_bool), [Ok(value); 4]);
        }
        assert!(
            ["", "2", "ture"]
                .into_iter()
                .all(|text| parse_bool(text).is_err())
        );
    }
}
