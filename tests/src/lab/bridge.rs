//! Configures the external bridge as ovnkube does, and inspects its flows, ports and FDB.
//!
//! The *fan-out* is the flow that copies frames for the node's MAC to every gateway router. A
//! *lasting flow* is an agent's flow that survives when ovnkube replaces the bridge's flows.

use std::fmt::Write as _;
use std::fs;

use super::Lab;
use super::command::{run, run_with_input};
use super::daemon::Daemon;
use super::error::{LabError, Result};
use super::flows::{BridgePorts, FlowSet, render};
use super::layouts::{BOND_MEMBERS, UPLINK_PATCH};
use super::manager::REPLACE_FLOWS;
use super::network::{BRIDGE, BRIDGE_MAC, Network};
use super::release::Release;
use super::trace::Trace;

/// The snapshot returned by [`Lab::bridge_state`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BridgeState {
    /// All flows, sorted.
    pub flows: Vec<String>,
    /// The names of the no-flood ports.
    pub no_flood_ports: Vec<String>,
    /// The port that the bridge MAC is statically pinned to, if any.
    pub static_fdb_port: Option<String>,
}

impl Lab {
    /// Replaces all flows on the external bridge, including any installed by other programs. The
    /// lab's manager then reapplies them every 15 seconds, like `ovnkube-node`.
    ///
    /// [`FlowSet::Base`] does not touch the UDN patch ports or the static FDB entry, while the
    /// other sets add the entry. [`FlowSet::Steering`] and the fan-out flows since [`Release::V1_4`]
    /// also set no-flood. This method never clears that flag.
    ///
    /// # Errors
    /// If a port is missing, or Open vSwitch rejects the flows.
    pub fn set_flows(&self, set: FlowSet) -> Result<()> {
        self.set_flows_with_extra(set, "")
    }

    /// Like [`Lab::set_flows`], but also installs `extra_flows`.
    pub(super) fn set_flows_with_extra(&self, set: FlowSet, extra_flows: &str) -> Result<()> {
        let ports = self.bridge_ports()?;
        let uses_no_flood = match set {
            FlowSet::Legacy => ports.release >= Release::V1_4,
            FlowSet::Base => false,
            FlowSet::Steering => true,
        };
        let mut no_flood_patches = ports.patches.clone();
        if uses_no_flood {
            no_flood_patches.retain(|(network, _)| !network.is_default());
        } else {
            no_flood_patches.clear();
        }
        self.persist_no_flood_ports(no_flood_patches.iter().map(|(_, number)| *number))?;
        if uses_no_flood {
            // Skip ports that already have the flag. Spawning a process per port would take many
            // seconds on a large node.
            let already_no_flood = self.no_flood_ports()?;
            for (network, number) in no_flood_patches {
                if !already_no_flood.contains(&network.patch_port()) {
                    self.set_port_no_flood(number, /* no_flood */ true)?;
                }
            }
        }
        if set != FlowSet::Base {
            self.add_static_fdb_entry()?;
        }
        self.replace_and_persist_flows(&(render(set, &ports) + extra_flows))
    }

    /// Simulates an ovnkube upgrade or rollback and installs [`FlowSet::Legacy`]. As on a real
    /// node, a rollback leaves the no-flood flags and the host port's VLAN tag in place.
    ///
    /// # Errors
    /// Same as [`Lab::set_flows`].
    pub fn set_release(&mut self, release: Release) -> Result<()> {
        self.state.release = release;
        self.directory.write_state(&self.state)?;
        self.configure_vlan()?;
        self.set_flows(FlowSet::Legacy)
    }

    /// Clears no-flood on all patch ports, and keeps the manager from setting it until the next
    /// [`Lab::set_flows`].
    ///
    /// # Errors
    /// If the bridge does not respond.
    pub fn clear_no_flood(&self) -> Result<()> {
        self.persist_no_flood_ports([])?;
        for port in self.no_flood_ports()? {
            self.set_port_no_flood(self.ofport(&port)?, /* no_flood */ false)?;
        }
        Ok(())
    }

    /// Makes the external bridge drop all traffic.
    pub(super) fn drop_everything(&self) -> Result<()> {
        self.replace_flows("priority=0,actions=drop\n")
    }

    pub(super) fn replace_flows(&self, flows: &str) -> Result<()> {
        let mut command = self.ofctl();
        command.args(REPLACE_FLOWS);
        command.arg(self.management_remote(BRIDGE)).arg("-");
        run_with_input(&mut command, flows).map(drop)
    }

