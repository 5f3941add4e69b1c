//! Flows and what they do.

#[cfg(test)]
mod tests;

use std::fmt;

use serde::ser::SerializeStruct;

use crate::{Cookie, LearnReply, Match, Port};

/// One step of what a flow does with a frame.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// To one port, whatever its no-flood flag says.
    Output(Port),
    /// What a learning switch does: learn the source, forward or flood.
    Normal,
    /// To every port but the ingress and the no-flood ones.
    Flood,
    /// Removes the outermost VLAN tag. The flow must match a VLAN.
    PopVlan,
    /// A packet-in to the connections with this controller ID ([`Switch::watch_frames`](crate::Switch::watch_frames)).
    Controller {
        /// The ID; 0 is that of connections that set none, and cannot be written here.
        id: u16,
        /// How many bytes of the frame are wanted. Open vSwitch may copy more.
        max_len: u16,
    },
    /// The same behind a meter, which drops copies above [`PACKET_IN_RATE`](crate::PACKET_IN_RATE) in the
    /// datapath. [`Switch::change_flows`](crate::Switch::change_flows) adds the meter.
    MeteredController {
        /// As of [`Action::Controller`].
        id: u16,
        /// As of [`Action::Controller`].
        max_len: u16,
        /// The meter's number.
        meter: u32,
    },
    /// What another table does with the frame.
    Resubmit(u8),
    /// A flow for the reply.
    Learn(LearnReply),
    /// Any action that this program reads but never writes, as ovs-ofctl prints it.
    Other(Box<str>),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Output(Port::Number(number)) => write!(f, "output:{number}"),
            Self::Output(Port::Local) => f.write_str("LOCAL"),
            Self::Normal => f.write_str("NORMAL"),
            Self::Flood => f.write_str("FLOOD"),
            // ovs-ofctl takes this name in every OpenFlow version, and prints it in 1.0.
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

/// A flow as it is wanted or installed.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Flow {
    /// Its owner.
    pub cookie: Cookie,
    /// The table that it is in.
    pub table: u8,
    /// Its priority: the highest that matches wins.
    pub priority: u16,
    /// Which frames it takes.
    pub matches: Match,
    /// What it does with them, in order; nothing means drop.
    pub actions: Vec<Action>,
}

/// What identifies a flow (ovs-ofctl(8): adding a flow with the same table, priority and
/// match replaces the one that is there, whatever its cookie).
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FlowKey {
    /// The table, first so that keys sort as the pipeline runs.
    pub table: u8,
    /// The priority.
    pub priority: u16,
    /// The match.
    pub matches: Match,
}

impl Flow {
    /// The flow's identity.
    #[must_use]
    pub fn key(&self) -> FlowKey {
        FlowKey {
            table: self.table,
            priority: self.priority,
            matches: self.matches.clone(),
        }
    }

    /// The actions as ovs-ofctl writes them.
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
    /// The flow in the syntax of ovs-ofctl(8), as `add-flow` takes it.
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
    /// An object of `cookie`, `table`, `priority`, `match` and `actions`, the last two as text.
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

/// A flow that a switch reports, with what it has counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstalledFlow {
    /// The flow.
    pub flow: Flow,
    /// Frames that it took.
    pub packets: u64,
    /// Bytes of these frames.
    pub bytes: u64,
}
