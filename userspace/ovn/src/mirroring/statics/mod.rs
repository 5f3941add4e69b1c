//! Maintains `Static_MAC_Binding` rows for node IPs on the followers (OKEP-6691, "Static MAC
//! Bindings for Node IPs").
//!
//! Only rows that neighsteer wrote are replaced or deleted: see [`Owner`].
//!
//! This module performs no I/O. The driver owns the connection, supplies rows, Kubernetes objects
//! and the current time, and sends the resulting transactions:
//!
//! 1. Find the relevant ports with [`targets()`]. To avoid duplicate inserts, make sure that the
//!    `Static_MAC_Binding` monitor ([`COLUMNS`]) covers them before calling
//!    [`StaticBindings::set_targets`]. Pass the result of [`wanted()`] to
//!    [`StaticBindings::set_wanted`].
//! 2. Supply rows with [`StaticBindings::upsert`] and [`StaticBindings::remove`], and call
//!    [`StaticBindings::on_synced`] once all are loaded.
//! 3. Call [`StaticBindings::take_batch`] until it returns `None`. Repeat after every event and at
//!    [`StaticBindings::next_deadline`].
//! 4. Send each batch as one transaction (see [`writer`](crate::mirroring::writer)). Apply any row
//!    changes that precede the reply, then call [`StaticBindings::on_commit`] or
//!    [`StaticBindings::on_failure`].
//! 5. If the connection drops, call [`StaticBindings::on_disconnect`]. After reconnecting, supply
//!    the rows that changed and call [`StaticBindings::on_synced`] again.
//!
//! Followers are the gateway routers that do not receive steered ARP and NDP traffic. The static
//! rows let them reach other nodes without resolving them first.

mod address_claims;
mod confirm;
mod keep_or_delete;
mod known_ports;
mod machine;
mod mark;
mod node_macs;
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
pub(crate) mod tests;

pub use address_claims::WantedBinding;
pub use confirm::Confirmations;
#[cfg(test)]
pub(crate) use keep_or_delete::StoredRow;
pub use machine::{ConflictingRow, StaticBindings};
pub use mark::{Owner, marked_mac};
pub use node_macs::{Failover, NodeChange, NodeMacs};
pub use recompute::{conflicting_rows, recompute};
pub use static_row::{COLUMNS, StaticRow, TABLE};
pub use static_settings::{Mode, Settings};
pub use static_status::Status;
pub use static_write::{Batch, Reason, RowOperation, RowWrite};
pub use strategy::{Strategy, StrategyReason, northd_version, scales_linearly, strategy};
pub use targets::{Target, Treatment, targets};
pub use unmarked_rows::claim_unmarked_rows;
pub use wanted::{BridgeBindings, OwnNode, WantedBindings, own_node, rows_wanted, wanted};
pub use warning::Warning;
