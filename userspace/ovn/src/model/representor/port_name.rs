//! The kernel's names for the ports of an embedded switch.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A port of an embedded switch, by `phys_port_name`. Its forms are devlink's
/// (`Documentation/networking/devlink/devlink-port.rst`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortName {
    /// The controller number, from a prefix such as `c1`. A nonzero one is that of the DPU's host.
    pub controller: Option<u32>,
    /// What the port leads to.
    pub leads_to: LeadsTo,
}

/// What a port of an embedded switch leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LeadsTo {
    /// `p0`: a physical port, which leads out of the node. It is no representor.
    Outside(u32),
    /// `pf0`, and `pf0hpf` as older drivers of BlueField have it: a PF of the host.
    Pf(u32),
    /// `pf0vf3`: a VF by its PF and number; drivers before Linux 4.20 name the VF alone.
    Vf(Option<u32>, u32),
    /// `pf0sf88`: a scalable function by its PF and number.
    Sf(u32, u32),
    /// `rep0-3`: a simulated function in OVN-Kubernetes' CI, by its PF and number.
    Simulated(u32, u32),
}

impl PortName {
    /// Reads a `phys_port_name`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (controller, text) = match text.strip_prefix('c') {
            Some(rest) => {
                let (controller, rest) = leading_number(rest)?;
                (Some(controller), rest)
            }
            None => (None, text),
        };
        let leads_to = if let Some(rest) = text.strip_prefix("pf") {
            let (pf, rest) = leading_number(rest)?;
            match (rest, rest.strip_prefix("vf")) {
                ("" | "hpf", _) => LeadsTo::Pf(pf),
                (_, Some(vf)) => LeadsTo::Vf(Some(pf), number(vf)?),
                _ => LeadsTo::Sf(pf, number(rest.strip_prefix("sf")?)?),
            }
        } else if controller.is_some() {
            return None;
        } else if let Some(port) = text.strip_prefix('p') {
            LeadsTo::Outside(number(port)?)
        } else if let Some(vf) = number(text) {
            LeadsTo::Vf(None, vf)
        } else {
            return Self::simulated(text);
        };
        Some(Self {
            controller,
            leads_to,
        })
    }

    /// Reads the name of a simulator's representor.
    #[must_use]
    pub fn simulated(text: &str) -> Option<Self> {
        let (pf, index) = text.strip_prefix("rep")?.split_once('-')?;
        Some(Self {
            controller: None,
            leads_to: LeadsTo::Simulated(number(pf)?, number(index)?),
        })
    }

    /// Whether the host, or a guest of it, is behind the port.
    #[must_use]
    pub const fn is_representor(self) -> bool {
        !matches!(self.leads_to, LeadsTo::Outside(_))
    }
}

impl fmt::Display for PortName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.leads_to {
            LeadsTo::Outside(port) => write!(f, "physical port {port}")?,
            LeadsTo::Pf(pf) => write!(f, "PF {pf}")?,
            LeadsTo::Vf(Some(pf), vf) => write!(f, "VF {vf} of PF {pf}")?,
            LeadsTo::Vf(None, vf) => write!(f, "VF {vf}")?,
            LeadsTo::Sf(pf, sf) => write!(f, "SF {sf} of PF {pf}")?,
            LeadsTo::Simulated(pf, index) => {
                write!(f, "simulated function {index} of PF {pf}")?;
            }
        }
        if let Some(number) = self.controller {
            write!(f, " of controller {number}")?;
        }
        Ok(())
    }
}

/// Parses a text that consists of decimal digits only.
fn number(text: &str) -> Option<u32> {
    let (number, rest) = leading_number(text)?;
    if rest.is_empty() { Some(number) } else { None }
}

fn leading_number(text: &str) -> Option<(u32, &str)> {
    let end = text
        .find(|character: char| !character.is_ascii_digit())
        .unwrap_or(text.len());
    let (digits, rest) = text.split_at_checked(end)?;
    Some((digits.parse().ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_names_are_read_and_others_are_not() {
        for (text, shown) in [
            ("p0", "physical port 0"),
            ("p17", "physical port 17"),
            ("pf0", "PF 0"),
            ("pf1hpf", "PF 1"),
            ("c1pf0", "PF 0 of controller 1"),
            ("c1pf0hpf", "PF 0 of controller 1"),
            ("pf0vf3", "VF 3 of PF 0"),
            ("c1pf0vf3", "VF 3 of PF 0 of controller 1"),
            ("pf1sf88", "SF 88 of PF 1"),
            ("c2pf1sf88", "SF 88 of PF 1 of controller 2"),
            ("12", "VF 12"),
            ("rep0-3", "simulated function 3 of PF 0"),
        ] {
            let read = PortName::parse(text).map(|name| name.to_string());
            assert_eq!(read.as_deref(), Some(shown), "{text}");
        }
        for text in [
            "",
            "p",
            "p0s0",
            "p-1",
            "p+1",
            "P0",
            "pf",
            "pfhpf",
            "pf0vf",
            "pf0vf3x",
            "pf0vfsf1",
            "c1",
            "c1p0",
            "cpf0",
            "c1pf",
            "rep0",
            "rep0-",
            "rep-3",
            "rep0-3-4",
            "eth0",
            "p0 ",
            "pf4294967296",
            "pf0vf３",
        ] {
            assert_eq!(PortName::parse(text), None, "{text:?}");
        }
    }
}
