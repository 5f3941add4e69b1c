//! Decides which of a bridge's ports is the host's, and which is the uplink.
//!
//! Steering pins the node's MAC to the host's port, so a wrong choice cuts the host off. The port
//! that ovnkube-node uses therefore comes first, and a bridge in doubt is left out.

use std::collections::BTreeSet;

use neighsteer_common::ids::Mac;
use neighsteer_contract::words::names;
use neighsteer_openflow::ids::Port;

use super::{Dpu, HostEvidence, IngressPort, SkipReason, bridge_ports::BridgeView};
use crate::model::topology::host_endpoint::HostEndpoint;

/// The inputs of the decision for one bridge. `LOCAL` goes by the bridge's name.
pub(super) struct HostChoice<'v, 'a> {
    pub(super) view: &'v BridgeView<'a>,
    pub(super) dpu: Option<&'v Dpu>,
    /// Whether this is the default network's bridge.
    pub(super) is_default: bool,
    /// The MAC that the host shares with the gateway routers.
    pub(super) mac: Mac,
    /// Whether nothing is steered, so that ovnkube-node's flows can settle a contradiction.
    pub(super) only_observes: bool,
}

impl<'a> HostChoice<'_, 'a> {
    /// Whether the databases leave the host's port open. On most nodes they do not, and the bridge
    /// need not be read.
    pub(super) fn needs_evidence(&self) -> bool {
        self.dpu.is_some() || !self.local_has_node_mac() || self.has_other_ports()
    }

    /// Returns the host's port and the uplink's name. Without `evidence`, only the databases, sysfs
    /// and the settings decide.
    pub(super) fn ports(
        &self,
        evidence: Option<&HostEvidence>,
    ) -> Result<(HostEndpoint, &'a str), SkipReason> {
        let host = match evidence {
            Some(evidence) => self.confirmed_port(evidence),
            None => self.expected_port(),
        };
        let host = host.map_err(SkipReason::NoRepresentor)?;
        if host == self.local() {
            return Ok((HostEndpoint::Local, self.uplink(None)?));
        }
        let IngressPort { name, ofport } = self.view.ingress_port(host)?;
        let uplink = self.uplink(Some(host))?;
        if uplink == host {
            return Err(SkipReason::NoUplink(format!(
                "{name} is its uplink (by external_ids:bridge-uplink, or by the bridge's name) \
                 and the host's representor (by --host-representor, or by ovnkube-node's flows): \
                 they must be different ports"
            )));
        }
        Ok((HostEndpoint::Representor { name, ofport }, uplink))
    }

    fn local(&self) -> &'a str {
        &self.view.bridge.name
    }

    fn local_has_node_mac(&self) -> bool {
        self.view.mac() == Some(self.mac)
    }

    /// Whether the bridge has a port besides `LOCAL`, the uplink and patch ports.
    fn has_other_ports(&self) -> bool {
        let uplink = self.uplink(None).ok();
        let mut ports = self.view.non_patch_ports();
        ports.any(|port| port != self.local() && Some(port) != uplink)
    }

    fn uplink(&self, host: Option<&str>) -> Result<&'a str, SkipReason> {
        self.view.uplink(|port| {
            Some(port) == host
                || self
                    .dpu
                    .is_some_and(|dpu| dpu.representors.faces_host(port))
        })
    }

    /// The port that the mode, `--host-representor` and sysfs suggest.
    fn expected_port(&self) -> Result<&'a str, String> {
        let Some(dpu) = self.dpu else {
            return Ok(self.local());
        };
        let ports = self.view.device_ports();
        dpu.representors
            .choose_host_port(self.local(), self.is_default, &ports)
    }

    fn is_configured(&self) -> bool {
        self.dpu.is_some_and(|dpu| {
            let configured = dpu.representors.configured();
            configured
                .for_bridge(self.local(), self.is_default)
                .is_some()
        })
    }

    /// The port that the evidence names, unless the settings contradict it.
    fn confirmed_port(&self, evidence: &HostEvidence) -> Result<&'a str, String> {
        let Some(port) = self.port_in_use(evidence)? else {
            return self.only_likely_port(evidence.learned);
        };
        if self.only_observes {
            // The flows can settle a contradiction, but not a name that the bridge does not have.
            if self.is_configured() {
                self.expected_port()?;
            }
            return Ok(port);
        }
        if self.dpu.is_some() && port == self.local() {
            let reason = "the host is on the bridge's own port, but --mode dpu expects a \
                representor: use --mode full, or run ovnkube-node with --ovnkube-node-mode dpu";
            return Err(reason.to_owned());
        }
        if self.is_configured() {
            let configured = self.expected_port()?;
            if configured != port {
                return Err(format!(
                    "the bridge delivers the host's packets to {port}, but --host-representor \
                     names {configured}: correct or remove --host-representor"
                ));
            }
        }
        Ok(port)
    }

    /// The one port that the flows and the FDB name, or `None` if they name none.
    fn port_in_use(&self, evidence: &HostEvidence) -> Result<Option<&'a str>, String> {
        let mut in_flows = BTreeSet::new();
        for port in &evidence.flows {
            in_flows.insert(self.name(*port).ok_or_else(|| {
                format!(
                    "ovnkube-node's flows send the host's packets to port {port}, which no longer \
                     leads to the host: restore that port, or restart ovnkube-node"
                )
            })?);
        }
        let uplink = self.uplink(in_flows.first().copied()).ok();
        let mut in_fdb: BTreeSet<_> = evidence
            .fdb
            .iter()
            .filter_map(|port| self.name(*port))
            .filter(|port| Some(*port) != uplink)
            .collect();

        // `LOCAL` with another MAC discards the node's packets, so it is no rival to a representor.
        // ovnkube-node v1.1 and neighsteer 0.6.0 put the entry there regardless.
        if !self.local_has_node_mac() {
            if self.dpu.is_some() {
                in_flows.remove(self.local());
            }
            in_fdb.remove(self.local());
        }

        if self.only_observes && !in_flows.is_empty() {
            in_fdb.clear();
        }
        let ports = &in_flows | &in_fdb;
        if ports.len() > 1 {
            let setting = match self.dpu {
                Some(_) => "its representor of the host",
                None => "its --gateway-interface or --gateway-accelerated-interface",
            };
            return Err(format!(
                "ovnkube-node's flows and the static FDB entry for {} name different ports for the \
                 host ({}): restart ovnkube-node, which points both to {setting}",
                self.mac,
                names(ports)
            ));
        }
        Ok(ports.first().copied())
    }

    /// The expected port of a bridge without evidence, if it has no rival. A wrong guess could keep
    /// a starting ovnkube-node from reaching the API server, and so from ever correcting it.
    fn only_likely_port(&self, learned: Option<Port>) -> Result<&'a str, String> {
        let port = self.expected_port()?;
        let Some(dpu) = self.dpu else {
            if self.local_has_node_mac() || !self.has_other_ports() {
                return Ok(port);
            }
            return Err(format!(
                "its own port does not have the node's MAC {}, and no flow or static FDB entry \
                 names the host's port yet: check ovs-vswitchd, and ovnkube-node, whose \
                 --gateway-interface or --gateway-accelerated-interface decides",
                self.mac
            ));
        };
        let pfs = dpu.representors.tied_pfs(&self.view.device_ports());
        // An observer pins no MAC, and must keep watching a bridge that has lost its flows.
        if pfs.len() <= 1 || self.is_configured() || self.only_observes {
            return Ok(port);
        }
        // A bridge without ovnkube-node has no other evidence than the host's own frames.
        let sender = learned.and_then(|port| self.name(port));
        sender.filter(|port| pfs.contains(port)).ok_or_else(|| {
            format!(
                "the host may be behind any of {}, and no flow or FDB entry names one yet: wait \
                 for ovnkube-node, or specify the port with --host-representor",
                names(pfs)
            )
        })
    }

    /// Returns `None` if the port does not exist, or leads to OVN.
    fn name(&self, port: Port) -> Option<&'a str> {
        match port {
            Port::Local => Some(self.local()),
            Port::Number(ofport) => self.view.non_ovn_port(ofport),
        }
    }
}
