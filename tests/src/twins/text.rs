//! Parses and formats a history, the sequence of steps that a test runs, as text for `--replay`.
//! Steps are separated by newlines or semicolons.

use std::fmt;
use std::str::{FromStr, SplitWhitespace};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::ValueEnum;

use super::history::{
    Address, DEFAULT_THRESHOLD, DEFAULT_UDNS, HOST_NETWORK, HOSTS, History, Host, MAX_CONNECTIONS,
    MAX_UDNS, Networks, Owner, Step,
};

/// Returns the keyword for an enum variant.
pub(super) fn value_name(value: &impl ValueEnum) -> String {
    value
        .to_possible_value()
        .map(|word| word.get_name().to_owned())
        .unwrap_or_default()
}

/// Formats a network as its number, or as `host`.
pub(super) fn network_name(network: u8) -> String {
    match network {
        HOST_NETWORK => "host".to_owned(),
        _ => network.to_string(),
    }
}

/// Formats networks as a list such as `0,2,5-9,host`.
fn format_networks(networks: &Networks) -> String {
    let numbers: Vec<_> = networks.iter().collect();
    numbers
        .chunk_by(|a, b| **a + 1 == **b)
        .flat_map(|run| match run {
            // Three or more consecutive numbers become a range.
            [first, _, .., last] => vec![format!("{first}-{last}")],
            _ => run.iter().map(|network| network_name(**network)).collect(),
        })
        .collect::<Vec<_>>()
        .join(",")
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&value_name(self))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "h{}", self.0)
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plain = Self::with_defaults(self.host);
        write!(f, "{}", self.host)?;
        if self.mac != plain.mac {
            write!(f, " {}", value_name(&self.mac))?;
        }
        if self.reply != plain.reply {
            write!(f, " {}", value_name(&self.reply))?;
        }
        Ok(())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Agent(step) => write!(f, "agent {}", value_name(step)),
            Self::ReplaceFlows => write!(f, "replace-flows"),
            Self::Churn(rate) => write!(f, "churn {rate}"),
            Self::Move(address, owner) => write!(f, "move {address} {owner}"),
            Self::Share(address, owner) => write!(f, "share {address} {owner}"),
            Self::Balance(address, host) => write!(f, "balance {address} {host}"),
            Self::Proxy(address, host) => write!(f, "proxy {address} {host}"),
            Self::Hang(address, host) => write!(f, "hang {address} {host}"),
            Self::Refuse(address, host, refusal) => {
                write!(f, "refuse {address} {host} {}", value_name(refusal))
            }
            Self::Deliver(address, host) => write!(f, "deliver {address} {host}"),
            Self::SendAsNonOwner(address, host, frame_kind) => {
                write!(f, "stray {address} {host} {}", value_name(frame_kind))
            }
            Self::DrainNode(address) => write!(f, "drain {address}"),
            Self::Connect(address, networks, seconds) => {
                write!(
                    f,
                    "connect {address} {} {seconds}",
                    format_networks(networks)
                )
            }
            Self::Leave(address, host) => write!(f, "leave {address} {host}"),
            Self::Send(address, host, frame_kind) => {
                write!(f, "send {address} {host} {}", value_name(frame_kind))
            }
            Self::MissAnnouncement(address, host, networks) => {
                write!(f, "miss {address} {host} {}", format_networks(networks))
            }
            Self::Dispute(address, host, seconds) => {
                write!(f, "dispute {address} {host} {seconds}")
            }
            Self::Ping(address, networks, 1) => {
                write!(f, "ping {address} {}", format_networks(networks))
            }
            Self::Ping(address, networks, connections) => {
                write!(
                    f,
                    "ping {address} {} x{connections}",
                    format_networks(networks)
                )
            }
            Self::Learn(address, networks) => {
                write!(f, "learn {address} {}", format_networks(networks))
            }
            Self::Noise(rate) => write!(f, "noise {rate}"),
            Self::PingFor(address, networks, seconds) => {
                write!(f, "talk {address} {} {seconds}", format_networks(networks))
            }
            Self::Query(address, networks, count) => {
                write!(f, "query {address} {} {count}", format_networks(networks))
            }
            Self::ExpireRows(address, networks) => {
                write!(f, "age {address} {}", format_networks(networks))
            }
            Self::Wait(seconds) => write!(f, "wait {seconds}"),
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = Vec::new();
        if self.udns != DEFAULT_UDNS {
            lines.push(format!("udns {}", self.udns));
        }
        if self.threshold != DEFAULT_THRESHOLD {
            lines.push(format!("threshold {}", self.threshold));
        }
        if self.has_proxy_fabric {
            lines.push("fabric".to_owned());
        }
        if self.has_large_localnet {
            lines.push("crowd".to_owned());
        }
        lines.extend(self.steps.iter().map(Step::to_string));
        f.write_str(&lines.join("; "))
    }
}

