//! eBPF-related flags shared by several commands: the classifier policy, `--validate`, `--tag` and
//! `--bpffs`.

use std::{net::IpAddr, path::PathBuf};

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use neighsteer_common::{check::Validate, ids::Mac, policy::Policy, verdict::Decision};

/// The flags that describe the bridge to the classifier: its MAC, VLAN and IP addresses.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct PolicyArgs {
    /// The MAC address that the gateway routers share with the bridge. Without it frames are
    /// classified by kind only, and no decision is made
    #[arg(long, value_name = "MAC", value_parser = parse_bridge_mac)]
    pub(crate) bridge_mac: Option<Mac>,
    /// The gateway VLAN, if the node has one
    #[arg(
        long,
        value_name = "ID",
        requires = "bridge_mac",
        value_parser = clap::value_parser!(u16).range(1..=4094)
    )]
    pub(crate) vlan: Option<u16>,
    /// An address of this node on the bridge's network: at most one IPv4 and two IPv6 addresses.
    /// ARP and NDP frames that claim it for another MAC get a note. Repeatable
    #[arg(long, value_name = "IP", requires = "bridge_mac")]
    pub(crate) own_address: Vec<IpAddr>,
}

impl PolicyArgs {
    /// The classifier's policy; `None` without `--bridge-mac`.
    #[must_use]
    pub(crate) fn policy(&self) -> Option<Policy> {
        self.bridge_mac.map(|mac| Policy {
            bridge_mac: mac.0,
            gateway_vlan: self.vlan,
            node_addresses: self.own_address.iter().copied().collect(),
        })
    }
}

fn parse_bridge_mac(text: &str) -> Result<Mac, String> {
    let mac: Mac = text.parse().map_err(|error| format!("{error}"))?;
    if mac.is_multicast() || mac.is_zero() {
        return Err("the MAC of a bridge must be a unicast address".to_owned());
    }
    Ok(mac)
}

/// Returns the value parser for `--validate`.
pub(crate) fn validate() -> impl TypedValueParser<Value = Validate> {
    let values = Validate::ALL.map(|action| {
        PossibleValue::new(action.name()).help(match action {
            Validate::Off => "Pass it without counting failed checks",
            Validate::Count => "Pass it, and count each failed check",
            Validate::Drop => "Drop it, and count each failed check",
        })
    });
    PossibleValuesParser::new(values).try_map(|name| {
        Validate::ALL
            .into_iter()
            .find(|action| action.name() == name)
            .ok_or("no such action")
    })
}

/// Parses `--tag` as decimal or `0x`-prefixed hex. Rejects marks that would overflow when the
/// decision code is added.
pub(crate) fn parse_tag(text: &str) -> Result<u32, String> {
    let parsed = match text.strip_prefix("0x") {
        Some(digits) => u32::from_str_radix(digits, 16),
        None => text.parse(),
    };
    let tag = parsed.map_err(|error| format!("not a 32-bit number, decimal or 0x…: {error}"))?;
    let max_decision = Decision::ALL.iter().map(|decision| *decision as u32).max();
    let max = u32::MAX - max_decision.unwrap_or_default();
    if tag <= max {
        Ok(tag)
    } else {
        Err(format!(
            "must not be more than {max:#x}, so that the decision code can be added to it"
        ))
    }
}

/// The flag `--bpffs`: where the eBPF programs and maps are pinned.
#[derive(Clone, Debug, clap::Args)]
pub struct BpffsArgs {
    /// The BPF file system. It is mounted if it is missing
    #[arg(
        long,
        value_name = "DIRECTORY",
        default_value = neighsteer_datapath::pins::DEFAULT_BPFFS,
        env = "NEIGHSTEER_BPFFS"
    )]
    pub bpffs: PathBuf,
}
