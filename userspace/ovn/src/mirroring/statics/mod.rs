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

mod batch;
mod claims;
mod confirm;
mod counters;
mod earlier;
mod failover;
mod keep_or_delete;
mod machine;
mod mark;
mod masquerade;
mod ports;
mod recompute;
mod rows;
mod strategy;
mod targets;
mod wanted;
mod warning;

#[cfg(test)]
mod proptests;
#[cfg(test)]
mod tests;

pub use batch::{Batch, Reason, RowOperation, RowWrite};
pub use claims::Wanted;
#[doc(hidden)]
pub use confirm::Confirmations;
pub use counters::{Counters, Writes};
pub use earlier::claim_earlier;
pub use failover::{Failover, Failovers, Probe, Step};
#[cfg(test)]
pub(crate) use keep_or_delete::Known;
pub use machine::{InTheWay, Mode, Settings, StaticBindings, Status};
pub use mark::{Owner, marked_mac, marked_uuid};
pub use masquerade::Masquerade;
pub use recompute::{in_the_way, recompute};
pub use rows::{COLUMNS, StaticRow, TABLE};
pub use strategy::{BOUND, Strategy, Why, northd_version, rows_wanted, strategy};
pub use targets::{Target, Treatment, targets};
pub use wanted::{BridgeBindings, OwnNode, WantedBindings, own_node, wanted};
pub use warning::Warning;

pub use crate::released::statics::*;
