//! Why a network cannot reach an address: follows a pod's packet to its gateway router, to the wire and back.
//!
//! Pure: OVN's rows, Open vSwitch's traces and the replies to a probe go in; checks come out, up to the first that fails.

mod check;
mod examination;
mod forwarding;
mod neighbor;
mod next_hops;
mod open_incidents;
mod probe_effects;
mod route;
#[cfg(test)]
mod tests;

use self::check::joined;
pub use self::{
    check::{Check, Outcome, Part, verdict},
    neighbor::{Agent, Egress, Evidence, OnWire, ReplyPath, StaticBinding, Steering},
    route::{Route, check_route},
};
#[doc(hidden)]
pub use self::{
    next_hops::explain_dead_next_hop,
    open_incidents::{CheckedPath, Hop},
    probe_effects::{RouterMacs, RowChange, changes_note, restored_note, unicast_only},
};
