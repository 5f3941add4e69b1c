//! Which `Static_MAC_Binding` rows node IPs need: node IPs, followers and rows in, row operations out
//! (OKEP-6691, "Static MAC Bindings for Node IPs").
//!
//! Only rows that neighsteer wrote are replaced or deleted: see [`Owner`].
//!
//! Pure: rows, objects and instants go in, transactions come out. The driver holds the connection:
//!
//! 1. [`targets()`] says which ports matter; the monitor of `Static_MAC_Binding` ([`COLUMNS`]) has to
//!    cover them before [`StaticBindings::set_targets`] gets them, or rows that are there would be
//!    inserted again. [`wanted()`] says what they should hold: [`StaticBindings::set_wanted`].
//! 2. Rows by [`StaticBindings::upsert`] and [`StaticBindings::remove`], and [`StaticBindings::synced`] once
//!    all are known.
//! 3. After each event, [`StaticBindings::take_batch`] until there is none; once more at
//!    [`StaticBindings::next_deadline`].
//! 4. Each batch is one transaction (see [`writer`](crate::mirroring::writer)). Its outcome goes to
//!    [`StaticBindings::committed`] or [`StaticBindings::failed`], after the row changes that came
//!    before it.
//! 5. A lost connection is [`StaticBindings::disconnected`]; then again rows (what differs from before
//!    is enough) and [`StaticBindings::synced`].

mod address_claims;
mod confirm;
mod keep_or_delete;
mod known_ports;
mod machine;
mod mark;
mod node_failover;
mod recompute;
mod static_row;
mod static_settings;
mod static_status;
mod static_write;
mod strategy;
mod targets;
mod unmarked_rows;
mod wanted;
mod warning;
mod write_counters;

#[cfg(test)]
mod proptests;
#[cfg(test)]
mod tests;

pub use address_claims::Wanted;
#[doc(hidden)]
pub use confirm::Confirmations;
#[cfg(test)]
pub(crate) use keep_or_delete::Known;
pub use machine::{InTheWay, StaticBindings};
pub use mark::{Owner, marked_mac, marked_uuid};
pub use node_failover::{Failover, Failovers, Probe};
pub use recompute::{in_the_way, recompute};
pub use static_row::{COLUMNS, StaticRow, TABLE};
pub use static_settings::{Mode, Settings};
pub use static_status::Status;
pub use static_write::{Batch, Reason, RowOperation, RowWrite};
pub use strategy::{BOUND, Strategy, Why, northd_version, strategy};
pub use targets::{Target, Treatment, targets};
pub use unmarked_rows::claim_earlier;
pub use wanted::{BridgeBindings, OwnNode, WantedBindings, own_node, rows_wanted, wanted};
pub use warning::Warning;
pub use write_counters::{Counters, Writes};

pub use crate::model::masquerade::Masquerade;
#[cfg(not(without_released))]
pub use crate::released::statics::*;