    pub(super) fn bridge_ports(&self) -> Result<BridgePorts> {
        let ports = self.openflow_ports()?;
        let port_number = |name: String| {
            ports
                .get(&name)
                .copied()
                .ok_or_else(|| LabError::Other(format!("no port {name} on the lab's bridges")))
        };
        // In layouts with a bond, one of these ports takes the place of the plain uplink.
        let bond_port = [UPLINK_PATCH, BOND_MEMBERS[1]]
            .into_iter()
            .find(|name| ports.contains_key(*name));
        let uplink_name = bond_port.map_or_else(|| self.uplink(), str::to_owned);
        Ok(BridgePorts {
            release: self.state.release,
            vlan: self.state.vlan,
            shuffle: self.state.shuffle,
            localnets: self
                .secondaries
                .iter()
                .filter_map(|localnet| ports.get(&localnet.patch_port()).copied())
                .collect(),
            uplink: port_number(uplink_name)?,
            patches: self
                .networks()
                .map(|network| Ok((network, port_number(network.patch_port())?)))
                .collect::<Result<_>>()?,
        })
    }

    /// Returns a bridge's management socket in the form `ovs-ofctl` expects.
    #[must_use]
    pub fn management_remote(&self, bridge: &str) -> String {
        format!("unix:{}", self.management_socket(bridge).display())
    }

    fn ofctl(&self) -> std::process::Command {
        self.tool("ovs-ofctl")
    }

    /// Dumps a bridge's flows, one per element, without statistics or port names.
    ///
    /// # Errors
    /// If the bridge does not respond.
    pub fn flows(&self, bridge: &str) -> Result<Vec<String>> {
        let mut command = self.ofctl();
        command.args(["--no-stats", "--no-names", "dump-flows"]);
        let text = run(command.arg(self.management_remote(bridge)))?;
        Ok(text.lines().map(|line| line.trim().to_owned()).collect())
    }

    /// Like [`Lab::flows`], but merges the two halves of each lasting flow into the equivalent
    /// ordinary flow.
    ///
    /// # Errors
    /// If the bridge does not respond.
    pub fn normalised_flows(&self, bridge: &str) -> Result<Vec<String>> {
        let flows = self.flows(bridge)?;
        Ok(flows
            .iter()
            .filter_map(|flow| merge_lasting_flow(flow))
            .collect())
    }

    /// Returns `(total packets, number of flows)` for the flows on the external bridge that contain
    /// all of `substrings`. The two halves of a lasting flow are counted once.
    ///
    /// # Errors
    /// If the bridge does not respond.
    pub fn flow_counters(&self, substrings: &[&str]) -> Result<(u64, usize)> {
        let text = self.ofctl_on(BRIDGE, &["dump-flows", "--no-names"], &[])?;
        let flows = text
            .lines()
            .filter(|line| substrings.iter().all(|substring| line.contains(*substring)));
        let count = flows.clone().filter_map(merge_lasting_flow).count();
        let packets = flows.filter_map(|line| {
            let (_, packets) = line.split_once("n_packets=")?;
            packets.split(',').next()?.parse::<u64>().ok()
        });
        Ok((packets.sum(), count))
    }

    /// Snapshots everything that steering modifies on the external bridge: the flows, the no-flood
    /// ports and the static FDB entry's port.
    ///
    /// # Errors
    /// If the bridge does not respond.
    pub fn bridge_state(&self) -> Result<BridgeState> {
        let mut flows = self.flows(BRIDGE)?;
        flows.sort();
        Ok(BridgeState {
            flows,
            no_flood_ports: self.no_flood_ports()?,
            static_fdb_port: self.static_fdb_entry()?,
        })
    }

    /// Sets or clears no-flood on a network's patch port.
    ///
    /// # Errors
    /// If there is no such port.
    pub fn set_no_flood(&self, network: Network, no_flood: bool) -> Result<()> {
        let number = self.ofport(&network.patch_port())?;
        self.set_port_no_flood(number, no_flood)
    }

    fn set_port_no_flood(&self, number: u32, no_flood: bool) -> Result<()> {
        // Use the port number, because OpenFlow truncates names to 15 characters.
        let mut command = self.ofctl();
        command.arg("mod-port").arg(self.management_remote(BRIDGE));
        command.arg(number.to_string());
        run(command.arg(if no_flood { "no-flood" } else { "flood" })).map(drop)
    }

    /// Returns the names of the no-flood ports on the external bridge.
    ///
    /// # Errors
    /// If the bridge does not respond.
    pub fn no_flood_ports(&self) -> Result<Vec<String>> {
        let mut command = self.ofctl();
        command.arg("dump-ports-desc");
        let text = run(command.arg(self.management_remote(BRIDGE)))?;
        let port_numbers = self.openflow_ports()?;
        // Each port has a `NUMBER(NAME): …` line, followed by a `config:` line with its flags.
        let mut current_port = None;
        let mut no_flood_ports = Vec::new();
        for line in text.lines() {
            let line = line.trim();
            if let Some((number, _)) = line.split_once('(')
                && let Ok(number) = number.parse::<u32>()
            {
                current_port = Some(number);
            } else if line.starts_with("config:") && line.contains("NO_FLOOD") {
                // Port numbers repeat across bridges, so also match the name pattern.
                let patch = port_numbers.iter().find(|(name, number)| {
                    Some(**number) == current_port && is_patch_to_br_int(name)
                });
                if let Some((name, _)) = patch {
                    no_flood_ports.push(name.clone());
                }
            }
        }
        Ok(no_flood_ports)
    }

