//! What an address can be to the gateway routers of a bridge.

/// What an address is to the gateway routers of a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// No host can have it: unspecified, loopback, multicast or broadcast.
    NoHost,
    /// The node's address, which all routers share, or the link-local address of their MAC or the host's.
    Node,
    /// An EgressIP, another NAT address or a load balancer's VIP, for which a router replies.
    Nat,
    /// A further address of the bridge's own interface, such as a VIP.
    Host,
    /// Of a masquerade subnet. Every node has the same ones, with made-up MACs.
    Masquerade,
    /// A host that routes lead through.
    NextHop,
    /// Another host of the external network.
    Neighbor,
    /// Not on the external network: no router resolves it.
    Remote,
}

impl Role {
    /// Whether the address is this node's own.
    #[must_use]
    pub const fn is_own(self) -> bool {
        matches!(self, Self::Node | Self::Nat | Self::Host | Self::Masquerade)
    }

    /// Whether it is another host's, which the routers resolve with ARP or NDP.
    #[must_use]
    pub const fn is_neighbor(self) -> bool {
        matches!(self, Self::NextHop | Self::Neighbor)
    }
}
