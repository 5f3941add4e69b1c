//! Sets up alternative bridge layouts on the node: an Open vSwitch bond as the uplink, or a
//! separate egress gateway bridge.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use neighsteer_common::ids::Mac;

use super::{
    Daemon, Lab,
    command::{run, run_with_input},
    error::{Result, wait_until},
    flows::{BridgePorts, FlowSet, render},
    manager::REPLACE_FLOWS,
    namespace::veth,
    network::{BRIDGE, BRIDGE_MAC, NODE, NODE_IPV4, NODE_IPV6, Network, PHYSICAL_NETWORK},
};

/// The bond created by [`Lab::bond_uplink`].
pub(crate) const BOND: &str = "bond0";
/// The bond's members. The first is initially active.
pub const BOND_MEMBERS: [&str; 2] = ["member0", "member1"];
/// The patch port from the external bridge to the bridge that holds the bond.
pub const UPLINK_PATCH: &str = "patch-ex-to-phy";
/// The bridge created by [`Lab::add_egress_gateway_bridge`].
pub const EGRESS_BRIDGE: &str = "br-ex1";
/// The external host's IPv4 address on the egress gateway network.
pub const EGRESS_GATEWAY_IPV4: Ipv4Addr = Ipv4Addr::new(172, 19, 0, 1);
/// The external host's IPv6 address on the egress gateway network.
pub const EGRESS_GATEWAY_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x19, 0, 0, 0, 0, 0, 1);

const EGRESS_MAC: Mac = Mac([0x02, 0x42, 0xac, 0x13, 0x00, 0x03]);
const EGRESS_IPV4: Ipv4Addr = Ipv4Addr::new(172, 19, 0, 3);
const EGRESS_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x19, 0, 0, 0, 0, 0, 3);
const TIMEOUT: Duration = Duration::from_secs(60);

/// The bridge that the bond is attached to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BondOn {
    /// `br-phy`, reached through [`UPLINK_PATCH`], as on OpenShift. If a VLAN is given, the patch
    /// port on `br-phy` is an access port.
    PhysicalBridge(Option<u16>),
    /// The external bridge. The manager's flows send IP packets out through the second member.
    ExternalBridge,
}

impl Lab {
    /// Replaces the uplink with a balance-slb bond and installs `flows`.
    ///
    /// The old uplink and the bond members are connected to an extra bridge, which simulates a
    /// physical switch that is unaware of the bond.
    ///
    /// # Errors
    /// If called twice, or if Open vSwitch rejects the configuration.
    pub fn bond_uplink(&self, location: BondOn, flows: FlowSet) -> Result<()> {
        let old_uplink = self.uplink();
        let datapath = self.state.datapath.kind();
        let add_bridge_args =
            |name| format!("-- add-br {name} -- set bridge {name} datapath_type={datapath}");
        let vlan_option = match location {
            BondOn::PhysicalBridge(Some(vlan)) => format!("tag={vlan}"),
            _ => String::new(),
        };
        self.vsctl(["del-port", &old_uplink])?;
        let mut vsctl_args = format!(
            "{} -- add-port br-switch {old_uplink} {vlan_option}",
            add_bridge_args("br-switch")
        );
        for member in BOND_MEMBERS {
            // The `-sw` end of each veth pair plugs into the simulated switch.
            let veth_commands = veth(member, &format!("{member}-sw"), &self.node);
            self.node
                .ip(&format!("{veth_commands}link set {member}-sw up\n"))?;
            vsctl_args += &format!(" -- add-port br-switch {member}-sw");
        }

        let (bond_bridge, uplink) = match location {
            BondOn::ExternalBridge => (BRIDGE, BOND),
            BondOn::PhysicalBridge(_) => {
                vsctl_args += &format!(
                    " {} -- add-port br-phy patch-phy-to-ex {vlan_option} \
                     -- set interface patch-phy-to-ex type=patch options:peer={UPLINK_PATCH} \
                     -- add-port {BRIDGE} {UPLINK_PATCH} \
                     -- set interface {UPLINK_PATCH} type=patch options:peer=patch-phy-to-ex",
                    add_bridge_args("br-phy")
                );
                ("br-phy", UPLINK_PATCH)
            }
        };
        vsctl_args += &format!(
            " -- add-bond {bond_bridge} {BOND} {} bond_mode=balance-slb \
             -- set bridge {BRIDGE} external_ids:bridge-uplink={uplink}",
            BOND_MEMBERS.join(" ")
        );
        self.vsctl(vsctl_args.split_whitespace())?;
        wait_until(TIMEOUT, "the first member to be active", || {
            self.appctl(
                Daemon::Vswitchd,
                &["bond/set-active-member", BOND, BOND_MEMBERS[0]],
            )
        })?;
        self.set_flows(flows)
    }