impl FromStr for History {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut history = Self::default();
        for line in text.split([';', '\n']).map(str::trim) {
            history
                .parse_line(&mut Words {
                    remaining: line.split_whitespace(),
                })
                .map_err(|error| anyhow!("`{line}`: {error}"))?;
        }
        Ok(history)
    }
}

impl History {
    fn parse_line(&mut self, words: &mut Words<'_>) -> Result<()> {
        match words.remaining.next() {
            None => {}
            Some("threshold") => self.threshold = words.argument()?.parse()?,
            Some("fabric") => self.has_proxy_fabric = true,
            Some("crowd") => self.has_large_localnet = true,
            Some("udns") => {
                ensure!(self.steps.is_empty(), "`udns` must come before all steps");
                self.udns = words.argument()?.parse()?;
                ensure!(
                    (1..=MAX_UDNS).contains(&self.udns),
                    "the number of UDNs must be between 1 and {MAX_UDNS}"
                );
            }
            Some(verb) => self.steps.push(words.step(verb, self.udns)?),
        }
        match words.remaining.next() {
            Some(word) => bail!("unexpected argument `{word}`"),
            None => Ok(()),
        }
    }
}

/// A parser over the remaining words of one line.
struct Words<'a> {
    remaining: SplitWhitespace<'a>,
}

