//! Explains why a network cannot reach an address by following a pod's packet through its gateway
//! router, out to the wire and back.
//!
//! This module does no I/O. It takes OVN rows, Open vSwitch traces and probe replies, and returns a
//! list of checks that stops at the first failure.

mod check;
mod examination;
mod forwarding;
mod host_route;
mod neighbor;
mod next_hops;
mod open_incidents;
mod probe_rules;
mod route;
#[cfg(test)]
mod tests;

use self::check::comma_separated;
pub use self::{
    check::{Check, Part, verdict},
    neighbor::{Agent, Egress, Evidence, OnWire, ReplyPath, StaticBinding, Steering},
    route::{Route, check_route},
};
pub use self::{
    host_route::HostRoute,
    neighbor::check_answers,
    next_hops::explain_dead_next_hop,
    open_incidents::{CheckedPath, Hop},
    probe_rules::{KnownMacs, Recipient, SeenByAgent},
};