    /// Simulates plugging or unplugging a bond member.
    ///
    /// # Errors
    /// If there is no such member.
    pub fn set_carrier(&self, member: &str, has_carrier: bool) -> Result<()> {
        let state = if has_carrier { "up" } else { "down" };
        self.node.ip(&format!("link set {member}-sw {state}\n"))
    }

    /// Creates [`EGRESS_BRIDGE`] with the manager's fan-out flows, and connects every router to it
    /// through a second external port.
    ///
    /// # Errors
    /// If called twice, or OVN does not apply the change in time.
    pub fn add_egress_gateway_bridge(&self) -> Result<()> {
        let uplink = "egress0";
        self.node.ip(&veth(uplink, "ext1", &self.external))?;
        self.external.ip(&format!(
            "link set ext1 up\n\
             addr add {EGRESS_GATEWAY_IPV4}/16 dev ext1\n\
             addr add {EGRESS_GATEWAY_IPV6}/64 dev ext1 nodad\n"
        ))?;
        self.external.disable_checksum_offload("ext1")?;
        let datapath = self.state.datapath.kind();
        let vsctl_args = format!(
            "-- add-br {EGRESS_BRIDGE} -- set bridge {EGRESS_BRIDGE} datapath_type={datapath} \
             other_config:hwaddr=\"{EGRESS_MAC}\" -- add-port {EGRESS_BRIDGE} {uplink} \
             -- set open . external_ids:ovn-bridge-mappings=\
             \"{PHYSICAL_NETWORK}:{BRIDGE},exgwphysnet:{EGRESS_BRIDGE}\""
        );
        self.vsctl(vsctl_args.split_whitespace())?;
        self.node.ip(&format!("link set {EGRESS_BRIDGE} up\n"))?;

        let localnet_port =
            |network: Network| format!("{EGRESS_BRIDGE}_{}{NODE}", network.prefix());
        // Give each router a second external port and a switch that leads to the new bridge.
        let commands = self.networks().map(|network| {
            let router = network.gateway_router();
            let localnet = localnet_port(network);
            let switch = format!("exgw-{}", network.external_switch());
            format!(
                "-- lrp-add {router} exgw-rtoe-{router} {EGRESS_MAC} {EGRESS_IPV4}/16 {EGRESS_IPV6}/64 \
                 -- ls-add {switch} -- lsp-add {switch} {localnet} -- lsp-set-type {localnet} localnet \
                 -- lsp-set-addresses {localnet} unknown -- lsp-set-options {localnet} network_name=exgwphysnet \
                 -- lsp-add {switch} exgw-etor-{router} -- lsp-set-type exgw-etor-{router} router \
                 -- lsp-set-addresses exgw-etor-{router} {EGRESS_MAC} \
                 -- lsp-set-options exgw-etor-{router} router-port=exgw-rtoe-{router} "
            )
        });
        run(self
            .tool("ovn-nbctl")
            .args(commands.collect::<String>().split_whitespace()))?;
        self.sync()?;

        // Install the external bridge's flows, with the new bridge's ports and addresses.
        let patches = wait_until(TIMEOUT, "the routers' second patch ports", || {
            let patch_ofport =
                |network| self.ofport(&format!("patch-{}-to-br-int", localnet_port(network)));
            self.networks()
                .map(|network| Ok((network, patch_ofport(network)?)))
                .collect::<Result<_>>()
        })?;
        let ports = BridgePorts {
            uplink: self.ofport(uplink)?,
            patches,
            vlan: None,
            ..self.bridge_ports()?
        };
        let flows = render(FlowSet::Legacy, &ports)
            .replace(&BRIDGE_MAC.to_string(), &EGRESS_MAC.to_string())
            .replace(&NODE_IPV4.to_string(), &EGRESS_IPV4.to_string())
            .replace(&NODE_IPV6.to_string(), &EGRESS_IPV6.to_string());
        let mut replace = self.tool("ovs-ofctl");
        replace
            .args(REPLACE_FLOWS)
            .args([&self.management_remote(EGRESS_BRIDGE), "-"]);
        run_with_input(&mut replace, &flows)?;
        // Sync again, because ovn-controller only installs flows for a patch port once it has a
        // port number.
        self.sync()
    }
}
