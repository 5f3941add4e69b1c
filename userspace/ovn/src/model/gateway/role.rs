//! Defines [`Role`], which distinguishes local addresses from neighbours and remote hosts.

/// The classification of an IP address from the gateway routers' point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Not a valid host address: unspecified, loopback, multicast or broadcast.
    NoHost,
    /// The node address shared by all routers, or an IPv6 link-local address belonging to the
    /// routers or the host.
    Node,
    /// An EgressIP, other NAT address or load balancer VIP that a router answers for.
    Nat,
    /// An additional address on the bridge interface, such as a VIP.
    Host,
    /// An address in a masquerade subnet. These are the same on every node and use synthetic MACs.
    Masquerade,
    /// A next hop that the routers depend on. Nodes that only route to their own pods, and hops
    /// that BFD has failed over from, are classified as `Neighbor` instead.
    NextHop,
    /// Any other host on the external network.
    Neighbor,
    /// An off-link address. Routers never resolve these directly.
    Remote,
}

impl Role {
    /// Returns `true` if the address belongs to this node, including NAT and masquerade addresses.
    #[must_use]
    pub const fn is_own(self) -> bool {
        matches!(self, Self::Node | Self::Nat | Self::Host | Self::Masquerade)
    }

    /// Whether the address belongs to another host on the external network, which routers resolve
    /// with ARP or NDP.
    #[must_use]
    pub const fn is_neighbor(self) -> bool {
        matches!(self, Self::NextHop | Self::Neighbor)
    }
}
