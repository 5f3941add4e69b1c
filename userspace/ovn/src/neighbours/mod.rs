//! The neighbour table, which decides the MAC of each address on one bridge.
//!
//! Frames, traffic, rows and time go in. Probes and decisions come out, as [`Update`]s. The mirror,
//! the static bindings, the redirects and the resolver's cache follow the decisions.
//!
//! | module | purpose |
//! | --- | --- |
//! | `states` | the list of states |
//! | `transitions` | the table of transitions |
//! | `table` | applies events, and runs the timers |
//! | `entry` | an address's state, and the records from which probes are scheduled |
//! | `ranking` | which MAC to ask, and which to take |
//! | `replaced` | when a replaced MAC is probed, and may come back |
//! | `checks` | when healing probes a MAC, and how urgently |
//! | `next_hops` | finds the next hops behind a MAC, and probes them periodically |
//!
//! An *answer* is IP return traffic, and a *reply* is an ARP reply or NA. Only a reply proves that
//! a MAC is there, and only an answer proves that it serves.

mod checks;
mod entry;
mod inputs;
mod next_hops;
mod outputs;
mod ranking;
mod replaced;
mod states;
mod table;
mod transitions;

pub(crate) use self::{
    inputs::end_of_delay,
    outputs::{FRAME_GAP_MS, REPLY_WINDOW_MS},
};
pub use self::{
    inputs::{Event, OtherClaim, Path, StaticBinding, Stray, Traffic, View},
    outputs::{Class, Decision, Move, Probe, Rank, Target, Trigger, Update},
    table::NeighbourTable,
};
