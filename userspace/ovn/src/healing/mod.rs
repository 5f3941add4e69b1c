//! Heals stale MACs, and sends every probe of the agent.
//!
//! | file | job |
//! | --- | --- |
//! | `healer` | the entry point: evidence and time in, frames and results out |
//! | `prober` | the table of probes: retransmission, priority and the rate limit |
//! | `neighbours` | neighbour unreachability detection (RFC 4861, 7.3) for the gateway routers |
//! | `history` | when a neighbour may be probed again |
//! | `replies` | which MAC the routers must have after the replies to a probe |
//! | `egress_ips` | announcements of this node's EgressIPs |

mod egress_ips;
mod healer;
mod history;
mod inputs;
mod neighbours;
mod outputs;
mod prober;
mod replies;
#[cfg(test)]
mod tests;

pub use self::{
    healer::Healer,
    inputs::{Node, OtherClaim, Path, Requester, Traffic},
    outputs::{Frame, Outcome, Output, Repair, SilentEgressIp, Via},
};
