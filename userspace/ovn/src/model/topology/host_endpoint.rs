//! Where the host is on a bridge: behind the bridge's own port, or on a DPU behind the representor of
//! one of its functions (OKEP-6691, "Generalizing for DPU mode").

use std::{net::Ipv4Addr, sync::Arc};

use serde::Serialize;

use super::{IngressPort, SkipReason, bridge_ports::BridgeView};
use crate::{ids::OfPort, model::representor::Representors};

/// The port of a bridge that the host is behind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum HostEndpoint {
    /// The bridge's own port.
    #[default]
    Local,
    /// A representor. Its frames do not come from outside the node: it is no external-ingress port.
    Representor {
        /// The interface.
        name: Arc<str>,
        /// Its number on the bridge.
        ofport: OfPort,
    },
}

impl HostEndpoint {
    /// The representor's name, if it is one.
    #[must_use]
    pub const fn representor(&self) -> Option<&Arc<str>> {
        match self {
            Self::Local => None,
            Self::Representor { name, .. } => Some(name),
        }
    }
}

/// What a DPU knows of its host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dpu {
    /// The interfaces that lead to the host.
    pub representors: Representors,
    /// The host's address from its Node object (`k8s.ovn.org/primary-dpu-host-addr`). If `None`,
    /// the IPv4 addresses of the source's external port are used.
    pub address: Option<Ipv4Addr>,
}

impl Dpu {
    /// A bridge's port that leads to the host, and the name of its uplink.
    pub(super) fn ports<'a>(
        &self,
        view: &BridgeView<'a>,
        is_default: bool,
    ) -> Result<(HostEndpoint, &'a str), SkipReason> {
        let outside = view.outside_ports();
        let name = self
            .representors
            .host_of(&view.bridge.name, is_default, &outside)
            .map_err(SkipReason::NoRepresentor)?;
        let IngressPort { name, ofport } = view.numbered(name)?;
        let uplink = view.uplink(|name| self.representors.faces_host(name))?;
        if *uplink == *name {
            return Err(SkipReason::NoUplink(format!(
                "{name} is its uplink (by external_ids:bridge-uplink, or by the bridge's name) and the \
                 host's representor (by --host-representor): one of them is another port"
            )));
        }
        Ok((HostEndpoint::Representor { name, ofport }, uplink))
    }
}
