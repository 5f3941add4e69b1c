//! What an address can be to the gateway routers of a bridge.

/// What an address is to the gateway routers of a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// An address that no host can have: unspecified, loopback, multicast or broadcast.
    NoHost,
    /// The node's address, which all routers share, or the IPv6 link-local address of the routers or the host.
    Node,
    /// An EgressIP, another NAT address or a load balancer's VIP, for which a router replies.
    Nat,
    /// A further address of the bridge's own interface, such as a VIP.
    Host,
    /// An address in a masquerade subnet. Every node uses the same masquerade addresses, with made-up MACs.
    Masquerade,
    /// A next hop that the routers depend on. A node that only leads to its own pods, and a next hop that BFD has
    /// replaced, are a `Neighbor`.
    NextHop,
    /// Another host of the external network.
    Neighbor,
    /// An address outside the external network, which no router resolves.
    Remote,
}

impl Role {
    /// Whether the address is the host's or the routers' own, including NAT and masquerade addresses.
    #[must_use]
    pub const fn is_own(self) -> bool {
        matches!(self, Self::Node | Self::Nat | Self::Host | Self::Masquerade)
    }

    /// Whether the address belongs to another host on the external network, which routers resolve with ARP or NDP.
    #[must_use]
    pub const fn is_neighbor(self) -> bool {
        matches!(self, Self::NextHop | Self::Neighbor)
    }
}
