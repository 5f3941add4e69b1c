//! What can happen on the external network and on the node, step by step.

use std::collections::BTreeSet;
use std::ops::Range;

use clap::ValueEnum;

/// The UDNs of most histories. Few enough that OVN's meter lets several fanned-out frames a second pass.
pub(super) const USUAL_UDNS: u8 = 3;
/// The maximum number of UDNs of a history: the meter still lets one fanned-out frame pass.
pub(super) const MAX_UDNS: u8 = 20;
/// The packets that OVN buffers for a neighbour.
pub(super) const BUFFERED: u8 = 4;
/// The maximum number of connections of a pod to one address, as in a database client's pool.
pub(super) const MAX_CONNECTIONS: u8 = 20;
/// The addresses of a block.
pub(super) const BLOCK: u16 = 256;
/// The distance between the addresses of a block that pods send to.
const BLOCK_STRIDE: usize = 17;
/// Hosts on the external network, numbered from 1.
pub(super) const HOSTS: u8 = 4;
/// ovnkube's `mac_binding_age_threshold`. No history lasts until OVN's first probe, at 3/16 of it.
pub(super) const USUAL_THRESHOLD: u32 = 300;

/// The default network, whose router is the source.
pub(super) const SOURCE: u8 = 0;

/// Networks by their number.
pub(super) type Networks = BTreeSet<u8>;

/// A sequence of steps. It begins with no rows and no agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// `mac_binding_age_threshold` in seconds.
    pub(super) threshold: u32,
    /// The networks besides the default one.
    pub(super) udns: u8,
    /// Whether a fabric is between the node and the hosts. It replies to every request with its own MAC, and
    /// carries only what is sent to that.
    pub(super) fabric: bool,
    /// Whether the bridge has so many localnet ports that a broadcast exceeds the resubmit limit.
    pub(super) crowd: bool,
    pub(super) steps: Vec<Step>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            threshold: USUAL_THRESHOLD,
            udns: USUAL_UDNS,
            fabric: false,
            crowd: false,
            steps: Vec::new(),
        }
    }
}

impl History {
    /// Whether OVN's own timers age and probe rows while it is played.
    pub(super) fn has_timers(&self) -> bool {
        self.threshold < USUAL_THRESHOLD
    }

    /// Histories can share a lab if this is equal.
    pub(super) fn size(&self) -> (u8, bool) {
        (self.udns, self.crowd)
    }

    /// The addresses that its steps name.
    pub(super) fn addresses(&self) -> BTreeSet<Address> {
        self.steps.iter().filter_map(Step::address).collect()
    }

    /// Returns a copy with only the steps that `wanted` accepts.
    pub(super) fn keeping(&self, wanted: impl Fn(usize, &Step) -> bool) -> Self {
        let steps = self.steps.iter().enumerate();
        let kept = steps.filter(|(index, step)| wanted(*index, step));
        Self {
            steps: kept.map(|(_, step)| step.clone()).collect(),
            ..*self
        }
    }
}

/// One event. Every step is valid after any other, so that the shrinker may leave any out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Happens on the lab with the agent only.
    Agent(AgentStep),
    /// ovnkube replaces all flows of the bridge.
    ReplaceFlows,
    /// From now on, ovnkube replaces the flows at this rate per second.
    Churn(u8),
    /// A host becomes the only owner of an address, and sends nothing.
    Move(Address, Owner),
    /// A host becomes one more owner of an address, and sends nothing.
    Share(Address, Owner),
    /// A host becomes one more owner of an address, and the owners reply to broadcast requests in turn, as with GLBP.
    Balance(Address, Host),
    /// A host replies to broadcast requests for an address after the owner, and drops its packets, as a firewall with proxy ARP may.
    Proxy(Address, Host),
    /// A host gives up an address, as its owner or its proxy.
    Leave(Address, Host),
    /// A host sends one frame. Only probes come from a host that does not own the address.
    Send(Address, Host, Form),
    /// A host sends one frame with an address that it does not own as the sender.
    Stray(Address, Host, Form),
    /// Another host and the owner announce the address in turn for some seconds, the owner last.
    Dispute(Address, Host, u8),
    /// Pods send an echo request on this number of connections each at the same moment, and retry each second as ping(8) does.
    Ping(Address, Networks, u8),
    /// Pods send five echo requests a second for some seconds.
    Talk(Address, Networks, u8),
    /// Pods try a TCP connection for some seconds. Every host filters its port.
    Connect(Address, Networks, u8),
    /// Routers get a route to another node's pods, as with BGP and no overlay. Then that node shuts down.
    Drain(Address),
    /// The routers' rows are deleted, as northd deletes rows that have aged.
    Age(Address, Networks),
    /// The routers that have no row get one with the owner's MAC. By requests, OVN's meter would need minutes for a block.
    Learn(Address, Networks),
    /// From now on other hosts send each other this number of broadcast requests a second.
    Noise(u16),
    /// Nothing happens for some seconds.
    Wait(u8),
}

