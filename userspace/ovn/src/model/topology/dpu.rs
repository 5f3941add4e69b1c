//! Identifies the host representor and the uplink on a DPU bridge.

use std::net::Ipv4Addr;

use super::{IngressPort, SkipReason, bridge_ports::BridgeView, host_endpoint::HostEndpoint};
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

impl Dpu {
    /// Returns the host-facing port and the uplink name. `is_default` is set for the default
    /// network's bridge.
    pub(super) fn ports<'a>(
        &self,
        view: &BridgeView<'a>,
        is_default: bool,
    ) -> Result<(HostEndpoint, &'a str), SkipReason> {
        let candidates = view.device_ports();
        let name = self
            .representors
            .choose_host_port(&view.bridge.name, is_default, &candidates)
            .map_err(SkipReason::NoRepresentor)?;
        let IngressPort { name, ofport } = view.ingress_port(name)?;
        let uplink = view.uplink(|name| self.representors.faces_host(name))?;
        if *uplink == *name {
            return Err(SkipReason::NoUplink(format!(
                "{name} is its uplink (by external_ids:bridge-uplink, or by the bridge's name) \
                 and the host's representor (by --host-representor): they must be different \
                 ports"
            )));
        }
        Ok((HostEndpoint::Representor { name, ofport }, uplink))
    }
}
