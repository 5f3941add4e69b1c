//! Copies the bindings that a group's source learns to the followers. They are rows of the southbound
//! `MAC_Binding` table (OKEP-6691, "MAC_Binding Propagation").
//!
//! Pure: rows and instants go in, transactions come out. The driver holds the connection:
//!
//! 1. [`Mirror::upsert`] for the monitored rows ([`COLUMNS`]), then [`Mirror::set_group`] with the routers
//!    of a bridge once the monitor covers their ports, then [`Mirror::synced`].
//! 2. After that and after each event, [`Mirror::take_batch`] until there is none; once more at
//!    [`Mirror::next_deadline`].
//! 3. Each batch is one transaction (see [`writer`](crate::mirroring::writer)). Its outcome goes to
//!    [`Mirror::committed`] or [`Mirror::failed`], after the row changes that came before it.
//! 4. A lost connection is [`Mirror::disconnected`]; then again rows (what differs from before is
//!    enough, with [`Mirror::remove`]) and [`Mirror::synced`].

mod admission;
mod batch;
mod clock;
mod compare;
mod counters;
mod decide;
mod group;
mod holds;
mod machine;
mod mode;
mod moves;
mod pace;
mod queue;
mod requests;
mod router_rows;
mod rows;
mod table;
mod types;

#[cfg(test)]
mod proptests;

pub use batch::{Batch, RowOperation, RowWrite};
pub use clock::{ClockState, ServerClock};
pub use compare::{Compared, RowState, compare, recompute};
pub use counters::{BadRows, Counters, Counts, Histogram};
pub use group::{GroupMembers, Member, Recipients};
pub use machine::{Mirror, NextHopMoved, Settings, Status};
pub use mode::{AUTO_MAX_ROWS, MirrorTo, Mode, ModeStatus, RequestDrops};
pub use moves::Moving;
pub use queue::QueueDepth;
pub(crate) use router_rows::RouterRows;
pub(crate) use rows::logical_port;
pub use rows::{BindingRow, COLUMNS, RowSkip, TABLE};
pub(crate) use table::Table;
pub use types::{Reason, Skip};

pub use crate::released::mirror::*;
