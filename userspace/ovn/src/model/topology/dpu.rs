//! What a DPU knows about its host.

use std::net::Ipv4Addr;

use crate::model::representor::Representors;

/// Describes the host's ports and IP address when the agent runs on a DPU.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dpu {
    /// The host-facing interfaces.
    pub representors: Representors,
    /// The host's address on the default bridge (`k8s.ovn.org/primary-dpu-host-addr`). Other
    /// bridges use the IPv4 addresses on the source's external port, as does the default bridge if
    /// this is `None`.
    pub address: Option<Ipv4Addr>,
}
