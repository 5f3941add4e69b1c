//! Asynchronous messages of a bridge: flow updates, port status and packet-ins.

use crate::{Flow, Port, PortDescription};

/// What became of a flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FlowEvent {
    /// It was added.
    Added(Flow),
    /// It was deleted; this is how it was.
    Deleted(Flow),
    /// Its actions or its cookie were changed; this is how it is.
    Modified(Flow),
    /// The bridge has more events than it may queue. Deletions come all the same; what is added or
    /// changed comes before [`FlowEvent::Resumed`], once and as it is by then.
    Paused,
    /// All queued events have been sent.
    Resumed,
}

/// An event of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PortEvent {
    /// It was added.
    Added(PortDescription),
    /// It was deleted; this is how it was.
    Deleted(PortDescription),
    /// Its flags or state changed; this is how it is.
    Modified(PortDescription),
}

/// The beginning of a frame that a flow handed over by [`Action::Controller`](crate::Action::Controller).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrameCopy {
    /// The port by which it came in.
    pub in_port: Port,
    /// Its bytes from the Ethernet header on.
    pub bytes: Vec<u8>,
}
