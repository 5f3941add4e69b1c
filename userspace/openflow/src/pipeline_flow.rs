//! Flows that match and change registers, as those of OVN's pipeline on the integration bridge do.

use std::collections::BTreeMap;

use crate::Cookie;

/// Controller ID for packet-ins from the integration bridge.
pub(crate) const CONTROLLER_ID: u16 = 0x6e76;

/// A field that a [`PipelineFlow`] matches or changes as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    /// `metadata`.
    Metadata,
    /// `eth_dst`.
    EthDst,
    /// `eth_type`.
    EthType,
    /// `reg0` to `reg15`.
    Reg(u8),
    /// Any other or masked field. It cannot be written.
    Other,
}

/// A match: the value of each field.
pub type Fields = BTreeMap<Field, u64>;

/// An action of a [`PipelineFlow`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PipelineAction {
    /// Sets a field.
    Set(Field, u64),
    /// Resubmits the packet to a table.
    Resubmit(u8),
    /// Causes a [`PipelineEvent::PacketIn`].
    PacketIn {
        /// The meter that limits the packet-ins. The packet itself continues in any case.
        meter: u32,
    },
    /// [`ExtraAction::Exit`](crate::ExtraAction::Exit).
    Exit,
    /// [`ExtraAction::Owns`](crate::ExtraAction::Owns).
    Owns(u8, Cookie),
}

/// A flow of the integration bridge.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PipelineFlow {
    /// The flow's table.
    pub table: u8,
    /// The flow's priority.
    pub priority: u16,
    /// The flow's cookie.
    pub cookie: Cookie,
    /// The flow's match.
    pub fields: Fields,
    /// The flow's actions. A dump has only `Set` and `Resubmit`, and a flow monitor has none.
    pub actions: Vec<PipelineAction>,
}

/// What a dump, a flow monitor or a packet-in reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PipelineEvent {
    /// The flow is installed, or was added or modified.
    Present(PipelineFlow),
    /// The flow has expired, or another connection has deleted it.
    Deleted(PipelineFlow),
    /// A packet has run [`PipelineAction::PacketIn`]. The fields are its Ethernet type and the registers that are not 0.
    PacketIn(Fields),
}
