//! Helpers for parsing and validating individual JSON fields in Kubernetes objects.
//!
//! The `what` parameters name the field in error messages.

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use serde_json::Value;

use super::Problem;
use crate::model::prefix::Prefix;

/// Length limit for values quoted in error messages. Annotations can be as large as 256 KiB.
const MAX_QUOTED_CHARS: usize = 80;

/// Maximum number of addresses to read from a list. OVN-Kubernetes writes one per IP family.
pub(super) const MAX_ENTRIES: usize = 8;

/// Error returned when a Node or `UplinkState` can't be identified and has to be ignored entirely.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    /// `metadata.name` is missing or isn't a valid Kubernetes name (RFC 1123).
    #[error("it has no valid metadata.name")]
    NoName,
    /// A required field is missing or invalid, or the object's `apiVersion` or `kind` is
    /// misspelled.
    #[error("{name} has no {field}")]
    Missing {
        /// The object's name.
        name: Arc<str>,
        /// The missing field.
        field: &'static str,
    },
}

/// Reads an object's `metadata.name`.
pub(super) fn parse_name(object: &Value) -> Result<Arc<str>, ObjectError> {
    name_at(object, "/metadata/name").ok_or(ObjectError::NoName)
}

/// Reads the name at a JSON pointer. Only accepts names that are safe to print: 1 to 253 ASCII
/// letters, digits or `-._`.
pub(super) fn name_at(object: &Value, pointer: &str) -> Option<Arc<str>> {
    let name = object.pointer(pointer)?.as_str()?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let is_valid = (1..=253).contains(&name.len()) && name.bytes().all(is_allowed);
    if is_valid { Some(name.into()) } else { None }
}

/// Reads a string field, returning `None` if it is missing or null. `what` identifies the field in
/// errors.
pub(super) fn parse_text<'a>(
    value: Option<&'a Value>,
    what: &'static str,
) -> Result<Option<&'a str>, Problem> {
    match value {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text)),
        Some(other) => Err(unreadable(
            what,
            format!("{} is not a string", describe_value(other)),
        )),
    }
}

/// Parses the JSON in an annotation; `None` if the annotation is missing.
pub(super) fn parse_json(
    value: Option<&Value>,
    what: &'static str,
) -> Result<Option<Value>, Problem> {
    let parse = |text| {
        serde_json::from_str(text).map_err(|error| {
            unreadable(
                what,
                format!("{} is not JSON: {error}", quote_truncated(text)),
            )
        })
    };
    parse_text(value, what)?.map(parse).transpose()
}

/// Returns the entries in a list field. Like OVN-Kubernetes, we treat a missing list as empty.
pub(super) fn entries<'a>(
    value: Option<&'a Value>,
    what: &'static str,
    problems: &mut Vec<Problem>,
) -> &'a [Value] {
    match value {
        None | Some(Value::Null) => &[],
        Some(Value::Array(entries)) => entries,
        Some(other) => {
            problems.push(unreadable(
                what,
                format!("{} is not a list", describe_value(other)),
            ));
            &[]
        }
    }
}

/// Parses up to [`MAX_ENTRIES`] entries of a list with `parse`. An invalid entry is skipped, and
/// added to `problems`.
pub(super) fn parse_list<T>(
    value: Option<&Value>,
    what: &'static str,
    problems: &mut Vec<Problem>,
    parse: impl Fn(&Value, &'static str) -> Result<T, Problem>,
) -> Vec<T> {
    let entries = entries(value, what, problems);
    if entries.len() > MAX_ENTRIES {
        let count = entries.len();
        let problem = format!("{what} has {count} entries: only the first {MAX_ENTRIES} are used");
        problems.push(Problem::Other(problem));
    }
    entries
        .iter()
        .take(MAX_ENTRIES)
        .map(|entry| parse(entry, what))
        .filter_map(|entry| ok_or_report(entry, problems))
        .collect()
}

/// Like `Result::ok`, but records the error in `problems`.
pub(super) fn ok_or_report<T>(
    result: Result<T, Problem>,
    problems: &mut Vec<Problem>,
) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(problem) => {
            problems.push(problem);
            None
        }
    }
}

/// Parses a node's MAC, which must be a nonzero unicast address.
pub(super) fn parse_mac(value: Option<&Value>, what: &'static str) -> Result<Mac, Problem> {
    let text = parse_text(value, what)?
        .filter(|text| !text.is_empty())
        .ok_or(Problem::Missing(what))?;
    let mac: Mac = text.trim().parse().map_err(|_| {
        unreadable(
            what,
            format!("{} is not a MAC address", quote_truncated(text)),
        )
    })?;
    if mac.is_zero() || mac.is_multicast() {
        return Err(Problem::UnusableMac(mac));
    }
    Ok(mac)
}

/// Parses a node's address with its prefix length, such as `172.18.0.3/16`.
pub(super) fn parse_prefix(entry: &Value, what: &'static str) -> Result<Prefix, Problem> {
    // Require an explicit length, since `Prefix` would otherwise default to a host prefix.
    let text = entry.as_str().filter(|text| text.contains('/'));
    let problem = || {
        format!(
            "{} is not a node address with a prefix length",
            describe_value(entry)
        )
    };
    text.and_then(|text| text.trim().parse::<Prefix>().ok())
        .filter(|prefix| is_node_address(prefix.address))
        .ok_or_else(|| unreadable(what, problem()))
}

/// Parses a node's IP address, rejecting loopback and non-unicast addresses.
pub(super) fn parse_address(entry: &Value, what: &'static str) -> Result<IpAddr, Problem> {
    entry
        .as_str()
        .and_then(|text| text.trim().parse::<IpAddr>().ok())
        .filter(|address| is_node_address(*address))
        .ok_or_else(|| {
            unreadable(
                what,
                format!("{} is not a node address", describe_value(entry)),
            )
        })
}

fn is_node_address(address: IpAddr) -> bool {
    let is_ipv4_mapped =
        matches!(address, IpAddr::V6(address) if address.to_ipv4_mapped().is_some());
    let is_broadcast = matches!(address, IpAddr::V4(address) if address.is_broadcast());
    !(address.is_unspecified()
        || address.is_loopback()
        || address.is_multicast()
        || is_ipv4_mapped
        || is_broadcast)
}

pub(super) const fn unreadable(what: &'static str, problem: String) -> Problem {
    Problem::Unreadable { what, problem }
}

pub(super) fn describe_value(value: &Value) -> String {
    match value {
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "an object".to_owned(),
        Value::String(text) => quote_truncated(text),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

/// Quotes `text` for an error message, truncating it to [`MAX_QUOTED_CHARS`] characters.
pub(super) fn quote_truncated(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("{:?}…", text.get(..end).unwrap_or_default()),
        None => format!("{text:?}"),
    }
}