impl Words<'_> {
    fn step(&mut self, verb: &str, udns: u8) -> Result<Step> {
        Ok(match verb {
            "agent" => Step::Agent(self.variant()?),
            "replace-flows" => Step::ReplaceFlows,
            "churn" => Step::Churn(self.argument()?.parse()?),
            "move" => Step::Move(self.variant()?, self.owner()?),
            "share" => Step::Share(self.variant()?, self.owner()?),
            "balance" => Step::Balance(self.variant()?, self.host()?),
            "proxy" => Step::Proxy(self.variant()?, self.host()?),
            "hang" => Step::Hang(self.variant()?, self.host()?),
            "refuse" => Step::Refuse(self.variant()?, self.host()?, self.variant()?),
            "deliver" => Step::Deliver(self.variant()?, self.host()?),
            "stray" => Step::SendAsNonOwner(self.variant()?, self.host()?, self.variant()?),
            "drain" => Step::DrainNode(self.variant()?),
            "connect" => Step::Connect(
                self.variant()?,
                self.networks(udns)?,
                self.argument()?.parse()?,
            ),
            "leave" => Step::Leave(self.variant()?, self.host()?),
            "send" => Step::Send(self.variant()?, self.host()?, self.variant()?),
            "miss" => Step::MissAnnouncement(self.variant()?, self.host()?, self.networks(udns)?),
            "dispute" => Step::Dispute(self.variant()?, self.host()?, self.argument()?.parse()?),
            "ping" => Step::Ping(self.variant()?, self.senders(udns)?, self.connections()?),
            "talk" => Step::PingFor(
                self.variant()?,
                self.senders(udns)?,
                self.argument()?.parse()?,
            ),
            "query" => Step::Query(
                self.variant()?,
                self.senders(udns)?,
                self.argument()?.parse()?,
            ),
            "age" => Step::ExpireRows(self.variant()?, self.networks(udns)?),
            "learn" => Step::Learn(self.variant()?, self.networks(udns)?),
            "noise" => Step::Noise(self.argument()?.parse()?),
            "wait" => Step::Wait(self.argument()?.parse()?),
            _ => bail!("unknown step"),
        })
    }

    fn argument(&mut self) -> Result<&str> {
        self.remaining.next().context("missing argument")
    }

    fn variant<T: ValueEnum>(&mut self) -> Result<T> {
        variant(self.argument()?)
    }

    fn host(&mut self) -> Result<Host> {
        let word = self.argument()?;
        (1..=HOSTS)
            .map(Host)
            .find(|host| host.to_string() == word)
            .with_context(|| format!("`{word}` is not one of h1 to h{HOSTS}"))
    }

    fn owner(&mut self) -> Result<Owner> {
        let mut owner = Owner::with_defaults(self.host()?);
        for word in &mut self.remaining {
            if word.ends_with("-mac") {
                owner.mac = variant(word)?;
            } else {
                owner.reply = variant(word)?;
            }
        }
        Ok(owner)
    }

    fn connections(&mut self) -> Result<u8> {
        let word = self.remaining.next().unwrap_or("x1");
        (1..=MAX_CONNECTIONS)
            .find(|count| format!("x{count}") == word)
            .with_context(|| format!("`{word}` is not one of x1 to x{MAX_CONNECTIONS}"))
    }

    fn networks(&mut self, udns: u8) -> Result<Networks> {
        let networks = self.senders(udns)?;
        ensure!(
            !networks.contains(&HOST_NETWORK),
            "only `ping`, `talk` and `query` take `host`"
        );
        Ok(networks)
    }

    /// Parses a list of networks that may include `host`.
    fn senders(&mut self, udns: u8) -> Result<Networks> {
        let mut networks = Networks::new();
        for part in self.argument()?.split(',') {
            if part == "host" {
                networks.insert(HOST_NETWORK);
                continue;
            }
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let first: u8 = first.parse()?;
            let last: u8 = last.parse()?;
            ensure!(
                first <= last && last <= udns,
                "expected network numbers from 0 to {udns}"
            );
            networks.extend(first..=last);
        }
        Ok(networks)
    }
}

fn variant<T: ValueEnum>(text: &str) -> Result<T> {
    let ignore_case = false;
    T::from_str(text, ignore_case).map_err(|_| {
        let words: Vec<_> = T::value_variants().iter().map(value_name).collect();
        anyhow!("`{text}` is not one of {}", words.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::twins::generate;

    #[test]
    fn generated_histories_round_trip() {
        for history in (0..200).map(generate) {
            assert_eq!(history.to_string().parse::<History>().unwrap(), history);
        }
    }

    #[test]
    fn parse_error_quotes_invalid_step() {
        for (text, reason) in [
            ("ping a4 4", "expected network numbers from 0 to 3"),
            ("ping a4 1-9", "expected network numbers from 0 to 3"),
            ("ping a4 1 x21", "`x21` is not one of x1 to x20"),
            (
                "age a4 1,host",
                "only `ping`, `talk` and `query` take `host`",
            ),
            ("udns 20", "`udns` must come before all steps"),
            ("ping c4 1", "`c4` is not one of a4, b4"),
            ("leave a4 h9", "`h9` is not one of h1 to h4"),
            ("send a4 h1", "missing argument"),
            ("wait 1 s", "unexpected argument `s`"),
            ("jump", "unknown step"),
        ] {
            let error = format!("agent start\n{text}").parse::<History>();
            let error = error.unwrap_err().to_string();
            assert!(error.starts_with(&format!("`{text}`: {reason}")), "{error}");
        }
    }
}
