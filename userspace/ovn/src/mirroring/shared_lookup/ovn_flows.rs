//! Reads tables, tunnel keys and addresses from OVN's flows.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use neighsteer_openflow::pipeline_flow::{Field, Fields, PipelineAction, PipelineFlow};

/// OVN's logical output port.
pub(super) const OUTPORT: Field = Field::Reg(15);
/// The priority of a `MAC_Binding` row's flow. Static and EVPN bindings have other priorities.
pub(super) const DYNAMIC_PRIORITY: u16 = 100;
/// The first of the four registers holding an IPv6 next hop: 4 since OVN 25.03, and 0 in older
/// versions.
const IPV6_REGISTERS: [u8; 2] = [4, 0];
const ETH_TYPE_IPV4: u64 = 0x0800;
const ETH_TYPE_IPV6: u64 = 0x86dd;

/// The tunnel keys of a logical port and of its datapath.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortKeys {
    /// The datapath's key, matched by flows as `metadata`.
    pub datapath: u64,
    pub(super) port: u64,
}

impl PortKeys {
    pub(super) fn from_fields(fields: &Fields) -> Option<Self> {
        Some(Self {
            datapath: *fields.get(&Field::Metadata)?,
            port: *fields.get(&OUTPORT)?,
        })
    }

    /// Like [`from_fields`](Self::from_fields), for a flow that matches only these two keys.
    pub(super) fn from_output_flow(flow: &PipelineFlow) -> Option<Self> {
        if flow.fields.len() != 2 {
            return None;
        }
        Self::from_fields(&flow.fields)
    }

    pub(super) fn fields(self) -> Fields {
        [(Field::Metadata, self.datapath), (OUTPORT, self.port)].into()
    }
}

/// Finds OVN's logical-to-physical table and a port's keys, given the flows with that port's
/// cookie. The table has one flow per local port.
#[must_use]
pub fn port_table(flows: &[PipelineFlow]) -> Option<(u8, PortKeys)> {
    let table_and_keys =
        |flow: &PipelineFlow| Some((flow.table, PortKeys::from_output_flow(flow)?));
    // If several tables match on these keys, the logical-to-physical table is the last of them.
    flows.iter().filter_map(table_and_keys).max()
}

/// Searches a router's flows for the table that `get_arp` resubmits to.
#[must_use]
pub fn binding_table(flows: &[PipelineFlow]) -> Option<u8> {
    // OVN compiles `get_arp(...); next;` to three actions: clear the destination MAC, resubmit to
    // the binding table, and resubmit to the next table.
    flows
        .iter()
        .flat_map(|flow| flow.actions.windows(3))
        .find_map(|actions| match actions {
            [
                PipelineAction::Set(Field::EthDst, 0),
                PipelineAction::Resubmit(table),
                PipelineAction::Resubmit(_),
            ] => Some(*table),
            _ => None,
        })
}

/// Returns the next hop matched by an OVN flow, and the first register that holds it.
pub(super) fn matched_next_hop(fields: &Fields) -> Option<(IpAddr, u8)> {
    let register = |number| u32::try_from(*fields.get(&Field::Reg(number))?).ok();
    let ipv6 = IPV6_REGISTERS.into_iter().find_map(|first| {
        let mut bits: u128 = 0;
        for number in first..first + 4 {
            bits = (bits << 32) | u128::from(register(number)?);
        }
        Some((Ipv6Addr::from_bits(bits).into(), first))
    });
    if ipv6.is_some() {
        return ipv6;
    }

    // An IPv4 next hop only occupies register 0.
    if register(1).is_some() {
        return None;
    }
    Some((Ipv4Addr::from_bits(register(0)?).into(), 0))
}

/// Extracts the next hop from a packet-in. Packet-ins omit registers that are zero.
pub(super) fn packet_next_hop(fields: &Fields, ipv6_register: u8) -> Option<IpAddr> {
    let register = |number| {
        fields
            .get(&Field::Reg(number))
            .map_or(0, |value| *value as u32)
    };
    match *fields.get(&Field::EthType)? {
        ETH_TYPE_IPV4 => Some(Ipv4Addr::from_bits(register(0)).into()),
        ETH_TYPE_IPV6 => {
            let bits = (ipv6_register..ipv6_register + 4)
                .map(register)
                .fold(0, |bits: u128, word| bits << 32 | u128::from(word));
            Some(Ipv6Addr::from_bits(bits).into())
        }
        _ => None,
    }
}

/// The match for a lookup of `ip` on a port.
pub(super) fn lookup_fields(port: PortKeys, ip: IpAddr, ipv6_register: u8) -> Fields {
    let mut fields = port.fields();
    match ip {
        IpAddr::V4(ip) => {
            fields.insert(Field::Reg(0), ip.to_bits().into());
        }
        IpAddr::V6(ip) => {
            let octets = ip.octets();
            let (words, _) = octets.as_chunks();
            for (number, word) in (ipv6_register..).zip(words) {
                fields.insert(Field::Reg(number), u32::from_be_bytes(*word).into());
            }
        }
    }
    fields
}
