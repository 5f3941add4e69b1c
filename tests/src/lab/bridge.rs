//! Configures the external bridge as ovnkube does, and inspects its flows, ports and FDB.

use std::fmt::Write as _;
use std::fs;

use super::Lab;
use super::command::{run, run_with_input};
use super::daemon::Daemon;
use super::error::{LabError, Result};
use super::flows::{BridgePorts, FlowSet, render};
use super::layouts::{MEMBERS, UPLINK_PATCH};
use super::manager::REPLACE_FLOWS;
use super::network::{BRIDGE, BRIDGE_MAC, Network};
use super::release::Release;
use super::trace::Trace;

impl Lab {
    /// Replaces all flows of the external bridge, as `ovnkube-node` does every 15 seconds: flows
    /// that others installed are removed too. The lab's manager repeats it.
    ///
    /// [`FlowSet::Base`] leaves the UDNs' patch ports and the static FDB entry as they are. The other sets come
    /// with this entry. Master and [`FlowSet::Steering`] also set no-flood, and nothing clears it.
    ///
    /// # Errors
    /// If a port is missing, or Open vSwitch refuses the flows.
    pub fn set_flows(&self, set: FlowSet) -> Result<()> {
        self.set_flows_and(set, "")
    }

    /// Works like [`Lab::set_flows`], and appends the flows in `more`.
    pub(super) fn set_flows_and(&self, set: FlowSet, more: &str) -> Result<()> {
        let ports = self.bridge_ports()?;
        let uses_no_flood = match set {
            FlowSet::Legacy => ports.release == Release::Master,
            FlowSet::Base => false,
            FlowSet::Steering => true,
        };
        let mut flagged = ports.patches.clone();
        flagged.retain(|(network, _)| uses_no_flood && !network.is_default());
        self.manage_no_flood(flagged.iter().map(|(_, number)| *number))?;
        if uses_no_flood {
            // One process for each port would take many seconds on a large node.
            let no_flood = self.no_flood_ports()?;
            for (network, number) in flagged {
                if !no_flood.contains(&network.patch_port()) {
                    self.modify_port(number, true)?;
                }
            }
        }
        if set != FlowSet::Base {
            self.add_static_fdb_entry()?;
        }
        self.manage_flows(&(render(set, &ports) + more))
    }

    /// Upgrades ovnkube or rolls it back, and sets [`FlowSet::Legacy`]. As on a real node, a rollback leaves the
    /// no-flood flags and the VLAN tag of the host's port.
    ///
    /// # Errors
    /// As [`Lab::set_flows`].
    pub fn set_release(&mut self, release: Release) -> Result<()> {
        self.state.release = release;
        self.directory.write_state(&self.state)?;
        self.configure_vlan()?;
        self.set_flows(FlowSet::Legacy)
    }

    /// Returns the networks in the order in which the fan-out names their ports. `FLOOD` and `NORMAL` have another order.
    ///
    /// # Errors
    /// If a port is missing.
    pub fn fan_out(&self) -> Result<Vec<Network>> {
        let patches = self.bridge_ports()?.fan_out();
        Ok(patches.into_iter().map(|(network, _)| network).collect())
    }

    /// Clears no-flood on all patch ports, and keeps the manager from setting it until the next [`Lab::set_flows`].
    ///
    /// # Errors
    /// If the bridge does not answer.
    pub fn clear_no_flood(&self) -> Result<()> {
        self.manage_no_flood([])?;
        for port in self.no_flood_ports()? {
            self.modify_port(self.ofport(&port)?, false)?;
        }
        Ok(())
    }

