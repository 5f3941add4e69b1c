//! The `learn` action that forwards the reply to an ARP request or NS.

use std::fmt;

use crate::ids::Cookie;

/// A `learn` action (ovs-actions(7)) for an ARP request or NS. The learnt flow outputs the reply to
/// the request's ingress port.
///
/// The learnt flow matches only the low ten bits of the target address, which caps the number of
/// learnt flows at 1,024 per request kind. The action's own `limit` would not work, because it
/// ignores requests sent by a controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LearnReply {
    /// Whether the action is for ARP requests or NS.
    pub request: Request,
    /// The table to add the learnt flow to.
    pub table: u8,
    /// The learnt flow's cookie. The switch deletes learnt flows once the last flow with this
    /// action is removed (`delete_learned`).
    pub cookie: Cookie,
    /// The learnt flow expires this many seconds after the last matching request.
    pub hard_timeout: u16,
}

/// The type of neighbour request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// An ARP request.
    Arp,
    /// A neighbour solicitation.
    Ndp,
}

impl fmt::Display for LearnReply {
    /// Writes the action as ovs-ofctl prints it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reply = match self.request {
            Request::Arp => "eth_type=0x806,arp_op=2,NXM_OF_ARP_SPA[0..9]=NXM_OF_ARP_TPA[0..9]",
            Request::Ndp => "eth_type=0x86dd,nw_proto=58,icmpv6_type=136,NXM_NX_ND_TARGET[0..9]",
        };
        write!(
            f,
            "learn(table={},hard_timeout={},delete_learned,cookie={},{reply},output:NXM_OF_IN_PORT[])",
            self.table, self.hard_timeout, self.cookie
        )
    }
}

impl LearnReply {
    /// Parses the exact [`Display`](fmt::Display) format. Returns `None` for anything else.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let LearnArguments {
            table,
            cookie,
            hard_timeout,
        } = LearnArguments::parse(text)?;
        let learn = Self {
            request: if text.contains("arp_op") {
                Request::Arp
            } else {
                Request::Ndp
            },
            table,
            cookie,
            hard_timeout,
        };
        if learn.to_string() == text {
            Some(learn)
        } else {
            None
        }
    }
}

/// The arguments that our `learn` actions have in common.
pub(crate) struct LearnArguments {
    pub(crate) table: u8,
    pub(crate) cookie: Cookie,
    pub(crate) hard_timeout: u16,
}

impl LearnArguments {
    /// Extracts the arguments from a formatted `learn` action.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let value = |name: &str| {
            let (_, rest) = text.split_once(name)?;
            rest.split(',').next()
        };
        Some(Self {
            table: value("(table=")?.parse().ok()?,
            cookie: Cookie(u64::from_str_radix(value(",cookie=0x")?, 16).ok()?),
            hard_timeout: value(",hard_timeout=")?.parse().ok()?,
        })
    }
}
