//! A history as text: one step a line, or steps with `;` between them.

use std::fmt;
use std::str::{FromStr, SplitWhitespace};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::ValueEnum;

use super::history::{
    Address, HOSTS, History, Host, NETWORKS, Networks, Owner, Step, USUAL_THRESHOLD,
};

/// The word for a variant.
pub(super) fn word(value: &impl ValueEnum) -> String {
    let word = value.to_possible_value();
    word.map(|it| it.get_name().to_owned()).unwrap_or_default()
}

fn list(networks: &Networks) -> String {
    let numbers: Vec<_> = networks.iter().map(u8::to_string).collect();
    numbers.join(",")
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&word(self))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "h{}", self.0)
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plain = Self::plain(self.host);
        write!(f, "{}", self.host)?;
        if self.mac != plain.mac {
            write!(f, " {}", word(&self.mac))?;
        }
        if self.reply != plain.reply {
            write!(f, " {}", word(&self.reply))?;
        }
        Ok(())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Agent(step) => write!(f, "agent {}", word(step)),
            Self::ReplaceFlows => write!(f, "replace-flows"),
            Self::Move(address, owner) => write!(f, "move {address} {owner}"),
            Self::Share(address, owner) => write!(f, "share {address} {owner}"),
            Self::Leave(address, host) => write!(f, "leave {address} {host}"),
            Self::Send(address, host, form) => write!(f, "send {address} {host} {}", word(form)),
            Self::Dispute(address, host, seconds) => {
                write!(f, "dispute {address} {host} {seconds}")
            }
            Self::Ping(address, networks) => write!(f, "ping {address} {}", list(networks)),
            Self::Talk(address, networks, seconds) => {
                write!(f, "talk {address} {} {seconds}", list(networks))
            }
            Self::Age(address, networks) => write!(f, "age {address} {}", list(networks)),
            Self::Wait(seconds) => write!(f, "wait {seconds}"),
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let threshold = (self.threshold != USUAL_THRESHOLD).then_some(self.threshold);
        let threshold = threshold.map(|seconds| format!("threshold {seconds}"));
        let steps = self.steps.iter().map(Step::to_string);
        let lines: Vec<_> = threshold.into_iter().chain(steps).collect();
        f.write_str(&lines.join("; "))
    }
}

impl FromStr for History {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut history = Self {
            threshold: USUAL_THRESHOLD,
            steps: Vec::new(),
        };
        for line in text.split([';', '\n']).map(str::trim) {
            let read = history.read(&mut Words(line.split_whitespace()));
            read.map_err(|error| anyhow!("`{line}`: {error}"))?;
        }
        Ok(history)
    }
}

impl History {
    fn read(&mut self, words: &mut Words<'_>) -> Result<()> {
        match words.0.next() {
            None => {}
            Some("threshold") => self.threshold = words.next()?.parse()?,
            Some(verb) => self.steps.push(words.step(verb)?),
        }
        match words.0.next() {
            Some(word) => bail!("`{word}` is a word too many"),
            None => Ok(()),
        }
    }
}

struct Words<'a>(SplitWhitespace<'a>);

impl Words<'_> {
    fn step(&mut self, verb: &str) -> Result<Step> {
        Ok(match verb {
            "agent" => Step::Agent(self.variant()?),
            "replace-flows" => Step::ReplaceFlows,
            "move" => Step::Move(self.variant()?, self.owner()?),
            "share" => Step::Share(self.variant()?, self.owner()?),
            "leave" => Step::Leave(self.variant()?, self.host()?),
            "send" => Step::Send(self.variant()?, self.host()?, self.variant()?),
            "dispute" => Step::Dispute(self.variant()?, self.host()?, self.next()?.parse()?),
            "ping" => Step::Ping(self.variant()?, self.networks()?),
            "talk" => Step::Talk(self.variant()?, self.networks()?, self.next()?.parse()?),
            "age" => Step::Age(self.variant()?, self.networks()?),
            "wait" => Step::Wait(self.next()?.parse()?),
            _ => bail!("no such step"),
        })
    }

    fn next(&mut self) -> Result<&str> {
        self.0.next().context("a word is missing")
    }

    fn variant<T: ValueEnum>(&mut self) -> Result<T> {
        variant(self.next()?)
    }

    fn host(&mut self) -> Result<Host> {
        let word = self.next()?;
        let host = (1..=HOSTS).map(Host).find(|it| it.to_string() == word);
        host.with_context(|| format!("`{word}` is none of h1 to h{HOSTS}"))
    }

    fn owner(&mut self) -> Result<Owner> {
        let mut owner = Owner::plain(self.host()?);
        for word in &mut self.0 {
            if word.ends_with("-mac") {
                owner.mac = variant(word)?;
            } else {
                owner.reply = variant(word)?;
            }
        }
        Ok(owner)
    }

    fn networks(&mut self) -> Result<Networks> {
        let numbers = self.next()?.split(',').map(str::parse);
        let networks = numbers.collect::<Result<Networks, _>>()?;
        ensure!(
            networks.iter().all(|number| *number < NETWORKS),
            "the networks are 0 to {}",
            NETWORKS - 1
        );
        Ok(networks)
    }
}

fn variant<T: ValueEnum>(text: &str) -> Result<T> {
    T::from_str(text, false).map_err(|_| {
        let words: Vec<_> = T::value_variants().iter().map(word).collect();
        anyhow!("`{text}` is none of {}", words.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::twins::generate;

    #[test]
    fn a_generated_history_is_read_back_the_same() {
        for history in (0..200).map(generate) {
            assert_eq!(history.to_string().parse::<History>().unwrap(), history);
        }
    }

    #[test]
    fn a_wrong_step_is_refused_with_its_text() {
        for (text, reason) in [
            ("ping a4 4", "the networks are 0 to 3"),
            ("ping c4 1", "`c4` is none of a4, b4"),
            ("leave a4 h9", "`h9` is none of h1 to h4"),
            ("send a4 h1", "a word is missing"),
            ("wait 1 s", "`s` is a word too many"),
            ("jump", "no such step"),
        ] {
            let error = format!("agent start\n{text}").parse::<History>();
            let error = error.unwrap_err().to_string();
            assert!(error.starts_with(&format!("`{text}`: {reason}")), "{error}");
        }
    }
}
