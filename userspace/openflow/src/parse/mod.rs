//! Parses flows in ovs-ofctl(8) syntax, as accepted by `add-flow` and printed by `dump-flows`.
//! Equivalent spellings of a match are normalised so that desired and installed flows can be
//! compared.

#[cfg(test)]
pub(crate) mod tests;

use std::str::FromStr;

use neighsteer_common::ids::OfPort;

use crate::{
    flow::{Action, Flow, InstalledFlow},
    ids::{Cookie, Port},
    learn::LearnReply,
    matching::{Match, Protocol, set_once},
};

/// OpenFlow's default priority, which `dump-flows` omits from its output.
const DEFAULT_PRIORITY: u16 = 32768;

/// An error returned when a flow cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot read the flow {line:?}: {problem}")]
pub struct ParseFlowError {
    /// The offending input.
    pub(crate) line: String,
    /// A description of the problem.
    pub(crate) problem: String,
}

/// Parses the output of `ovs-ofctl --no-names dump-flows` for any OpenFlow version.
///
/// # Errors
/// Fails on the first line that is neither a heading nor a flow.
pub fn parse_dump(text: &str) -> Result<Vec<InstalledFlow>, ParseFlowError> {
    text.lines()
        .filter(|line| !line.trim().is_empty() && !is_heading(line))
        .map(parse_line)
        .collect()
}

impl FromStr for Flow {
    type Err = ParseFlowError;

    /// Parses a single flow in the format that [`Flow`] displays. Fails if `actions=` is missing,
    /// or if the cookie, table or priority is invalid or out of range.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse_line(text).map(|installed| installed.flow)
    }
}

/// Returns whether `line` is a heading of `dump-flows`: `OFPST_FLOW reply (OF1.3) (xid=0x2):` or
/// `NXST_FLOW reply (xid=0x4):`. A multipart reply repeats it with `flags=[more]`.
fn is_heading(line: &str) -> bool {
    let line = line.trim_end();
    (line.starts_with("OFPST_") || line.starts_with("NXST_"))
        && (line.ends_with(':') || line.ends_with(": flags=[more]"))
}

fn parse_line(line: &str) -> Result<InstalledFlow, ParseFlowError> {
    let to_error = |problem| ParseFlowError {
        line: line.to_owned(),
        problem,
    };
    let (before_actions, actions) =
        split_actions(line).ok_or_else(|| to_error("it has no actions=".to_owned()))?;
    let mut installed = InstalledFlow {
        flow: Flow {
            cookie: Cookie::default(),
            table: 0,
            priority: DEFAULT_PRIORITY,
            matches: Match::default(),
            actions: parse_actions(actions),
        },
        packets: 0,
        bytes: 0,
    };

    let mut fields = Vec::new();
    for token in split_outside_brackets(before_actions, |c| c == ',' || c.is_whitespace()) {
        let (name, value) = token.split_once('=').unwrap_or((token, ""));
        let flow = &mut installed.flow;
        match name {
            "cookie" => flow.cookie = Cookie(parse_numeric_field(name, value).map_err(to_error)?),
            "table" => flow.table = parse_numeric_field(name, value).map_err(to_error)?,
            "priority" => flow.priority = parse_numeric_field(name, value).map_err(to_error)?,
            "n_packets" => {
                installed.packets = parse_numeric_field(name, value).map_err(to_error)?
            }
            "n_bytes" => installed.bytes = parse_numeric_field(name, value).map_err(to_error)?,
            // Ignore ages, timeouts and flags, which `Flow` doesn't store.
            "duration" | "idle_timeout" | "hard_timeout" | "idle_age" | "hard_age"
            | "importance" | "send_flow_rem" | "check_overlap" | "reset_counts"
            | "no_packet_counts" | "no_byte_counts" | "out_port" | "out_group" => {}
            _ => fields.push(MatchField { name, value, token }),
        }
    }
    installed.flow.matches = parse_match(&fields);
    Ok(installed)
}

/// Splits a line at the first `actions=` that starts a word.
fn split_actions(line: &str) -> Option<(&str, &str)> {
    line.match_indices("actions=").find_map(|(at, word)| {
        let before_actions = line.get(..at)?;
        let is_word = before_actions.is_empty() || before_actions.ends_with([' ', ',', '\t']);
        if !is_word {
            return None;
        }
        Some((before_actions, line.get(at + word.len()..)?))
    })
}

