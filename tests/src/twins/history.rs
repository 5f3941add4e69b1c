//! Defines a history: a scripted sequence of events on the node and its external network, which is
//! played on both twin labs.
//!
//! The twins are identical, except that only one runs the agent. A *row* is a gateway router's
//! `MAC_Binding` row, and an address's *owner* is the host that answers ARP or NDP for it.
//!
//! Without the agent, each ARP or NDP frame is *fanned out* to every router, and the copies count
//! against OVN's *meter*, a rate limit of 25 packets per second.

use std::collections::BTreeSet;
use std::ops::Range;

use clap::ValueEnum;

/// Default number of UDNs. Low enough for OVN's meter to pass several fanned-out frames per second.
pub(super) const DEFAULT_UDNS: u8 = 3;
/// Maximum number of UDNs. At this size one fanned-out frame exceeds the meter, so some routers
/// miss it.
pub(super) const MAX_UDNS: u8 = 30;
/// Number of packets that OVN buffers per unresolved neighbour.
pub(super) const MAX_BUFFERED: u8 = 4;
/// Maximum number of connections from a pod to one address, modelling a database connection pool.
pub(super) const MAX_CONNECTIONS: u8 = 20;
/// A block is a range of addresses that move between hosts together.
pub(super) const ADDRESSES_PER_BLOCK: u16 = 256;
/// Pods only send to every nth address in a block.
const BLOCK_STRIDE: usize = 17;
/// Hosts on the external network, numbered from 1.
pub(super) const HOSTS: u8 = 4;
/// ovnkube's `mac_binding_age_threshold`. OVN first probes after 3/16 of this time, which is longer
/// than any history runs.
pub(super) const DEFAULT_THRESHOLD: u32 = 300;

/// The default network, whose router is the source of the rows that the agent mirrors.
pub(super) const SOURCE: u8 = 0;

/// The node's own network namespace, written `host`. It pings like a pod, and its neighbour entry
/// counts as its row.
pub(super) const HOST_NETWORK: u8 = u8::MAX;

/// The [plain Linux host](super::linux_host), which pings whenever any network does.
pub(super) const LINUX_HOST: u8 = HOST_NETWORK - 1;

/// A set of network numbers. In a ping, it may include [`HOST_NETWORK`].
pub(super) type Networks = BTreeSet<u8>;

/// Whether `network` is a UDN, whose router gets no ARP or NDP while the agent steers.
pub(super) fn is_follower(network: u8) -> bool {
    !matches!(network, SOURCE | HOST_NETWORK)
}

/// A sequence of steps. It begins with no rows and no agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// `mac_binding_age_threshold` in seconds.
    pub(super) threshold: u32,
    /// Number of networks, excluding the default network.
    pub(super) udns: u8,
    /// Whether a fabric sits between the node and the hosts. The fabric answers every request with
    /// its own MAC and only forwards frames sent to that MAC.
    pub(super) has_proxy_fabric: bool,
    /// Whether the bridge has so many localnet ports that a broadcast exceeds the resubmit limit.
    pub(super) has_large_localnet: bool,
    pub(super) steps: Vec<Step>,
}

/// The properties of a [`History`] that are fixed when its lab starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LabSize {
    pub(super) udns: u8,
    pub(super) has_large_localnet: bool,
}

impl Default for History {
    fn default() -> Self {
        Self {
            threshold: DEFAULT_THRESHOLD,
            udns: DEFAULT_UDNS,
            has_proxy_fabric: false,
            has_large_localnet: false,
            steps: Vec::new(),
        }
    }
}

impl History {
    /// Whether the threshold is short enough for OVN to expire and probe rows during the run.
    pub(super) fn has_short_threshold(&self) -> bool {
        self.threshold < DEFAULT_THRESHOLD
    }

    /// Whether the node's own host pings in any step.
    pub(super) fn has_host_traffic(&self) -> bool {
        self.steps.iter().any(Step::has_host_traffic)
    }

    /// Whether one step's frames for `address` may exceed OVN's meters. A block always does. On a
    /// large lab, two fanned-out ARP replies are enough.
    pub(super) fn may_exceed_meter(&self, address: Address) -> bool {
        address.is_block() || (self.udns > DEFAULT_UDNS && !address.is_ipv6())
    }

