//! Parses the `phys_port_name` attribute that the kernel assigns to embedded switch ports.
//!
//! A representor is the DPU's interface for one of the host's PCI functions: a physical (PF),
//! virtual (VF) or scalable function (SF).

use std::fmt;

use serde::{Deserialize, Serialize};

/// A parsed `phys_port_name`. The format is defined by devlink
/// (`Documentation/networking/devlink/devlink-port.rst`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortName {
    /// The controller number, from a prefix such as `c1`. Nonzero values refer to the DPU's host.
    pub(crate) controller: Option<u32>,
    /// What the port is connected to.
    #[serde(rename = "leads_to")]
    pub(crate) endpoint: PortEndpoint,
}

/// The endpoint that an embedded switch port is connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum PortEndpoint {
    /// `p0`: an external physical port rather than a representor.
    Outside(u32),
    /// `pf0`, or `pf0hpf` with older BlueField drivers: a host PF.
    Pf(u32),
    /// `pf0vf3`: a VF, as PF index and VF index. Drivers before Linux 4.20 omit the PF.
    Vf(Option<u32>, u32),
    /// `pf0sf88`: a scalable function, as PF index and SF index.
    Sf(u32, u32),
    /// `rep0-3`: a simulated function used in OVN-Kubernetes CI, as PF index and function index.
    Simulated(u32, u32),
}

impl PortName {
    /// Parses a `phys_port_name`.
    #[must_use]
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (controller, text) = match text.strip_prefix('c') {
            Some(rest) => {
                let (controller, rest) = leading_number(rest)?;
                (Some(controller), rest)
            }
            None => (None, text),
        };
        let endpoint = if let Some(rest) = text.strip_prefix("pf") {
            let (pf, rest) = leading_number(rest)?;
            if rest.is_empty() || rest == "hpf" {
                PortEndpoint::Pf(pf)
            } else if let Some(vf) = rest.strip_prefix("vf") {
                PortEndpoint::Vf(Some(pf), number(vf)?)
            } else {
                let sf = rest.strip_prefix("sf")?;
                PortEndpoint::Sf(pf, number(sf)?)
            }
        } else if controller.is_some() {
            // Only `pf…` names can have a controller prefix.
            return None;
        } else if let Some(port) = text.strip_prefix('p') {
            PortEndpoint::Outside(number(port)?)
        } else if let Some(vf) = number(text) {
            PortEndpoint::Vf(None, vf)
        } else {
            return Self::simulated(text);
        };
        Some(Self {
            controller,
            endpoint,
        })
    }

    /// Parses a simulated representor name.
    #[must_use]
    pub(crate) fn simulated(text: &str) -> Option<Self> {
        let (pf, index) = text.strip_prefix("rep")?.split_once('-')?;
        Some(Self {
            controller: None,
            endpoint: PortEndpoint::Simulated(number(pf)?, number(index)?),
        })
    }

    /// Returns `true` if the port connects to the host or one of its guests.
    #[must_use]
    pub const fn is_representor(self) -> bool {
        !matches!(self.endpoint, PortEndpoint::Outside(_))
    }
}

impl fmt::Display for PortName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.endpoint {
            PortEndpoint::Outside(port) => write!(f, "physical port {port}")?,
            PortEndpoint::Pf(pf) => write!(f, "PF {pf}")?,
            PortEndpoint::Vf(Some(pf), vf) => write!(f, "VF {vf} of PF {pf}")?,
            PortEndpoint::Vf(None, vf) => write!(f, "VF {vf}")?,
            PortEndpoint::Sf(pf, sf) => write!(f, "SF {sf} of PF {pf}")?,
            PortEndpoint::Simulated(pf, index) => {
                write!(f, "simulated function {index} of PF {pf}")?;
            }
        }
        if let Some(number) = self.controller {
            write!(f, " of controller {number}")?;
        }
        Ok(())
    }
}

/// Parses a string consisting entirely of decimal digits.
fn number(text: &str) -> Option<u32> {
    let (number, rest) = leading_number(text)?;
    if rest.is_empty() { Some(number) } else { None }
}

/// Splits `text` into its leading decimal number and the rest.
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
    fn parses_only_valid_port_names() {
        for (text, expected) in [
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
            let actual = PortName::parse(text).map(|name| name.to_string());
            assert_eq!(actual.as_deref(), Some(expected), "{text}");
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
