//! A partial evaluator for router policy match expressions (see "match" in ovn-sb(5)). It handles
//! conditions on addresses and the input port, and treats unsupported conditions as unknown.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use crate::model::prefix::Prefix;

/// Recursion limit. More deeply nested expressions evaluate to unknown.
const MAX_DEPTH: usize = 16;

type AddressSets = BTreeMap<Arc<str>, Vec<Prefix>>;

/// The packet fields available for matching. `pkt.mark` is assumed to be 0.
pub(super) struct Packet<'a> {
    pub(super) inport: Option<&'a str>,
    pub(super) source: IpAddr,
    pub(super) destination: IpAddr,
}

impl Packet<'_> {
    /// Evaluates the expression `text` against this packet. Returns `None` if the result depends on
    /// a field missing from [`Packet`], an unknown address set, or unsupported syntax.
    pub(super) fn matches(&self, text: &str, sets: &AddressSets) -> Option<bool> {
        // Strip comments.
        let mut parts = text.split("/*");
        let first = parts.next().unwrap_or_default();
        let rest = parts.filter_map(|part| part.split_once("*/").map(|(_comment, code)| code));
        let text: String = std::iter::once(first).chain(rest).collect();
        self.evaluate(&text, sets, MAX_DEPTH)
    }

    fn evaluate(&self, text: &str, sets: &AddressSets, depth_left: usize) -> Option<bool> {
        let text = text.trim();
        let depth_left = depth_left.checked_sub(1)?;
        // Three-valued logic: `true || unknown` is true, and `false && unknown` is false.
        for (operator, deciding_value) in [("||", true), ("&&", false)] {
            let operands = split_operands(text, operator);
            if operands.len() > 1 {
                let values: Vec<_> = operands
                    .iter()
                    .map(|operand| self.evaluate(operand, sets, depth_left))
                    .collect();
                return if values.contains(&Some(deciding_value)) {
                    Some(deciding_value)
                } else if values.contains(&None) {
                    None
                } else {
                    Some(!deciding_value)
                };
            }
        }
        if let Some(negated) = text.strip_prefix('!') {
            return self.evaluate(negated, sets, depth_left).map(|value| !value);
        }
        match text
            .strip_prefix('(')
            .and_then(|rest| rest.strip_suffix(')'))
        {
            Some(inner) => self.evaluate(inner, sets, depth_left),
            None => self.evaluate_comparison(text, sets),
        }
    }

    fn evaluate_comparison(&self, text: &str, sets: &AddressSets) -> Option<bool> {
        let family = if self.source.is_ipv4() { "ip4" } else { "ip6" };
        let (field, value, expects_equal) = if let Some((field, value)) = text.split_once("==") {
            (field, value, true)
        } else if let Some((field, value)) = text.split_once("!=") {
            (field, value, false)
        } else {
            // A bare term, without an operator.
            return match text {
                "1" | "ip" => Some(true),
                "ip4" | "ip6" => Some(text == family),
                _ => None,
            };
        };

        // The right-hand side is one value or a set such as `{a, b}`.
        let values = value
            .split([',', ' ', '{', '}'])
            .filter(|value| !value.is_empty());
        let is_equal = |value: &str| match field.trim() {
            "inport" => Some(value.trim_matches('"') == self.inport?),
            "pkt.mark" => Some(value.parse::<u32>().ok()? == 0),
            "ip4.src" | "ip6.src" => contains(value, self.source, sets),
            "ip4.dst" | "ip6.dst" => contains(value, self.destination, sets),
            _ => None,
        };
        // A field of the other IP family never matches, even with `!=`.
        if let Some((protocol, _)) = field.trim().split_once('.')
            && matches!(protocol, "ip4" | "ip6")
            && protocol != family
        {
            return Some(false);
        }
        let results: Vec<_> = values.map(is_equal).collect::<Option<_>>()?;
        let equals_any = results.contains(&true);
        Some(equals_any == expects_equal)
    }
}

/// Whether `ip` is in `value`, a prefix or `$address_set`. `None` if `value` is not recognised.
fn contains(value: &str, ip: IpAddr, sets: &AddressSets) -> Option<bool> {
    match value.strip_prefix('$') {
        Some(name) => Some(sets.get(name)?.iter().any(|prefix| prefix.contains(ip))),
        None => Some(value.parse::<Prefix>().ok()?.contains(ip)),
    }
}

/// Splits an expression on `operator`, ignoring occurrences inside parentheses.
fn split_operands(text: &str, operator: &str) -> Vec<String> {
    let mut operands: Vec<String> = Vec::new();
    let mut open_parens = 0_usize;
    for part in text.split(operator) {
        match operands.last_mut() {
            // This operator was inside parentheses, so undo the split.
            Some(last) if open_parens > 0 => {
                last.push_str(operator);
                last.push_str(part);
            }
            _ => operands.push(part.to_owned()),
        }
        open_parens =
            (open_parens + part.matches('(').count()).saturating_sub(part.matches(')').count());
    }
    operands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_evaluate_to_true_false_or_unknown() {
        let packet = Packet {
            inport: Some("rtos"),
            source: "10.0.0.3".parse().unwrap(),
            destination: "192.0.2.1".parse().unwrap(),
        };
        let sets = AddressSets::from([("pods".into(), vec!["10.0.0.3".parse().unwrap()])]);
        let deeply_nested = format!("{}1{}", "(".repeat(5_000), ")".repeat(5_000));
        for (text, expected) in [
            (
                "inport == \"rtos\" && ip4.dst == 192.0.2.1 /* node */",
                Some(true),
            ),
            (
                "(ip4.src == $pods || ip4.src == $gone) && ip4.dst != 10.0.0.0/8",
                Some(true),
            ),
            ("(ip4.src == $gone || pkt.mark == 42) && (ip4)", None),
            (
                "ip4.dst == {10.0.0.0/8, 192.0.2.0/24} && pkt.mark == 0",
                Some(true),
            ),
            ("ip6.dst != fd00::/8", Some(false)),
            ("!(ip4.src == 10.0.0.0/24) && tcp.dst == 80", Some(false)),
            ("ip4.src == 10.0.0.0/24 && tcp.dst == 80", None),
            (")(&&", None),
            (&deeply_nested, None),
        ] {
            assert_eq!(packet.matches(text, &sets), expected, "{text:.80}");
        }
    }
}