    /// Returns the UDN count and `has_large_localnet`. Histories of equal size can share a lab.
    pub(super) fn size(&self) -> LabSize {
        LabSize {
            udns: self.udns,
            has_large_localnet: self.has_large_localnet,
        }
    }

    /// Returns all addresses used by the steps.
    pub(super) fn addresses(&self) -> BTreeSet<Address> {
        self.steps.iter().filter_map(Step::address).collect()
    }

    /// Returns a copy with only the steps that `keep` accepts.
    pub(super) fn filter_steps(&self, keep: impl Fn(usize, &Step) -> bool) -> Self {
        let steps = self
            .steps
            .iter()
            .enumerate()
            .filter(|(index, step)| keep(*index, step))
            .map(|(_, step)| step.clone())
            .collect();
        Self { steps, ..*self }
    }
}

/// A single event. Steps are valid in any order, so the shrinker is free to remove any of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Acts on the agent. Does not apply to the baseline lab.
    Agent(AgentStep),
    /// ovnkube replaces all flows on the bridge.
    ReplaceFlows,
    /// From now on, ovnkube replaces the flows at this rate per second.
    Churn(u8),
    /// A host silently becomes the sole owner of an address.
    Move(Address, Owner),
    /// A host silently becomes an additional owner of an address.
    Share(Address, Owner),
    /// A host becomes an additional owner of an address, and the owners take turns answering
    /// broadcast requests, as in GLBP.
    Balance(Address, Host),
    /// A host answers broadcast requests for an address after the owner does, but drops the
    /// traffic, like a firewall with proxy ARP.
    Proxy(Address, Host),
    /// An owner still answers requests but drops the traffic, like a server that hangs or a gateway
    /// that has lost its upstream. Lasts until the address moves or the host leaves.
    Hang(Address, Host),
    /// A host refuses the address's traffic that reaches its MAC, unless it is a working owner.
    Refuse(Address, Host, Refusal),
    /// A host delivers two packets a second from another subnet, in the address's family, like a
    /// former gateway that still forwards a health check.
    Deliver(Address, Host),
    /// A host stops all that it does for an address: owning, proxying, refusing and delivering.
    Leave(Address, Host),
    /// A host sends one frame. Unless it owns the address, it can only send probes.
    Send(Address, Host, FrameKind),
    /// An owner announces the address, and these networks' routers miss the frame, as they do when
    /// OVN's meter is empty.
    MissAnnouncement(Address, Host, Networks),
    /// A host sends one frame with a sender address that it does not own.
    SendAsNonOwner(Address, Host, FrameKind),
    /// Another host and the owner take turns announcing the address for the given number of
    /// seconds. The owner announces last.
    Dispute(Address, Host, u8),
    /// Each pod pings on the given number of connections simultaneously, retrying every second like
    /// ping(8).
    Ping(Address, Networks, u8),
    /// Pods send five echo requests per second for the given number of seconds.
    PingFor(Address, Networks, u8),
    /// Pods send the given number of echo requests, five seconds apart, as a resolver does.
    Query(Address, Networks, u8),
    /// Pods attempt a TCP connection for the given number of seconds. The port is filtered on every
    /// host.
    Connect(Address, Networks, u8),
    /// A route to another node's pods is added to the routers, as in a BGP setup without an
    /// overlay. That node then shuts down.
    DrainNode(Address),
    /// The routers' rows are deleted, simulating expiry by northd.
    ExpireRows(Address, Networks),
    /// A row with the owner's MAC is inserted for each router that lacks one. Resolving a whole
    /// block with real requests would take minutes because of OVN's meter.
    Learn(Address, Networks),
    /// Sets the rate of background broadcast requests between other hosts, per second.
    Noise(u16),
    /// Waits for the given number of seconds.
    Wait(u8),
}

impl Step {
    pub(super) fn has_host_traffic(&self) -> bool {
        matches!(self, Self::Ping(_, networks, _) | Self::PingFor(_, networks, _)
            | Self::Query(_, networks, _)
            if networks.contains(&HOST_NETWORK))
    }

