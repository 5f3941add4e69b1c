//! Types for flows that match and set registers, like the ones in OVN's pipeline on the integration
//! bridge.

use std::collections::BTreeMap;

use crate::ids::Cookie;

/// Controller ID for packet-ins from the integration bridge.
pub(crate) const CONTROLLER_ID: u16 = 0x6e76;

/// A field that a [`PipelineFlow`] matches or sets without a mask.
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
    /// A masked or unsupported field. Cannot be encoded.
    Other,
}

/// The fields to match and their required values.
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
        /// The meter that rate-limits the packet-ins. The original packet is unaffected.
        meter: u32,
    },
    /// Skips all remaining actions; see [`ExtraAction::Exit`](crate::extra_action::ExtraAction::Exit).
    Exit,
    /// Deletes the flows with this table and cookie once no flow has this action; see
    /// [`ExtraAction::OwnsFlows`](crate::extra_action::ExtraAction::OwnsFlows).
    OwnsFlows(u8, Cookie),
}

/// A flow on the integration bridge.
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
    /// The flow's actions. Dumps only include `Set` and `Resubmit`, and flow monitors omit actions
    /// entirely.
    pub actions: Vec<PipelineAction>,
}

/// An event from a flow dump, a flow monitor or a packet-in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PipelineEvent {
    /// The flow is installed, or was added or modified.
    Present(PipelineFlow),
    /// The flow expired or was deleted by another connection.
    Deleted(PipelineFlow),
    /// A packet hit [`PipelineAction::PacketIn`]. Contains its Ethernet type and non-zero
    /// registers.
    PacketIn(Fields),
}
