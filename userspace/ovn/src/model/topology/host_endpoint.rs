//! Describes how the host attaches to a bridge. This is normally the bridge's local port, but on a
//! DPU it is a function representor (OKEP-6691, "Generalizing for DPU mode").

use std::sync::Arc;

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::ids::Port;
use serde::Serialize;

/// The bridge port that connects to the host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum HostEndpoint {
    /// The bridge's local port.
    #[default]
    Local,
    /// Any other port: the representor of a DPU's host, or of an accelerated gateway interface. This
    /// isn't considered an ingress port, because its traffic originates on this node.
    Representor {
        /// The interface name.
        name: Arc<str>,
        /// The OpenFlow port number.
        ofport: OfPort,
    },
}

impl HostEndpoint {
    /// Returns the representor name, or `None` if the host uses the local port.
    #[must_use]
    pub const fn representor(&self) -> Option<&Arc<str>> {
        match self {
            Self::Local => None,
            Self::Representor { name, .. } => Some(name),
        }
    }
}

/// Returns the OpenFlow port for `host`.
#[must_use]
pub const fn host_port(host: &HostEndpoint) -> Port {
    match host {
        HostEndpoint::Local => Port::Local,
        HostEndpoint::Representor { ofport, .. } => Port::Number(*ofport),
    }
}
