//! Copies the bindings learnt by a group's source to its followers, as rows in the southbound
//! `MAC_Binding` table (OKEP-6691, "MAC_Binding Propagation").
//!
//! This module performs no I/O. The driver owns the connection, supplies rows and the current time,
//! and sends the resulting transactions:
//!
//! 1. Call [`Mirror::upsert`] for each monitored row ([`COLUMNS`]). Once the monitor covers the
//!    bridge's router ports, call [`Mirror::set_group`] and then [`Mirror::on_synced`].
//! 2. Call [`Mirror::take_batch`] until it returns `None`. Repeat after every event and at
//!    [`Mirror::next_deadline`].
//! 3. Send each batch as one transaction (see [`writer`](crate::mirroring::writer)). Apply any row
//!    changes that precede the reply, then call [`Mirror::on_commit`] or [`Mirror::on_failure`].
//! 4. If the connection drops, call [`Mirror::on_disconnect`]. After reconnecting, supply the rows
//!    that changed, using [`Mirror::remove`] for deletions, and call [`Mirror::on_synced`] again.

mod admission;
mod awaited_rows;
mod binding_row;
mod binding_store;
mod binding_write;
mod compare;
mod counters;
mod decide;
mod flaps;
mod histogram;
mod machine;
mod members;
mod mirror_settings;
mod mirror_status;
mod mode;
mod queue;
mod reasons;
mod regrouping;
mod repair_delays;
mod router_rows;
mod row_key;

#[cfg(test)]
mod proptests;

pub(crate) use binding_row::RowSkip;
pub(crate) use binding_row::logical_port;
pub use binding_row::{BindingRow, COLUMNS, TABLE};
pub use binding_store::Table;
#[cfg(test)]
pub(crate) use binding_write::Batch;
pub use binding_write::{RowOperation, RowWrite};
pub use compare::compare_rows;
pub use compare::{RowComparison, RowState, recompute};
pub use flaps::{FlappingNeighbour, NextHopMoved};
pub use machine::Mirror;
pub use machine::MirrorSet;
pub use members::{GroupMembers, Member, Recipients};
pub use mirror_settings::Settings;
pub use mirror_status::{ClockState, Status};
pub use mode::{MirrorTo, Mode, ModeStatus};
pub use reasons::{Reason, Skip};
pub use router_rows::RouterRows;