    pub(super) fn address(&self) -> Option<Address> {
        match self {
            Self::Agent(_)
            | Self::ReplaceFlows
            | Self::Churn(_)
            | Self::Noise(_)
            | Self::Wait(_) => None,
            Self::Move(address, _)
            | Self::Share(address, _)
            | Self::Balance(address, _)
            | Self::Leave(address, _)
            | Self::Connect(address, ..)
            | Self::DrainNode(address)
            | Self::Send(address, ..)
            | Self::MissAnnouncement(address, ..)
            | Self::SendAsNonOwner(address, ..)
            | Self::Proxy(address, _)
            | Self::Hang(address, _)
            | Self::Refuse(address, ..)
            | Self::Deliver(address, _)
            | Self::Dispute(address, ..)
            | Self::Ping(address, ..)
            | Self::Learn(address, _)
            | Self::PingFor(address, ..)
            | Self::Query(address, ..)
            | Self::ExpireRows(address, _) => Some(*address),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum AgentStep {
    /// Ensures that an agent is running and steering, regardless of its previous state.
    Start,
    /// Sends SIGKILL.
    Kill,
    /// Sends SIGSTOP. Lasts until the next step that starts or stops the agent.
    Freeze,
    /// Cuts the southbound connection for the agent only. Lasts until the next step that starts or
    /// stops the agent.
    LoseDatabase,
    /// Steals the agent's southbound lock. Lasts until the next step that starts or stops the
    /// agent.
    LoseLock,
    /// Sends SIGTERM.
    Stop,
    /// Runs `neighsteer pause`.
    Pause,
    /// Runs `neighsteer resume`.
    Resume,
    /// Restarts the agent with `--steer=false`.
    SteerOff,
    /// Sends SIGTERM, then runs `neighsteer cleanup`.
    Cleanup,
    /// Waits until the steering flows of a dead agent are gone.
    Expire,
}

/// The agent's state at a given point in a history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Agent {
    /// The agent has not started, or has removed its flows and static bindings.
    #[default]
    Absent,
    Running,
    Paused,
    /// The agent was killed, is frozen or cannot mirror, and its steering flows may still be there.
    Dead,
    /// A dead agent's steering flows have expired. Its static bindings remain.
    Expired,
    /// The agent has stopped cleanly, and has left only its static bindings.
    Stopped,
}

impl Agent {
    /// Returns the state that `step` leads to.
    pub(super) fn after(self, step: AgentStep) -> Self {
        match (self, step) {
            (_, AgentStep::Start) | (Self::Paused, AgentStep::Resume) => Self::Running,
            (Self::Running, AgentStep::Pause) => Self::Paused,
            (
                Self::Running,
                AgentStep::Kill | AgentStep::Freeze | AgentStep::LoseDatabase | AgentStep::LoseLock,
            ) => Self::Dead,
            (Self::Running, AgentStep::Stop) => Self::Stopped,
            (Self::Dead, AgentStep::Expire) => Self::Expired,
            (Self::Paused, AgentStep::Kill | AgentStep::Stop)
            | (_, AgentStep::SteerOff | AgentStep::Cleanup) => Self::Absent,
            _ => self,
        }
    }
}

/// An address on the external network, identified by role and family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Address {
    /// `A` and `B` are ordinary neighbours. The digit in each name is the IP version.
    A4,
    B4,
    A6,
    B6,
    /// The routers' next hop. Pods reach an address beyond it.
    Gateway4,
    Gateway6,
    /// Another node, whose Node object keeps the MAC of the first owner.
    Peer4,
    Peer6,
    /// [`ADDRESSES_PER_BLOCK`] addresses that move together, like a load balancer's address pool.
    Block4,
    Block6,
    /// The load-balancer address for a service on the default network.
    Service4,
    Service6,
}

impl Address {
    pub(super) fn is_ipv6(self) -> bool {
        matches!(
            self,
            Self::A6 | Self::B6 | Self::Gateway6 | Self::Peer6 | Self::Block6 | Self::Service6
        )
    }

    pub(super) fn is_gateway(self) -> bool {
        matches!(self, Self::Gateway4 | Self::Gateway6)
    }

    pub(super) fn is_peer(self) -> bool {
        matches!(self, Self::Peer4 | Self::Peer6)
    }

    pub(super) fn is_service(self) -> bool {
        matches!(self, Self::Service4 | Self::Service6)
    }

    pub(super) fn is_block(self) -> bool {
        matches!(self, Self::Block4 | Self::Block6)
    }