    /// Adds a static FDB entry that pins the bridge MAC to the local port.
    ///
    /// # Errors
    /// If ovs-vswitchd rejects it.
    pub fn add_static_fdb_entry(&self) -> Result<()> {
        // `fdb/add` rejects `LOCAL`, so refer to the port by the bridge's name.
        self.add_static_fdb_entry_to(BRIDGE)
    }

    /// Adds a static FDB entry that pins the bridge MAC to `port`.
    ///
    /// # Errors
    /// If ovs-vswitchd rejects it.
    pub fn add_static_fdb_entry_to(&self, port: &str) -> Result<()> {
        let arguments = [
            "fdb/add",
            BRIDGE,
            port,
            &self.fdb_vlan(),
            &BRIDGE_MAC.to_string(),
        ];
        self.appctl(Daemon::Vswitchd, &arguments).map(drop)
    }

    /// Removes the static FDB entry for the bridge MAC.
    ///
    /// # Errors
    /// If the entry does not exist.
    pub fn remove_static_fdb_entry(&self) -> Result<()> {
        let arguments = ["fdb/del", BRIDGE, &self.fdb_vlan(), &BRIDGE_MAC.to_string()];
        self.appctl(Daemon::Vswitchd, &arguments).map(drop)
    }

    /// Checks whether the bridge's MAC has a static FDB entry.
    ///
    /// # Errors
    /// If ovs-vswitchd does not respond.
    pub fn has_static_fdb_entry(&self) -> Result<bool> {
        Ok(self.static_fdb_entry()?.is_some())
    }

    /// Returns the port (a number or `LOCAL`) that the bridge MAC is statically pinned to, if any.
    ///
    /// # Errors
    /// If ovs-vswitchd does not respond.
    pub fn static_fdb_entry(&self) -> Result<Option<String>> {
        let mac = BRIDGE_MAC.to_string();
        let text = self.appctl(Daemon::Vswitchd, &["fdb/show", BRIDGE])?;
        let line = text
            .lines()
            .find(|line| line.contains(&mac) && line.contains("static"));
        let port = line.and_then(|line| line.split_whitespace().next());
        Ok(port.map(ToOwned::to_owned))
    }

    /// Flushes learned addresses from the FDB, keeping static entries.
    ///
    /// # Errors
    /// If ovs-vswitchd does not respond.
    pub fn flush_fdb(&self) -> Result<()> {
        self.appctl(Daemon::Vswitchd, &["fdb/flush", BRIDGE])
            .map(drop)
    }

    /// Runs `ofproto/trace` for a frame that enters the external bridge on `port`.
    ///
    /// # Errors
    /// If there is no such port, or ovs-vswitchd rejects the frame.
    pub fn trace(&self, port: &str, frame: &[u8]) -> Result<Trace> {
        let number = self.ofport(port)?;
        let hex = frame.iter().fold(String::new(), |mut hex, byte| {
            let _ = write!(hex, "{byte:02x}");
            hex
        });
        let in_port = format!("in_port={number}");
        let arguments = ["ofproto/trace", "--names", BRIDGE, &in_port, &hex];
        let text = self.appctl(Daemon::Vswitchd, &arguments)?;
        Ok(Trace::parse(BRIDGE, text))
    }

    /// Reads a daemon's log.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub fn daemon_log(&self, daemon: Daemon) -> Result<String> {
        let file = self.directory().join(format!("{}.log", daemon.name()));
        fs::read_to_string(&file).map_err(LabError::io("read", file.display()))
    }
}

fn is_patch_to_br_int(name: &str) -> bool {
    name.starts_with("patch-") && name.ends_with("-to-br-int")
}

/// Converts a `dump-flows` line to the equivalent ordinary flow.
///
/// A lasting flow is installed as two halves that differ in bit 0x2000 of `vlan_tci`. This strips
/// that match from the first half and returns `None` for the second.
fn merge_lasting_flow(line: &str) -> Option<String> {
    let vlan_match = line
        .split([',', ' '])
        .find_map(|field| field.strip_prefix("vlan_tci=0x"))
        .and_then(|value_and_mask| value_and_mask.split_once('/'));
    // A half masks either that bit alone (0x2000), or that bit and a VLAN (0x3fff).
    let half_match = vlan_match.filter(|(_, mask)| matches!(*mask, "0x2000" | "0x3fff"));
    let Some((value, mask)) = half_match else {
        return Some(line.to_owned());
    };
    let field = format!("vlan_tci=0x{value}/{mask}");
    match u16::from_str_radix(value, 16).ok()? {
        // The first half, without a VLAN match.
        0 => Some(line.replace(&format!(",{field}"), "")),
        // The second half.
        0x2000.. => None,
        // The first half, with a VLAN ID in the low 12 bits.
        tci => Some(line.replace(&field, &format!("dl_vlan={}", tci & 0xfff))),
    }
}
