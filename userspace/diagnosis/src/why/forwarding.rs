//! Checks whether the bridge's FDB had the neighbour on the correct port before the probe was sent.
//!
//! The FDB is the bridge's MAC learning table. It only matters for packets that hit the `NORMAL`
//! action.

use std::sync::Arc;

use neighsteer_common::ids::Mac;

use super::{Check, Evidence, Part};

impl Evidence<'_> {
    pub(super) fn check_forwarding(&self) -> Check {
        let ip = self.neighbor;
        let bridge = &self.group.bridge;
        if let Some((problem, advice)) = self.group.describe_mac_mismatch() {
            return Part::Forwarding.failed(format!("{bridge}: {problem}"), advice);
        }
        let Some(mac) = self.actual_mac().or(self.bound_mac().map(|(mac, _)| mac)) else {
            return Part::Forwarding.note(format!(
                "the MAC of {ip} is unknown, so it cannot be looked up on {bridge}"
            ));
        };
        if let Some(check) = self.check_stale_entry(mac) {
            return check;
        }

        let mut external_ports = self
            .group
            .ingress_ports()
            .map(|port| &port.name)
            .chain(&self.group.other_ports)
            .chain([self.group.uplink_name()]);
        let fdb_port = &self.port;
        match fdb_port {
            Some(port) if external_ports.any(|name| name == port) => {
                Part::Forwarding.ok(format!("{bridge} has learnt {mac} on {port}"))
            }
            Some(port) => Part::Forwarding.failed(
                format!("{bridge} has learnt {mac} on {port}, which does not lead outside"),
                "find the pod or interface on this node that uses this MAC",
            ),
            None => self.check_missing_entry(mac),
        }
    }

    /// Returns the old and new ports if the probe reply arrived on a different port from the one in
    /// the FDB.
    fn port_change(&self) -> Option<(&Arc<str>, &Arc<str>)> {
        let old_port = self.port_before.as_ref()?;
        let new_port = if self.is_behind_uplink {
            self.group.uplink_name()
        } else {
            self.port.as_ref()?
        };
        if old_port != new_port {
            Some((old_port, new_port))
        } else {
            None
        }
    }

    /// Reports an FDB entry that pointed to the wrong port before the probe.
    fn check_stale_entry(&self, mac: Mac) -> Option<Check> {
        let ip = self.neighbor;
        let bridge = &self.group.bridge;
        let (old_port, new_port) = self.port_change()?;
        let is_localnet = self
            .group
            .secondary
            .iter()
            .any(|port| port.name == *old_port);
        let port_prefix = if is_localnet {
            "the localnet port "
        } else {
            ""
        };
        let description = format!(
            "the FDB of {bridge} had {mac} on {port_prefix}{old_port}, but {ip} answers from behind \
             {new_port}"
        );
        if !self.egress.hits_normal {
            return Some(Part::Forwarding.note(format!(
                "{description}: packets forwarded by NORMAL were lost, but this router's packets \
                 bypass NORMAL"
            )));
        }
        let entry_was_corrected = self.port.as_ref() == Some(new_port);
        let advice = if entry_was_corrected {
            "the probe has corrected the entry; make sure that a machine sends a RARP frame or \
             announces its address after it migrates"
                .to_owned()
        } else {
            format!(
                "the reply has not corrected the entry: `ovs-appctl fdb/show {bridge}` shows \
                 whether it is static, and `neighsteer trace` whether replies hit the NORMAL \
                 action"
            )
        };
        Some(Part::Forwarding.failed(description, advice))
    }

    /// Decides whether the lack of an FDB entry for `mac` causes harmful flooding.
    fn check_missing_entry(&self, mac: Mac) -> Check {
        let bridge = &self.group.bridge;
        let reply = self.reply;
        let reaches_this_router = reply.router;
        let reaches_source = reply.source;
        let flow_prevents_learning = !reply.hits_normal && !mac.is_multicast();
        // Up to v1.3, ovnkube-node floods every NA, so even a healthy bridge never learns a virtual
        // router's MAC that way.
        let is_ovnkube_flow = self.is_managers_flow;
        let is_flooding_expected = is_ovnkube_flow && !reply.is_over_limit;
        let flow_suffix = self
            .reply_flow
            .as_ref()
            .map(|flow| format!(" ({flow})"))
            .unwrap_or_default();
        let cause = format!(
            "the flow matching its replies lacks NORMAL{flow_suffix}, so the bridge does not \
             learn it"
        );

        if !self.egress.hits_normal {
            return if flow_prevents_learning {
                Part::Forwarding.note(format!(
                    "{bridge} floods the packets for {mac} that hit NORMAL (this router's \
                     packets bypass it): {cause}"
                ))
            } else {
                Part::Forwarding.ok(format!(
                    "{bridge} has no forwarding entry for {mac}, and this router's packets do \
                     not need one"
                ))
            };
        }
        if !flow_prevents_learning {
            return Part::Forwarding.note(format!(
                "{bridge} has no forwarding entry for {mac}, and floods packets for it"
            ));
        }
        let description = format!("{bridge} floods every packet for {mac}: {cause}");
        if (reaches_this_router || reaches_source) && !is_flooding_expected {
            let advice = self.steer_advice("the flow for replies must end with NORMAL");
            Part::Forwarding.failed(description, advice)
        } else {
            Part::Forwarding.note(description)
        }
    }

    /// Returns a message fragment if the probe reply moved the FDB entry.
    pub(super) fn describe_fdb_move(&self) -> Option<String> {
        let (old_port, new_port) = self
            .port_change()
            .filter(|(_, new_port)| self.port.as_ref() == Some(new_port))?;
        Some(format!(
            "moved the FDB entry of {} from {old_port} to {new_port}",
            self.actual_mac()?
        ))
    }
}
