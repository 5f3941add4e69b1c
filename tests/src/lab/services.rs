//! Generates the flows that OVN-Kubernetes installs for a service's external and load balancer IPs.

use std::net::IpAddr;

use super::Lab;
use super::error::Result;
use super::flows::FlowSet;
use super::network::Network;

impl Lab {
    /// Installs the usual OVN-Kubernetes flows, plus flows for a default-network service with the
    /// given addresses.
    ///
    /// # Errors
    /// If a port is missing, or Open vSwitch rejects the flows.
    pub fn set_flows_with_service(&self, addresses: &[IpAddr]) -> Result<()> {
        let mut flows = String::new();
        for address in addresses {
            flows += &self.service_flow(Network::DEFAULT, *address, self.state.vlan)?;
        }
        self.set_flows_with_extra(FlowSet::Legacy, &flows)
    }

    /// Renders the ARP bypass flow for a service address in `ovs-ofctl` syntax. The flow forwards
    /// requests from the uplink to every port except the patch port for `network`.
    ///
    /// # Errors
    /// If a port is missing.
    pub fn service_flow(
        &self,
        network: Network,
        address: IpAddr,
        vlan: Option<u16>,
    ) -> Result<String> {
        let ports = self.bridge_ports()?;
        let mut other_ports: Vec<_> = ports
            .patches
            .iter()
            .filter(|(other, _)| *other != network)
            .map(|(_, port)| *port)
            .collect();
        for localnet in &self.secondaries {
            other_ports.push(self.ofport(&localnet.patch_port())?);
        }
        let outputs = other_ports
            .iter()
            .map(|port| format!("output:{port},"))
            .collect::<String>();

        let request = match address {
            IpAddr::V4(address) => format!("arp,arp_op=1,arp_tpa={address}"),
            IpAddr::V6(address) => format!("icmp6,icmp_type=135,icmp_code=0,nd_target={address}"),
        };
        let (vlan_match, strip) = match vlan {
            Some(vlan) => (format!("dl_vlan={vlan},"), "strip_vlan,"),
            None => (String::new(), ""),
        };
        Ok(format!(
            "cookie=0x25223f00bbd09464,priority=110,in_port={},{vlan_match}{request},\
             actions={strip}{outputs}LOCAL\n",
            ports.uplink
        ))
    }
}
