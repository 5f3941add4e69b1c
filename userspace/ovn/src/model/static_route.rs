//! A static route of a logical router, parsed from its row.

use std::{fmt, net::IpAddr, sync::Arc};

use super::{masquerade::Masquerade, prefix::Prefix, rows::StaticRoute};
use crate::ovsdb::Uuid;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    /// The addresses that the route matches; `None` if they cannot be parsed, as with a netmask.
    pub(crate) prefix: Option<Prefix>,
    pub(crate) is_ipv4: bool,
    pub(crate) is_by_source: bool,
    pub(crate) discards: bool,
    /// The next hop; `None` for a discard route, and if the router resolves each destination itself.
    pub(crate) next_hop: Option<IpAddr>,
    pub(crate) output_port: Option<Arc<str>>,
    /// The name of the routing table; empty for the main table.
    pub(crate) table: Arc<str>,
    /// The masquerade subnet, if this is OVN-Kubernetes' route for that subnet.
    pub(crate) masquerade: Option<Prefix>,
    pub(crate) bfd: Option<Uuid>,
}

impl Route {
    /// Parses a row as a route of the main table, without BFD. `None` if the next hop is invalid: northd ignores such a
    /// route too.
    pub(crate) fn of(row: &StaticRoute) -> Option<Self> {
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
            masquerade: Masquerade::of_route(&row.prefix, &row.next_hop),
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
