//! Sends the probes that the [neighbour table](crate::neighbours) needs, repairs the rows that no
//! mirror writes, and announces this node's EgressIPs.
//!
//! | module | purpose |
//! | --- | --- |
//! | `healer` | the entry point for one bridge, which owns its neighbour table |
//! | `prober` | orders and retransmits probes |
//! | `frame_rate` | how many frames the node's own frames leave of a switch's limit |
//! | `meter_share` | how much of OVN's meter the replies may use without steering |
//! | `repairs` | corrects rows by replies to single routers, and reports finished repairs |
//! | `egress_ips` | finds out whose a silent EgressIP is, and announces this node's |

mod egress_ips;
mod frame_rate;
mod healer;
mod inputs;
mod meter_share;
mod outputs;
mod prober;
mod repairs;
#[cfg(test)]
mod tests;

pub(crate) use self::outputs::Output;
pub use self::{
    egress_ips::{Assignment, Assignments, ObjectNames, ObjectQuery, drops_announcements},
    healer::Healer,
    inputs::{Node, Peers, SendResult},
    outputs::{ForeignSource, Frame, Repair, SilentEgressIp, Via},
};
