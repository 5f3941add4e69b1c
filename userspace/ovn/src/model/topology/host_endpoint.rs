//! Where the host is on a bridge: behind the bridge's own port, or on a DPU behind the representor of
//! one of its functions (OKEP-6691, "Generalizing for DPU mode").

use std::sync::Arc;

use serde::Serialize;

use crate::{ids::OfPort, openflow::Port};

/// The port of a bridge that the host is behind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum HostEndpoint {
    /// The bridge's own port.
    #[default]
    Local,
    /// On a DPU, the representor of the host. It is no ingress port, because its frames come from this node.
    Representor {
        /// The name of the representor's interface.
        name: Arc<str>,
        /// The representor's OpenFlow number on the bridge.
        ofport: OfPort,
    },
}

impl HostEndpoint {
    /// The representor's name; `None` if the host is behind the bridge's own port.
    #[must_use]
    pub const fn representor(&self) -> Option<&Arc<str>> {
        match self {
            Self::Local => None,
            Self::Representor { name, .. } => Some(name),
        }
    }
}

/// The port of a bridge that the host is behind.
#[must_use]
pub const fn host_port(host: &HostEndpoint) -> Port {
    match host {
        HostEndpoint::Local => Port::Local,
        HostEndpoint::Representor { ofport, .. } => Port::Number(*ofport),
    }
}
