//! Moves UDNs from the default network's bridge to a second bridge with its own uplink.

use std::time::Duration;

use serde_json::json;

use super::Lab;
use super::command::run;
use super::daemon::Daemon;
use super::database;
use super::error::{LabError, Result, wait_until};
use super::namespace::veth;
use super::network::{BRIDGE, BRIDGE_MAC, Network, PHYSICAL_NETWORK};

/// The bridge created by [`Lab::move_to_uplink`].
pub const UPLINK_BRIDGE: &str = "br-up";
const UPLINK_NETWORK: &str = "physnet-up";
/// How long to wait for ovn-controller to move patch ports.
const PORTS_TIMEOUT: Duration = Duration::from_secs(60);

impl Lab {
    /// Returns the name of the uplink interface on [`UPLINK_BRIDGE`], in the node's namespace.
    #[must_use]
    pub fn second_uplink(&self) -> String {
        self.uplink().replacen("eth", "upl", 1)
    }

    /// Creates [`UPLINK_BRIDGE`], attaches the given UDNs' external switches to it and waits for
    /// their patch ports to move.
    ///
    /// # Errors
    /// If called twice, or OVN does not apply the change in time.
    pub fn move_to_uplink(&self, networks: &[u16]) -> Result<()> {
        self.add_uplink_bridge(&format!("{UPLINK_NETWORK}:{UPLINK_BRIDGE}"))?;
        self.move_more_to_uplink(networks)
    }

    /// Like [`Lab::move_to_uplink`], but maps each UDN to a physical network named after it.
    /// OVN-Kubernetes does this for networks that specify an uplink.
    ///
    /// # Errors
    /// Same as [`Lab::move_to_uplink`].
    pub fn move_to_named_uplink(&self, networks: &[u16]) -> Result<()> {
        let mappings: Vec<String> = networks
            .iter()
            .map(|id| format!("{}:{UPLINK_BRIDGE}", Network(*id).name()))
            .collect();
        self.add_uplink_bridge(&mappings.join(","))?;
        self.move_networks(networks, Network::name)
    }

    fn add_uplink_bridge(&self, mappings: &str) -> Result<()> {
        let uplink = self.second_uplink();
        let peer = format!("{uplink}p");
        self.node.ip(&veth(&uplink, &peer, &self.external))?;
        let datapath = self.state.datapath.kind();
        let vsctl_args = format!(
            "-- add-br {UPLINK_BRIDGE} -- set bridge {UPLINK_BRIDGE} datapath_type={datapath} \
             fail_mode=standalone other_config:hwaddr=\"{BRIDGE_MAC}\" \
             other_config:disable-in-band=true -- add-port {UPLINK_BRIDGE} {uplink} \
             -- set open . external_ids:ovn-bridge-mappings=\
             \"{PHYSICAL_NETWORK}:{BRIDGE},{mappings}\""
        );
        self.vsctl(vsctl_args.split_whitespace()).map(drop)
    }

    /// Moves additional UDNs to [`UPLINK_BRIDGE`].
    ///
    /// # Errors
    /// If OVN does not apply the change in time.
    pub fn move_more_to_uplink(&self, networks: &[u16]) -> Result<()> {
        self.move_networks(networks, |_| UPLINK_NETWORK.to_owned())
    }

    fn move_networks(
        &self,
        networks: &[u16],
        physical_network_name: impl Fn(Network) -> String,
    ) -> Result<()> {
        for id in networks {
            let network = Network(*id);
            let port_name = network.localnet_port();
            self.with_database(Daemon::Northbound, |northbound| {
                let options = database::map([("network_name", physical_network_name(network))]);
                northbound.transact(vec![json!({
                    "op": "update", "table": "Logical_Switch_Port",
                    "where": [["name", "==", port_name]], "row": {"options": options},
                })])
            })?;
        }
        self.sync()?;

        let patch_ports: Vec<String> = networks
            .iter()
            .map(|id| Network(*id).patch_port())
            .collect();
        // Delete the old patch ports, because ovn-controller 23.03 creates missing ports but does
        // not move existing ones. On 25.03 they have already moved.
        let old_ports = self.vsctl(["list-ports", BRIDGE])?;
        for port in old_ports.lines() {
            if patch_ports.iter().any(|name| name == port) {
                self.vsctl(["--if-exists", "del-port", port])?;
            }
        }

        wait_until(PORTS_TIMEOUT, "patch ports to move", || {
            self.sync().map_err(|error| error.to_string())?;
            let new_ports = self
                .vsctl(["list-ports", UPLINK_BRIDGE])
                .map_err(|error| error.to_string())?;
            let has_moved = |port: &str| new_ports.lines().any(|line| line == port);
            match patch_ports.iter().find(|port| !has_moved(port)) {
                None => Ok(()),
                Some(missing) => Err(format!("{missing} is not on {UPLINK_BRIDGE} yet")),
            }
        })
    }

    /// Runs `ovs-ofctl <command> <bridge> <arguments>`.
    ///
    /// If the command modifies flows on the external bridge, this first calls
    /// [`Lab::pause_manager`] so that the change is not reverted.
    ///
    /// # Errors
    /// If the command fails.
    pub fn ofctl_on(&self, bridge: &str, command: &[&str], arguments: &[&str]) -> Result<String> {
        let mutating_commands = [
            "add-flow",
            "add-flows",
            "del-flows",
            "mod-flows",
            "replace-flows",
        ];
        if bridge == BRIDGE && command.iter().any(|word| mutating_commands.contains(word)) {
            self.pause_manager()?;
        }
        let mut tool = self.tool("ovs-ofctl");
        tool.args(command).arg(self.management_remote(bridge));
        run(tool.args(arguments))
    }

    /// Returns the OpenFlow number of a port.
    ///
    /// # Errors
    /// If the port does not exist or has no number yet.
    pub fn ofport(&self, port: &str) -> Result<u32> {
        let ports = self.openflow_ports()?;
        ports
            .get(port)
            .copied()
            .ok_or_else(|| LabError::Other(format!("no port {port}")))
    }
}
