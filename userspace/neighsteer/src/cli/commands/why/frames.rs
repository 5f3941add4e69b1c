//! Builds the frames that `why` passes to `ofproto/trace` to simulate traffic between a router and
//! a neighbour.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;
use neighsteer_diagnosis::audit::Fields;
use neighsteer_openflow::{flow::InstalledFlow, ids::Port, unixctl::FdbEntry};
use neighsteer_ovn::model::{
    frames::NeighbourMessage,
    prefix::Prefix,
    topology::{BridgeGroup, GatewayRouter},
};

use super::probe;

/// A locally administered placeholder for when the neighbour's MAC is unknown.
const PLACEHOLDER_MAC: Mac = Mac([0x02, 0x6e, 0x65, 0x69, 0x67, 0x68]);

/// The input of one `ofproto/trace`: the ingress port and the frame's header fields.
pub(super) type Frame = (Port, Fields);

/// Builds the frames that `why` traces between one router and one neighbour: request, reply and
/// ping. Nothing is sent.
pub(super) struct Frames<'a> {
    group: &'a BridgeGroup,
    patch_port: Port,
    neighbour: IpAddr,
    mac: Mac,
    /// The FDB port for the neighbour's MAC, or `None` if the MAC is unknown or not in the FDB.
    pub(super) port: Option<Port>,
}

/// Looks up the port of `mac` in the FDB.
pub(super) fn fdb_port(fdb: &[FdbEntry], mac: Option<Mac>) -> Option<Port> {
    fdb.iter().find(|entry| Some(entry.mac) == mac)?.port
}

impl<'a> Frames<'a> {
    /// Creates a builder for a neighbour and its MAC, if known. `fdb` should contain the entries
    /// for the routers' VLAN.
    pub(super) fn new(
        group: &'a BridgeGroup,
        router: &GatewayRouter,
        neighbour: IpAddr,
        mac: Option<Mac>,
        fdb: &[FdbEntry],
    ) -> Self {
        Self {
            group,
            patch_port: Port::Number(router.ofport),
            neighbour,
            mac: mac.unwrap_or(PLACEHOLDER_MAC),
            port: fdb_port(fdb, mac),
        }
    }

    /// The router's ping to `destination`, sent to the neighbour's MAC. `source` defaults to the
    /// node's address.
    pub(super) fn ping(&self, source: Option<IpAddr>, destination: IpAddr) -> Frame {
        let Self { group, mac, .. } = self;
        let (protocol, src_field, dst_field, echo_type) = match destination {
            IpAddr::V4(_) => ("icmp", "nw_src", "nw_dst", "icmp_type=8"),
            IpAddr::V6(_) => ("icmp6", "ipv6_src", "ipv6_dst", "icmpv6_type=128"),
        };
        let source = source
            .or(group.own_address(destination))
            .map(|ip| format!(",{src_field}={ip}"))
            .unwrap_or_default();
        let vlan = group
            .gateway_vlan
            .map(|vlan| format!(",dl_vlan={vlan}"))
            .unwrap_or_default();
        let bridge_mac = group.bridge_mac;
        let fields = Fields::from_text(format!(
            "{vlan},dl_src={bridge_mac},dl_dst={mac},{protocol}{source},{dst_field}={destination},nw_ttl=63,{echo_type}"
        ));
        (self.patch_port, fields)
    }

    /// The router's ARP request or neighbour solicitation.
    pub(super) fn request(&self) -> Frame {
        let request = probe::request(self.group, self.neighbour, self.group.gateway_vlan);
        (
            self.patch_port,
            Fields::from_frame(&request.unwrap_or_default()),
        )
    }

    /// The source router's ARP request or NS for the neighbour. It is forwarded by `NORMAL`, just
    /// like the requests that the agent sends on behalf of followers.
    pub(super) fn source_router_request(&self) -> Frame {
        let (_, fields) = self.request();
        (Port::Number(self.group.source.ofport), fields)
    }

    /// The neighbour's reply. Uses `received` if available, and synthesises a typical reply
    /// otherwise.
    pub(super) fn reply(&self, received: Option<Vec<u8>>) -> anyhow::Result<Frame> {
        let group = self.group;

        let ingress = group
            .ingress_ports()
            .map(|port| Port::Number(port.ofport))
            .find(|port| Some(*port) == self.port)
            .unwrap_or(Port::Number(group.uplink.ofport));
        let frame = match received {
            Some(frame) => frame,
            None => NeighbourMessage::answer(group, self.neighbour, self.mac).to_frame()?,
        };
        Ok((ingress, Fields::from_frame(&frame)))
    }
}

/// Whether every flow treats the two destination IPs the same, so that their traces are
/// interchangeable. Returns `false` if any flow uses a non-prefix destination mask.
pub(super) fn match_same_flows(flows: &[InstalledFlow], one: IpAddr, other: IpAddr) -> bool {
    flows
        .iter()
        .flat_map(|installed| &installed.flow.matches.other)
        .filter_map(|field| field.split_once('='))
        .all(|(name, value)| {
            let is_destination = name.ends_with("nw_dst") || name.ends_with("ipv6_dst");
            let is_alike = |prefix: Prefix| prefix.contains(one) == prefix.contains(other);
            !is_destination || value.parse().is_ok_and(is_alike)
        })
}

#[cfg(test)]
mod tests {
    use neighsteer_openflow::parse::parse_dump;

    use super::*;

    #[test]
    fn destinations_are_alike_only_if_all_prefixes_agree() {
        let alike = |matches: &str, one: &str, other: &str| {
            let flows = parse_dump(&format!("{matches} actions=drop")).unwrap();
            match_same_flows(&flows, one.parse().unwrap(), other.parse().unwrap())
        };
        assert!(alike("ip,nw_dst=10.0.0.0/8", "8.8.8.8", "9.9.9.9"));
        assert!(alike("ip,nw_dst=10.0.0.0/8", "10.0.0.1", "10.0.0.2"));
        assert!(alike("ip,nw_src=8.8.8.8", "8.8.8.8", "9.9.9.9"));
        assert!(!alike("ip,nw_dst=8.8.8.8", "8.8.8.8", "9.9.9.9"));
        assert!(!alike("ipv6,ipv6_dst=fd00::/8", "fd00::1", "2001:db8::1"));
        assert!(!alike("ip,nw_dst=0.0.0.1/0.0.0.255", "8.8.8.8", "9.9.9.9"));
    }
}
