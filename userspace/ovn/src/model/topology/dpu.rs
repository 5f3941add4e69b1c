//! Finds the host's representor and the uplink among the ports of a DPU's bridge.

use std::net::Ipv4Addr;

use super::{IngressPort, SkipReason, bridge_ports::BridgeView, host_endpoint::HostEndpoint};
use crate::model::representor::Representors;

/// The settings by which an agent on a DPU finds its host's bridge ports and IP address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dpu {
    /// The interfaces that lead to the host.
    pub representors: Representors,
    /// The host's address (`k8s.ovn.org/primary-dpu-host-addr`), for the default network's bridge. If `None`, and on
    /// other bridges, the IPv4 addresses of the source's external port are used.
    pub address: Option<Ipv4Addr>,
}

impl Dpu {
    /// The bridge's port that leads to the host, and the name of the bridge's uplink. `is_default` is true for the
    /// default network's bridge.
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
                "{name} is its uplink (by external_ids:bridge-uplink, or by the bridge's name) \
                 and the host's representor (by --host-representor): they must be different \
                 ports"
            )));
        }
        Ok((HostEndpoint::Representor { name, ofport }, uplink))
    }
}