    /// Makes the external bridge drop whatever comes in.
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
        let number = |name: String| {
            ports
                .get(&name)
                .copied()
                .ok_or_else(|| LabError::Other(format!("no port {name} on the lab's bridges")))
        };
        let mut bonded = [UPLINK_PATCH, MEMBERS[1]].into_iter();
        let bonded = bonded.find(|name| ports.contains_key(*name));
        Ok(BridgePorts {
            release: self.state.release,
            vlan: self.state.vlan,
            shuffle: self.state.shuffle,
            uplink: number(bonded.map_or_else(|| self.uplink(), str::to_owned))?,
            patches: self
                .networks()
                .map(|network| Ok((network, number(network.patch_port())?)))
                .collect::<Result<_>>()?,
        })
    }

    /// Returns a bridge's management socket as `ovs-ofctl` takes it.
    #[must_use]
    pub fn management_remote(&self, bridge: &str) -> String {
        format!("unix:{}", self.management_socket(bridge).display())
    }

    fn ofctl(&self) -> std::process::Command {
        self.tool("ovs-ofctl")
    }

    /// Returns the flows of a bridge, one a line, without statistics and names.
    ///
    /// # Errors
    /// If the bridge does not answer.
    pub fn flows(&self, bridge: &str) -> Result<Vec<String>> {
        let mut command = self.ofctl();
        command.args(["--no-stats", "--no-names", "dump-flows"]);
        let text = run(command.arg(self.management_remote(bridge)))?;
        Ok(text.lines().map(|line| line.trim().to_owned()).collect())
    }

    /// Like [`Lab::flows`], with each lasting flow once, and with the match of its ordinary form.
    ///
    /// # Errors
    /// If the bridge does not answer.
    pub fn whole_flows(&self, bridge: &str) -> Result<Vec<String>> {
        let flows = self.flows(bridge)?;
        Ok(flows.iter().filter_map(|flow| whole_flow(flow)).collect())
    }

    /// Returns the packet count and the number of the external bridge's flows whose text contains
    /// all `parts`. The two halves of a lasting flow count as one flow.
    ///
    /// # Errors
    /// If the bridge does not answer.
    pub fn flow_counters(&self, parts: &[&str]) -> Result<(u64, usize)> {
        let text = self.ofctl_on(BRIDGE, &["dump-flows", "--no-names"], &[])?;
        let flows = text.lines();
        let flows = flows.filter(|line| parts.iter().all(|part| line.contains(*part)));
        let count = flows.clone().filter_map(whole_flow).count();
        let packets = flows.filter_map(|line| {
            let (_, packets) = line.split_once("n_packets=")?;
            packets.split(',').next()?.parse::<u64>().ok()
        });
        Ok((packets.sum(), count))
    }

    /// Returns the state of the external bridge that steering changes: the flows, the no-flood
    /// ports, and the port of the static FDB entry.
    ///
    /// # Errors
    /// If the bridge does not answer.
    pub fn bridge_state(&self) -> Result<(Vec<String>, Vec<String>, Option<String>)> {
        let mut flows = self.flows(BRIDGE)?;
        flows.sort();
        Ok((flows, self.no_flood_ports()?, self.static_fdb_entry()?))
    }

    /// Sets or clears no-flood on a network's patch port.
    ///
    /// # Errors
    /// If there is no such port.
    pub fn set_no_flood(&self, network: Network, no_flood: bool) -> Result<()> {
        let ports = self.openflow_ports()?;
        let name = network.patch_port();
        let Some(number) = ports.get(&name) else {
            return Err(LabError::Other(format!("no port {name}")));
        };
        self.modify_port(*number, no_flood)
    }

    fn modify_port(&self, number: u32, no_flood: bool) -> Result<()> {
        // By number: OpenFlow cuts names at 15 characters.
        let mut command = self.ofctl();
        command.arg("mod-port").arg(self.management_remote(BRIDGE));
        command.arg(number.to_string());
        run(command.arg(if no_flood { "no-flood" } else { "flood" })).map(drop)
    }

    /// Returns the names of the external bridge's ports that are no-flood.
    ///
    /// # Errors
    /// If the bridge does not answer.
    pub fn no_flood_ports(&self) -> Result<Vec<String>> {
        let mut command = self.ofctl();
        command.arg("dump-ports-desc");
        let text = run(command.arg(self.management_remote(BRIDGE)))?;
        let names = self.openflow_ports()?;
        let mut current = None;
        let mut found = Vec::new();
        for line in text.lines() {
            let line = line.trim();
            if let Some((number, _)) = line.split_once('(')
                && let Ok(number) = number.parse::<u32>()
            {
                current = Some(number);
            } else if line.starts_with("config:") && line.contains("NO_FLOOD") {
                let named = names.iter().find(|(name, number)| {
                    Some(**number) == current
                        && name.starts_with("patch-")
                        && name.ends_with("-to-br-int")
                });
                found.extend(named.map(|(name, _)| name.clone()));
            }
        }
        Ok(found)
    }

    /// Adds the static FDB entry that keeps the bridge's address on its own port.
    ///
    /// # Errors
    /// If ovs-vswitchd refuses it.
    pub fn add_static_fdb_entry(&self) -> Result<()> {
        // The port is the bridge's name: `LOCAL` is refused.
        self.add_static_fdb_entry_to(BRIDGE)
    }

    /// Adds a static FDB entry of the bridge's address that leads to this port.
    ///
    /// # Errors
    /// If ovs-vswitchd refuses it.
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

    /// Removes the static FDB entry of the bridge's MAC.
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
    /// If ovs-vswitchd does not answer.
    pub fn has_static_fdb_entry(&self) -> Result<bool> {
        Ok(self.static_fdb_entry()?.is_some())
    }

    /// Returns the port, a number or `LOCAL`, that a static entry of the bridge's address leads to.
    ///
    /// # Errors
    /// If ovs-vswitchd does not answer.
    pub fn static_fdb_entry(&self) -> Result<Option<String>> {
        let mac = BRIDGE_MAC.to_string();
        let text = self.appctl(Daemon::Vswitchd, &["fdb/show", BRIDGE])?;
        let mut lines = text.lines();
        let line = lines.find(|line| line.contains(&mac) && line.contains("static"));
        let port = line.and_then(|line| line.split_whitespace().next());
        Ok(port.map(ToOwned::to_owned))
    }

    /// Forgets learned addresses; static entries stay.
    ///
    /// # Errors
    /// If ovs-vswitchd does not answer.
    pub fn flush_fdb(&self) -> Result<()> {
        self.appctl(Daemon::Vswitchd, &["fdb/flush", BRIDGE])
            .map(drop)
    }

    /// Runs `ofproto/trace` for a frame that enters the external bridge on `port`.
    ///
    /// # Errors
    /// If there is no such port, or ovs-vswitchd refuses the frame.
    pub fn trace(&self, port: &str, frame: &[u8]) -> Result<Trace> {
        let ports = self.openflow_ports()?;
        let Some(number) = ports.get(port) else {
            return Err(LabError::Other(format!("no port {port}")));
        };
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

/// Converts a `dump-flows` line to its ordinary form. A lasting flow is split in two by bit 0x2000
/// of `vlan_tci`: the first half loses that match, and the second half gives `None`.
fn whole_flow(line: &str) -> Option<String> {
    let field = line
        .split([',', ' '])
        .find(|field| field.starts_with("vlan_tci=0x"));
    let tci = field.and_then(|field| field.strip_prefix("vlan_tci=0x")?.split_once('/'));
    let (Some(field), Some((value, "0x2000" | "0x3fff"))) = (field, tci) else {
        return Some(line.to_owned());
    };
    match u16::from_str_radix(value, 16).ok()? {
        0 => Some(line.replace(&format!(",{field}"), "")),
        0x2000.. => None,
        tci => Some(line.replace(field, &format!("dl_vlan={}", tci & 0xfff))),
    }
}
