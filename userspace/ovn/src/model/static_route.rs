//! Parses `Logical_Router_Static_Route` rows into typed routes.

use std::{fmt, net::IpAddr, sync::Arc};

use neighsteer_ovsdb::value::Uuid;

use super::{masquerade::Masquerade, prefix::Prefix, rows::StaticRoute};

/// A static route of a logical router.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The prefix to match, or `None` if we can't parse it (e.g. netmask notation).
    pub prefix: Option<Prefix>,
    pub is_ipv4: bool,
    /// Whether `prefix` matches a packet's source instead of its destination.
    pub is_by_source: bool,
    /// Whether the route drops matching packets.
    pub(crate) discards: bool,
    /// `None` for discard routes and for routes that resolve each destination directly.
    pub next_hop: Option<IpAddr>,
    pub(crate) output_port: Option<Arc<str>>,
    /// The name of the routing table; empty for the main table.
    pub table: Arc<str>,
    /// Set if this is the OVN-Kubernetes route for the masquerade subnet.
    pub masquerade: Option<Prefix>,
    /// The BFD session that monitors the next hop.
    pub(crate) bfd: Option<Uuid>,
}

impl Route {
    /// Parses a row, assuming the main routing table and no BFD. Returns `None` if the next hop is
    /// invalid, since northd ignores such routes.
    pub(crate) fn parse(row: &StaticRoute) -> Option<Self> {
        let next_hop = match &*row.next_hop {
            "" | "discard" => None,
            text => {
                let hop: Prefix = text.parse().ok()?;
                if !hop.is_host() {
                    return None;
                }
                Some(hop.address)
            }
        };
        Some(Self {
            prefix: row.prefix.parse().ok(),
            is_ipv4: !row.prefix.contains(':'),
            is_by_source: row.is_by_source,
            discards: &*row.next_hop == "discard",
            next_hop,
            output_port: row.output_port.clone(),
            table: Arc::default(),
            masquerade: Masquerade::subnet_from_route(&row.prefix, &row.next_hop),
            bfd: None,
        })
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.discards {
            "discard route"
        } else {
            "route"
        };
        let direction = if self.is_by_source { "from" } else { "for" };
        match self.prefix {
            Some(prefix) => write!(f, "the {kind} {direction} {prefix}"),
            None => write!(f, "a {kind}"),
        }
    }
}