/// Splits `text` at the separators that are outside all brackets, and drops empty parts.
fn split_outside_brackets(
    text: &str,
    is_separator: impl Fn(char) -> bool,
) -> impl Iterator<Item = &str> {
    let mut depth = 0usize;
    text.split(move |c: char| {
        match c {
            '(' | '{' | '[' => depth += 1,
            ')' | '}' | ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && is_separator(c)
    })
    .filter(|part| !part.is_empty())
}

/// Parses a decimal or `0x`-prefixed hexadecimal number. `field` is used in the error message.
fn parse_numeric_field<N: TryFrom<u64>>(field: &str, value: &str) -> Result<N, String> {
    parse_number(value).ok_or_else(|| format!("{field} has the value {value:?}"))
}

fn parse_number<N: TryFrom<u64>>(value: &str) -> Option<N> {
    let number = match value.strip_prefix("0x").or(value.strip_prefix("0X")) {
        Some(hex) => u64::from_str_radix(hex, 16),
        None => value.parse(),
    };
    number.ok()?.try_into().ok()
}

fn parse_port(text: &str) -> Option<Port> {
    // 65534 is the OpenFlow 1.0 number of the local port.
    if text.eq_ignore_ascii_case("LOCAL") || text == "65534" {
        return Some(Port::Local);
    }
    OfPort::from_column(text.parse().ok()).map(Port::Number)
}

/// One field of a match, written as `name=value` or as a bare keyword such as `arp`.
#[derive(Clone, Copy)]
struct MatchField<'a> {
    name: &'a str,
    /// Empty for a bare keyword.
    value: &'a str,
    /// The field's complete text.
    token: &'a str,
}

/// Builds a match. Fields that `Match` has no member for, such as masked addresses, are kept
/// verbatim in `other`.
fn parse_match(fields: &[MatchField<'_>]) -> Match {
    let mut matches = Match::default();
    let is_ethertype =
        |value, protocol: Protocol| parse_number(value) == Some(protocol.ethertype());
    let protocol = fields.iter().find_map(|field| match field.name {
        "arp" => Some(Protocol::Arp),
        "ip" => Some(Protocol::Ip),
        "ipv6" => Some(Protocol::Ipv6),
        "icmp6" => Some(Protocol::Icmp6),
        "dl_type" | "eth_type" => [Protocol::Arp, Protocol::Ip, Protocol::Ipv6]
            .into_iter()
            .find(|candidate| is_ethertype(field.value, *candidate)),
        _ => None,
    });
    matches.protocol = protocol;

    for &MatchField { name, value, token } in fields {
        // Store the value in its typed field, if there is one and it is still unset.
        let is_typed = match name {
            "arp" | "ip" | "ipv6" | "icmp6" if value.is_empty() => true,
            "dl_type" | "eth_type" => protocol.is_some_and(|found| is_ethertype(value, found)),
            "in_port" => set_once(&mut matches.in_port, parse_port(value)),
            "pkt_mark" => set_once(&mut matches.pkt_mark, parse_number(value)),
            "dl_vlan" => set_once(&mut matches.dl_vlan, parse_number(value)),
            "dl_src" | "eth_src" => set_once(&mut matches.dl_src, value.parse().ok()),
            "dl_dst" | "eth_dst" => set_once(&mut matches.dl_dst, value.parse().ok()),
            "arp_op" => set_once(&mut matches.arp_op, parse_number(value)),
            "arp_spa" => set_once(&mut matches.arp_spa, value.parse().ok()),
            "arp_tpa" => set_once(&mut matches.arp_tpa, value.parse().ok()),
            "icmpv6_type" => set_once(&mut matches.icmpv6_type, parse_number(value)),
            "icmp_type" if protocol == Some(Protocol::Icmp6) => {
                set_once(&mut matches.icmpv6_type, parse_number(value))
            }
            "nd_target" => set_once(&mut matches.nd_target, value.parse().ok()),
            _ => false,
        };
        if !is_typed {
            matches.other.insert(token.into());
        }
    }
    matches
}

fn parse_actions(text: &str) -> Vec<Action> {
    split_outside_brackets(text.trim(), |c| c == ',')
        .map(str::trim)
        .filter(|action| !action.eq_ignore_ascii_case("drop") && !action.is_empty())
        .map(parse_action)
        .collect()
}

/// Parses `controller(max_len=128,id=7)`, optionally with `,meter_id=3`. Returns `None` for any
/// other form.
fn parse_controller(text: &str) -> Option<Action> {
    let arguments = text.strip_prefix("controller(")?.strip_suffix(')')?;
    let (max_len, rest) = arguments.split_once(',')?;
    let max_len = parse_number(max_len.strip_prefix("max_len=")?)?;
    let rest = rest.strip_prefix("id=")?;
    Some(match rest.split_once(",meter_id=") {
        Some((id, meter)) => Action::MeteredController {
            id: parse_number(id)?,
            max_len,
            meter: parse_number(meter)?,
        },
        None => Action::Controller {
            id: parse_number(rest)?,
            max_len,
        },
    })
}

/// Parses `resubmit(,52)`. Returns `None` for any other form.
fn parse_resubmit(text: &str) -> Option<Action> {
    let table = text.strip_prefix("resubmit(,")?.strip_suffix(')')?;
    table.parse().ok().map(Action::Resubmit)
}

fn parse_action(text: &str) -> Action {
    match text.strip_prefix("output:").unwrap_or(text) {
        output if output.eq_ignore_ascii_case("NORMAL") => Action::Normal,
        output if output.eq_ignore_ascii_case("FLOOD") => Action::Flood,
        "pop_vlan" | "strip_vlan" => Action::PopVlan,
        output => parse_port(output)
            .map(Action::Output)
            .or_else(|| parse_controller(text))
            .or_else(|| LearnReply::parse(text).map(Action::Learn))
            .or_else(|| parse_resubmit(text))
            .unwrap_or_else(|| Action::Other(text.into())),
    }
}
