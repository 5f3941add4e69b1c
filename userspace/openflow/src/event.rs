//! Events that a bridge sends asynchronously: flow updates, port status changes and packet-ins.

use crate::{description::PortDescription, flow::Flow, ids::Port};

/// An update from a flow monitor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FlowEvent {
    /// A flow was added.
    Added(Flow),
    /// A flow was deleted. Holds its last state.
    Deleted(Flow),
    /// A flow's actions or cookie changed. Holds its new state.
    Modified(Flow),
    /// The bridge's update queue is full. Deletions are still reported, but additions and
    /// modifications are deferred until just before [`FlowEvent::Resumed`], when each affected flow
    /// is reported once in its latest state.
    Paused,
    /// The bridge has caught up after [`FlowEvent::Paused`].
    Resumed,
}

/// A port status message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PortEvent {
    /// A port was added.
    Added(PortDescription),
    /// A port was deleted. Holds its last state.
    Deleted(PortDescription),
    /// A port's flags or link state changed. Holds its new state.
    Modified(PortDescription),
}

/// A packet-in from an [`Action::Controller`](crate::flow::Action::Controller).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrameCopy {
    /// The frame's ingress port.
    pub in_port: Port,
    /// The frame, starting at the Ethernet header. May be truncated.
    pub bytes: Vec<u8>,
}