impl Step {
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
            | Self::Drain(address)
            | Self::Send(address, ..)
            | Self::Stray(address, ..)
            | Self::Proxy(address, _)
            | Self::Dispute(address, ..)
            | Self::Ping(address, ..)
            | Self::Learn(address, _)
            | Self::Talk(address, ..)
            | Self::Age(address, _) => Some(*address),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum AgentStep {
    /// Afterwards an agent steers, whatever came before.
    Start,
    /// SIGKILL.
    Kill,
    /// SIGSTOP, until the next step that starts or ends the agent.
    Freeze,
    /// The agent alone loses its southbound connection, until the next step that starts or ends the agent.
    LoseDatabase,
    /// Another client takes the agent's southbound lock, for as long.
    LoseLock,
    /// SIGTERM.
    Stop,
    Pause,
    Resume,
    /// A restart with `--steer=false`.
    SteerOff,
    /// SIGTERM, and `neighsteer cleanup`.
    Cleanup,
    /// Waits until the steering flows of a dead agent are gone.
    Expire,
}

/// The agent after some steps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Agent {
    /// The agent has not started, or has removed its flows and static bindings.
    #[default]
    Absent,
    Running,
    Paused,
    /// The agent has exited, is frozen or cannot mirror, and its steering flows may still be there.
    Dead,
    /// A dead agent's steering flows have expired. Its static bindings remain.
    Expired,
}

impl Agent {
    pub(super) fn after(self, step: AgentStep) -> Self {
        match (self, step) {
            (_, AgentStep::Start) | (Self::Paused, AgentStep::Resume) => Self::Running,
            (Self::Running, AgentStep::Pause) => Self::Paused,
            (
                Self::Running,
                AgentStep::Kill
                | AgentStep::Freeze
                | AgentStep::LoseDatabase
                | AgentStep::LoseLock
                | AgentStep::Stop,
            ) => Self::Dead,
            (Self::Dead, AgentStep::Expire) => Self::Expired,
            (Self::Paused, AgentStep::Kill | AgentStep::Stop)
            | (_, AgentStep::SteerOff | AgentStep::Cleanup) => Self::Absent,
            _ => self,
        }
    }
}

/// An address on the external network, by its role and family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Address {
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
    /// [`BLOCK`] addresses that move together, as those of a load balancer do.
    Block4,
    Block6,
    /// The load-balancer address of a service of the default network.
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
    pub(super) fn members(self) -> Range<u16> {
        0..if self.is_block() { BLOCK } else { 1 }
    }

    /// Returns the members that pods send to: 16 of a block, including the first and the last.
    pub(super) fn used_members(self) -> impl Iterator<Item = u16> {
        self.members().step_by(BLOCK_STRIDE)
    }

    /// The host that owns it before the first step.
    pub(super) fn first_owner(self) -> Option<Host> {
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

/// A host on the external network, with a MAC of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Host(pub(super) u8);

/// A host as the owner of one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) host: Host,
    pub(super) mac: MacKind,
    pub(super) reply: Reply,
}

impl Owner {
    /// Returns an owner with a virtual MAC and ordinary replies, as each switch of a pair has.
    pub(super) fn switch(host: Host) -> Self {
        Self {
            mac: MacKind::VirtualMac,
            ..Self::plain(host)
        }
    }

    /// Returns an owner with the host's own MAC and ordinary replies.
    pub(super) fn plain(host: Host) -> Self {
        Self {
            host,
            mac: MacKind::OwnMac,
            reply: Reply::UnicastReplies,
        }
    }
}

/// The MAC that an owner puts into ARP and NDP. The frame's source is always the host's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[expect(clippy::enum_variant_names, reason = "they are words of the text form")]
pub(super) enum MacKind {
    OwnMac,
    /// VRRP's, which moves with the address.
    VirtualMac,
    /// A load-balancing cluster's.
    MulticastMac,
}

/// How an owner replies to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[expect(clippy::enum_variant_names, reason = "they are words of the text form")]
pub(super) enum Reply {
    UnicastReplies,
    /// To the broadcast address, or to all nodes.
    BroadcastReplies,
    /// An NA without a link-layer option; ARP replies are ordinary.
    BareReplies,
}

/// A frame that a host sends unasked, as ARP or NDP by the family of the address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Form {
    /// A gratuitous ARP request; an unsolicited NA with the override flag.
    Announcement,
    /// A gratuitous ARP reply; an unsolicited NA from the host's link-local address.
    GratuitousReply,
    /// A reply for the node's address, to the broadcast address or all nodes.
    BroadcastReply,
    /// A reply to the node's MAC that nobody has requested.
    UnicastReply,
    /// An unsolicited NA without the override flag; for IPv4 an announcement.
    NoOverride,
    /// An unsolicited NA without a link-layer option; for IPv4 an announcement.
    NoLinkLayer,
    /// An ARP probe (RFC 5227); the NS of duplicate address detection.
    Probe,
    /// A broadcast request or multicast NS for the node's address.
    RequestForNode,
    /// The same to the node's MAC.
    UnicastRequest,
    /// A request for a third host.
    RequestForOther,
}
