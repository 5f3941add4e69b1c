//! The flow and action types, and their formatting in ovs-ofctl syntax.

#[cfg(test)]
mod tests;

use std::fmt;

use serde::ser::SerializeStruct;

use crate::{
    ids::{Cookie, Port},
    learn::LearnReply,
    matching::Match,
};

/// One action of a flow.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Outputs to one port, even if that port has no-flood set.
    Output(Port),
    /// Acts as a learning switch: learns the source MAC, then forwards or floods.
    Normal,
    /// Outputs to every port except the ingress port and those with no-flood.
    Flood,
    /// Removes the outermost VLAN tag. The flow must match a VLAN.
    PopVlan,
    /// Sends a packet-in to the connections with this controller ID
    /// ([`Switch::watch_frames`](crate::switch::Switch::watch_frames)).
    Controller {
        /// The controller ID. Avoid 0, which is the default for every connection.
        id: u16,
        /// The number of frame bytes to include. Open vSwitch may send more.
        max_len: u16,
    },
    /// Like [`Action::Controller`], with a meter that drops packet-ins above
    /// [`PACKET_IN_RATE`](crate::packet_in_rate::PACKET_IN_RATE) in the datapath.
    /// [`Switch::change_flows`](crate::switch::Switch::change_flows) adds the meter.
    MeteredController {
        /// The controller ID, as in [`Action::Controller`].
        id: u16,
        /// The number of frame bytes to include, as in [`Action::Controller`].
        max_len: u16,
        /// The meter's ID.
        meter: u32,
    },
    /// Looks the frame up in this table, and runs the actions of the matching flow.
    Resubmit(u8),
    /// Learns a flow that forwards the reply to this ARP request or NS.
    Learn(LearnReply),
    /// Any other action or instruction, in ovs-ofctl syntax. Uncommon actions read from a bridge
    /// are shown as their type and raw bytes instead. Only the few that neighsteer itself uses can
    /// be sent to a bridge.
    Other(Box<str>),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Output(Port::Number(number)) => write!(f, "output:{number}"),
            Self::Output(Port::Local) => f.write_str("LOCAL"),
            Self::Normal => f.write_str("NORMAL"),
            Self::Flood => f.write_str("FLOOD"),
            // ovs-ofctl accepts this name in every OpenFlow version, and prints it for 1.0.
            Self::PopVlan => f.write_str("strip_vlan"),
            Self::Controller { id, max_len } => write!(f, "controller(max_len={max_len},id={id})"),
            Self::MeteredController { id, max_len, meter } => {
                write!(f, "controller(max_len={max_len},id={id},meter_id={meter})")
            }
            Self::Resubmit(table) => write!(f, "resubmit(,{table})"),
            Self::Learn(learn) => learn.fmt(f),
            Self::Other(text) => f.write_str(text),
        }
    }
}

/// An OpenFlow flow, desired or installed.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Flow {
    /// Identifies the flow's owner.
    pub cookie: Cookie,
    /// The flow's table.
    pub table: u8,
    /// The flow's priority. If several flows match a frame, the highest priority wins.
    pub priority: u16,
    /// The frames that the flow applies to.
    pub matches: Match,
    /// The actions, in order. An empty list drops the frame.
    pub actions: Vec<Action>,
}

/// Uniquely identifies a flow on a bridge. Adding a flow with the same table, priority and match
/// replaces the existing one regardless of its cookie; see ovs-ofctl(8).
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FlowKey {
    /// The table. Declared first so that keys sort in pipeline order.
    pub table: u8,
    /// The priority.
    pub priority: u16,
    /// The match.
    pub matches: Match,
}

impl Flow {
    /// Returns the flow's table, priority and match, which identify it on a bridge.
    #[must_use]
    pub fn key(&self) -> FlowKey {
        FlowKey {
            table: self.table,
            priority: self.priority,
            matches: self.matches.clone(),
        }
    }

    /// Formats the actions in ovs-ofctl syntax.
    #[must_use]
    pub fn actions_text(&self) -> String {
        if self.actions.is_empty() {
            return "drop".to_owned();
        }
        let actions: Vec<String> = self.actions.iter().map(ToString::to_string).collect();
        actions.join(",")
    }
}

impl fmt::Display for Flow {
    /// Formats the flow in the syntax accepted by `ovs-ofctl add-flow`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = if self.matches.is_empty() { "" } else { ", " };
        write!(
            f,
            "cookie={}, priority={}, table={}{comma}{}, actions={}",
            self.cookie,
            self.priority,
            self.table,
            self.matches,
            self.actions_text()
        )
    }
}

impl fmt::Debug for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Flow({self})")
    }
}

impl serde::Serialize for Flow {
    /// Serialises `table` and `priority` as numbers, and `cookie` (in hex), `match` and `actions`
    /// as strings.
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_struct("Flow", 5)?;
        object.serialize_field("cookie", &self.cookie.to_string())?;
        object.serialize_field("table", &self.table)?;
        object.serialize_field("priority", &self.priority)?;
        object.serialize_field("match", &self.matches.to_string())?;
        object.serialize_field("actions", &self.actions_text())?;
        object.end()
    }
}

/// An installed flow with its counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstalledFlow {
    /// The flow.
    pub flow: Flow,
    /// How many frames have matched the flow.
    pub packets: u64,
    /// The total size of the frames that have matched, in bytes.
    pub bytes: u64,
}