    /// Returns the indexes of this address's IPs. Only a block has more than one.
    pub(super) fn ip_indexes(self) -> Range<u16> {
        let count = if self.is_block() {
            ADDRESSES_PER_BLOCK
        } else {
            1
        };
        0..count
    }

    /// Returns the indexes that pods send to. For a block there are 16, including the first and
    /// last.
    pub(super) fn used_ip_indexes(self) -> impl Iterator<Item = u16> {
        self.ip_indexes().step_by(BLOCK_STRIDE)
    }

    /// Returns the host that owns this address at the start of a history.
    pub(super) fn initial_owner(self) -> Option<Host> {
        match self {
            Self::Gateway4 | Self::Gateway6 => Some(Host(1)),
            Self::Peer4 | Self::Peer6 => Some(Host(2)),
            Self::A4
            | Self::B4
            | Self::A6
            | Self::B6
            | Self::Block4
            | Self::Block6
            | Self::Service4
            | Self::Service6 => None,
        }
    }
}

/// A host on the external network. Each has a unique MAC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Host(pub(super) u8);

/// A host that owns an address, and how it answers requests for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) host: Host,
    pub(super) mac: MacKind,
    pub(super) reply: Reply,
}

impl Owner {
    /// Returns an owner with a virtual MAC and ordinary replies, like a switch in a redundant pair.
    pub(super) fn switch(host: Host) -> Self {
        Self {
            mac: MacKind::VirtualMac,
            ..Self::with_defaults(host)
        }
    }

    /// Returns an owner with the host's own MAC and ordinary replies.
    pub(super) fn with_defaults(host: Host) -> Self {
        Self {
            host,
            mac: MacKind::OwnMac,
            reply: Reply::UnicastReplies,
        }
    }
}

/// The kind of MAC that an owner advertises in ARP and NDP. The Ethernet source is always the
/// host's own MAC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[expect(
    clippy::enum_variant_names,
    reason = "the names are keywords in the history syntax"
)]
pub(super) enum MacKind {
    OwnMac,
    /// A VRRP MAC, which moves with the address.
    VirtualMac,
    /// The MAC of another VRRP group.
    SecondVirtualMac,
    /// A multicast MAC, as used by load-balancing clusters.
    MulticastMac,
}

impl MacKind {
    pub(super) fn is_virtual(self) -> bool {
        matches!(self, Self::VirtualMac | Self::SecondVirtualMac)
    }
}

/// How a host refuses a ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Refusal {
    /// With a TCP reset from the ping's destination. The pings stand in for a client's segments,
    /// because only pings are timed.
    Resets,
    /// With "destination unreachable". A gateway sends it from an address of its own, which is
    /// link-local in IPv6.
    IcmpErrors,
    /// With a reply that is of no use to the pod, as a former primary database gives. The node
    /// cannot tell it from a good one.
    WrongAnswers,
}

/// How an owner replies to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[expect(
    clippy::enum_variant_names,
    reason = "the names are keywords in the history syntax"
)]
pub(super) enum Reply {
    UnicastReplies,
    /// Replies to the broadcast or all-nodes address.
    BroadcastReplies,
    /// Omits the link-layer option from NAs. ARP replies are unaffected.
    BareReplies,
}

/// A kind of unsolicited frame, sent as ARP or NDP depending on the address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum FrameKind {
    /// A gratuitous ARP request, or an unsolicited NA with the override flag.
    Announcement,
    /// A gratuitous ARP reply, or an unsolicited NA from the host's link-local address.
    GratuitousReply,
    /// A reply for the node's address, to the broadcast address or all nodes.
    BroadcastReply,
    /// An unsolicited reply sent to the node's MAC.
    UnicastReply,
    /// An unsolicited NA without the override flag. Same as `Announcement` for IPv4.
    NoOverride,
    /// An unsolicited NA without a link-layer option. Same as `Announcement` for IPv4.
    NoLinkLayer,
    /// An ARP probe (RFC 5227), or an NS for duplicate address detection.
    Probe,
    /// A broadcast request or multicast NS for the node's address.
    RequestForNode,
    /// Like `RequestForNode`, but sent to the node's MAC.
    UnicastRequest,
    /// A request for a third host.
    RequestForOther,
}
