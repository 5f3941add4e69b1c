//! Configures EgressIPs on a lab's node as ovnkube does, but announces nothing.

use std::{
    fmt::Write as _,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use super::{
    Addresses, Lab, Result,
    flows::{FlowSet, render},
    network::{BRIDGE, Network, POD_IPV4, POD_IPV6},
    run,
};

/// The networks whose pods use [`EgressIps`].
pub const EGRESS_NETWORKS: [Network; 2] = [Network::DEFAULT, Network(1)];

/// An IPv4 and an IPv6 EgressIP for each of [`EGRESS_NETWORKS`]. The number tells sets apart.
#[derive(Clone, Copy, Debug)]
pub struct EgressIps(pub u8);

impl EgressIps {
    /// Returns a network's addresses, IPv4 first.
    #[must_use]
    pub fn of(self, network: Network) -> [IpAddr; 2] {
        let host = if network.is_default() { 60 } else { 61 };
        [
            Ipv4Addr::new(172, 18, self.0, host).into(),
            Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, self.0.into(), host.into()).into(),
        ]
    }

    /// Returns all four addresses.
    pub fn all(self) -> impl Iterator<Item = IpAddr> {
        EGRESS_NETWORKS
            .into_iter()
            .flat_map(move |network| self.of(network))
    }
}

/// Who has written the flow that drops announcements.
#[derive(Clone, Copy, Debug)]
pub enum DropFlowWriter {
    /// ovnkube itself.
    Ovnkube,
    /// The script with which OpenShift starts ovnkube.
    OpenShiftScript,
}

/// The name of the EgressIP object of `ip`.
#[must_use]
pub fn egress_ip_name(ip: IpAddr) -> String {
    ip.to_string().replace(['.', ':'], "-")
}

/// The packet mark of the UDN's EgressIP in the family of `ip`.
fn packet_mark(ip: IpAddr) -> u32 {
    50_000 + u32::from(ip.is_ipv6())
}

impl Lab {
    /// Makes the pods send from `new` instead of `old`. `None` stands for the node's addresses.
    pub(crate) fn replace_egress_ips(
        &self,
        node: &Addresses,
        old: Option<EgressIps>,
        new: Option<EgressIps>,
    ) -> Result<()> {
        let mut commands = String::new();
        for (verb, set) in [("del", old), ("add", new)] {
            for ip in set.into_iter().flat_map(EgressIps::all) {
                let suffix = if ip.is_ipv4() {
                    "32"
                } else {
                    "128 nodad preferred_lft 0"
                };
                let _ = writeln!(commands, "addr {verb} {ip}/{suffix} dev {BRIDGE}");
            }
        }
        self.node.ip(&commands)?;

        let router = Network::DEFAULT.gateway_router();
        let [_, udn] = EGRESS_NETWORKS;
        let udn_router = udn.gateway_router();
        let nbctl = |words: String| {
            let database = format!("--db={}", self.northbound_remote());
            run(self.tool("ovn-nbctl").arg(database).args(words.split(' ')))
        };
        if old.is_some() {
            nbctl(format!(
                "lr-nat-del {router} snat {POD_IPV4} -- lr-nat-del {router} snat {POD_IPV6} \
                 -- lr-policy-del {udn_router} 95"
            ))?;
        }
        if let Some(set) = new {
            let ids = |ip| {
                let name = egress_ip_name(ip);
                format!(
                    r#"external_ids={{"k8s.ovn.org/owner-type"=EgressIP,"k8s.ovn.org/name"="{name}_lab/pod"}}"#
                )
            };
            let families = [("ip4", IpAddr::V4(POD_IPV4)), ("ip6", POD_IPV6.into())];
            let addresses = set.of(Network::DEFAULT).into_iter().zip(set.of(udn));
            let rows = families.into_iter().zip(addresses).map(|((family, pod), (ip, udn_ip))| {
                format!(
                    "-- --id=@nat{family} create NAT type=snat logical_ip=\"{pod}\" external_ip=\"{ip}\" {} \
                     -- add Logical_Router {router} nat @nat{family} \
                     -- --id=@mark{family} create Logical_Router_Policy priority=95 action=allow \
                     match=\"{family}.src=={pod}&&pkt.mark==0\" options:pkt_mark={} {} \
                     -- add Logical_Router {udn_router} policies @mark{family}",
                    ids(ip), packet_mark(udn_ip), ids(udn_ip)
                )
            });
            nbctl(rows.collect::<Vec<_>>().join(" "))?;
        }
        self.set_egress_flows(node, new, "")?;
        self.sync_datapath()
    }

    /// Returns the flows that drop announcements while ovnkube starts or is stopped.
    pub(crate) fn drop_garp_flows(
        &self,
        node: &Addresses,
        writer: DropFlowWriter,
    ) -> Result<String> {
        let port = self.ofport(&Network::DEFAULT.patch_port())?;
        let requests = format!("cookie=0x305,in_port={port},arp,arp_op=1");
        let broadcasts = format!("{requests},dl_dst=ff:ff:ff:ff:ff:ff");
        Ok(match writer {
            DropFlowWriter::Ovnkube => format!(
                "{broadcasts},priority=498,actions=drop\n{broadcasts},priority=499,arp_spa={},actions=NORMAL\n",
                node.ipv4
            ),
            DropFlowWriter::OpenShiftScript => format!("{requests},priority=499,actions=drop\n"),
        })
    }

    /// Gives the manager its usual flows, the SNAT flows of the UDN's EgressIPs, and `more_flows`.
    pub(crate) fn set_egress_flows(
        &self,
        node: &Addresses,
        set: Option<EgressIps>,
        more_flows: &str,
    ) -> Result<()> {
        let [_, udn] = EGRESS_NETWORKS;
        let ports = self.bridge_ports()?;
        let patch = self.ofport(&udn.patch_port())?;
        let mut flows = node.substitute(&render(FlowSet::Legacy, &ports));
        let mac = node.mac;
        for ip in set.into_iter().flat_map(|set| set.of(udn)) {
            let (protocol, source) = if ip.is_ipv4() {
                ("ip", format!("nw_src={}", udn.snat_ipv4()))
            } else {
                ("ipv6", format!("ipv6_src={}", udn.snat_ipv6()))
            };
            // ovnkube matches only the packet mark, which the userspace datapath can lose.
            for field in [format!("pkt_mark={}", packet_mark(ip)), source] {
                let _ = writeln!(
                    flows,
                    "cookie=0xdeff105,priority=105,in_port={patch},dl_src={mac},{protocol},{field},\
                     actions=ct(commit,zone=64000,nat(src={ip}),exec(set_field:{:#x}->ct_mark)),output:{}",
                    udn.conntrack_mark(),
                    ports.uplink
                );
            }
        }
        self.replace_and_persist_flows(&(flows + more_flows))
    }
}
