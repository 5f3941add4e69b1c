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
mod awaited_rows;
mod binding_row;
mod binding_store;
mod binding_write;
mod compare;
mod counters;
mod decide;
mod histogram;
mod machine;
mod members;
mod mirror_settings;
mod mirror_status;
mod mode;
mod neighbour_macs;
mod queue;
mod reasons;
mod regrouping;
mod repair_holds;
mod router_rows;
mod row_key;

#[cfg(test)]
mod proptests;

pub(crate) use binding_row::logical_port;
pub use binding_row::{BindingRow, COLUMNS, RowSkip, TABLE};
pub(crate) use binding_store::Table;
pub use binding_write::{Batch, RowOperation, RowWrite};
#[doc(hidden)]
pub use compare::compare_rows;
pub use compare::{Compared, RowState, recompute};
pub use counters::{BadRows, Counters, Counts};
#[cfg(not(without_released))]
pub(crate) use decide::plausible_timestamp;
pub use histogram::Histogram;
pub use machine::Mirror;
#[doc(hidden)]
pub use machine::MirrorSet;
pub use members::{GroupMembers, Member, Recipients};
pub use mirror_settings::Settings;
pub use mirror_status::{ClockState, Status};
pub use mode::{MirrorTo, Mode, ModeStatus};
pub(crate) use neighbour_macs::{MacEvent, Stray};
pub use neighbour_macs::{Moving, NextHopMoved};
pub use queue::QueueDepth;
pub use reasons::{Reason, Skip};
pub(crate) use router_rows::RouterRows;

#[cfg(not(without_released))]
pub use crate::released::mirror::*;
