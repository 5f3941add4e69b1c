//! Detects and repairs stale MACs. All probes that the agent sends are scheduled here.
//!
//! | module | purpose |
//! | --- | --- |
//! | `healer` | the per-bridge state machine and entry point |
//! | `prober` | schedules, retransmits and rate-limits probes |
//! | `neighbours` | neighbour unreachability detection (RFC 4861, 7.3) for the gateway routers |
//! | `history` | decides when a neighbour may be probed again |
//! | `replies` | picks the correct MAC from the replies to a probe |
//! | `egress_ips` | announces this node's EgressIPs |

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
    inputs::{Node, OtherClaim, Path, ReplyKind, Requester, SendResult, Traffic},
    outputs::{Frame, Outcome, Output, Repair, SilentEgressIp, Via},
};
