//! The neighbour table, which decides the MAC of each address on one bridge.
//!
//! Frames, traffic, rows and time go in. Probes and decisions come out, as [`Update`]s. The mirror,
//! the static bindings, the redirects and the resolver's cache follow the decisions.
//!
//! | module | purpose |
//! | --- | --- |
//! | `shared_rows` | stops sharing a row whose MAC gives a new follower no answer |
//! | `checks` | starts, continues and cancels healing's checks, and runs the timers |
//! | `table` | applies events, and reports what they change |
//! | `schedule` | when an address is probed next, and how urgently |
//! | `entry` | an address's state, and its records |
//! | `transitions`, `states` | the table of transitions, and the list of states |
//! | `candidates` | which MAC a check asks |
//! | `replaced` | when a MAC that has stopped replying may come back |
//! | `other_macs` | whether a second live MAC is known for an address |
//! | `next_hops` | the next hops behind a MAC, and when each is due |
//! | `outputs`, `inputs` | the types at the table's edge |
//!
//! Each module uses only those below it, except that the table holds the state of `shared_rows`.
//!
//! An *answer* is IP return traffic, and a *reply* is an ARP reply or NA. Healing keeps the MAC
//! that a Linux host would have: the announced one, for as long as it replies.

mod candidates;
mod checks;
mod entry;
mod inputs;
mod next_hops;
mod other_macs;
mod outputs;
mod replaced;
mod schedule;
mod shared_rows;
mod states;
mod table;
mod transitions;

pub use self::{
    candidates::MISSED_ANNOUNCEMENT_MS,
    inputs::{Announcement, Event, OtherClaim, Path, StaticBinding, Stray, Traffic, View},
    outputs::{Decision, Update},
    table::NeighbourTable,
};
pub(crate) use self::{
    inputs::Trigger,
    outputs::{Class, Move, Probe, Rank, Target},
};
pub(crate) use self::{
    inputs::end_of_delay,
    outputs::{FRAME_GAP_MS, LINUX_RETRANSMIT_MS, REPLY_WINDOW_MS},
};
