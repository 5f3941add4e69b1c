//! Checks a bridge's forwarding table (FDB) and reports `forwarding-table-full`, `mac-moves` and
//! `not-learnt`.

use neighsteer_contract::words::names;

use super::{Cause, Diagnosis, Figures, Finding, Inspection};
use crate::evidence::FdbSnapshot;

/// FDB utilisation threshold for `forwarding-table-full`, in percent.
const FULL_PERCENT: u64 = 90;
/// How long to suppress `not-learnt` after an agent or ovs-vswitchd stall so the FDB can catch up,
/// in ms.
const SETTLE_MS: u64 = 4_000;

impl FdbSnapshot {
    /// Whether the FDB is at least 90% full. Always false if its capacity is 0.
    #[must_use]
    pub const fn is_nearly_full(&self) -> bool {
        let capacity = self.capacity;
        capacity > 0 && self.entries * 100 >= capacity * FULL_PERCENT
    }
}

impl Inspection<'_> {
    /// Adds a finding for each problem with the bridge's FDB.
    pub(super) fn check_fdb(&self, findings: &mut Vec<Finding>) {
        self.check_fdb_size(findings);
        self.check_mac_moves(findings);
        self.check_unlearnt_macs(findings);
    }

    fn check_fdb_size(&self, findings: &mut Vec<Finding>) {
        let fdb = self.evidence.forwarding;
        let bridge = &self.evidence.group.bridge;
        let (entries, max) = fdb.size();
        if fdb.latest_snapshot().is_nearly_full() {
            let busiest_clause = fdb.busiest_port().map(|(port, count)| {
                format!("; the port with the most entries is {port}, which has {count}")
            });
            let effect_prefix = if entries < max {
                "once it is full, "
            } else {
                ""
            };
            let diagnosis = Diagnosis {
                what: format!(
                    "the forwarding table of {bridge} has {entries} of {max} entries{}",
                    busiest_clause.unwrap_or_default()
                ),
                effect: format!(
                    "{effect_prefix}each new host evicts another, whose frames {bridge} floods \
                     to all ports"
                ),
                advice: format!(
                    "look for forged MAC addresses in `neighsteer neighbors`, or raise \
                     other_config:mac-table-size of {bridge}"
                ),
                ..self.new_diagnosis(Cause::ForwardingTableFull, "forwarding table")
            };
            findings.push(diagnosis.with_figures(Figures::for_table(entries, max)));
        }
    }

    fn check_mac_moves(&self, findings: &mut Vec<Finding>) {
        let fdb = self.evidence.forwarding;
        let group = self.evidence.group;
        // Ignore the node's own MAC, which every gateway router sends from until the bridge is
        // steered.
        for ((_, mac), ports) in fdb
            .flapping_macs()
            .filter(|((_, mac), _)| *mac != group.bridge_mac)
        {
            let diagnosis = Diagnosis {
                what: format!(
                    "{mac} goes back and forth between the ports {}",
                    names(ports)
                ),
                effect: "frames for this host go to each of these ports in turn".to_owned(),
                advice: "look for a loop between these ports, or for a pod or host that uses \
                    another host's MAC"
                    .to_owned(),
                ..self.new_diagnosis(Cause::MacMoves, mac)
            };
            findings.push(diagnosis.with_figures(Figures {
                macs: vec![mac],
                ..Figures::new(ports.len(), "ports")
            }));
        }
    }

    fn check_unlearnt_macs(&self, findings: &mut Vec<Finding>) {
        let fdb = self.evidence.forwarding;
        let bridge = &self.evidence.group.bridge;
        // Missing entries are expected if the table is full and evicting active hosts, or if the
        // switch has stalled.
        let last_stall = self.stalled;
        let has_settled_since_stall = self.now.at.since(last_stall) >= SETTLE_MS;
        let is_fdb_reliable = !fdb.latest_snapshot().is_nearly_full() && has_settled_since_stall;
        // Other VLANs may never reach the bridge, because a pod's VLAN interface terminates them or
        // the port does not trunk them.
        let reaches_bridge = |vlan: u16| vlan == self.gateway.vlan() || fdb.has_vlan(vlan);
        let missing = fdb.not_learnt();
        for (_, mac) in missing.filter(|(vlan, _)| is_fdb_reliable && reaches_bridge(*vlan)) {
            let diagnosis = Diagnosis {
                what: format!("{mac} sends to {bridge}, which does not learn its port"),
                effect: format!("{bridge} floods frames for this host to all ports"),
                advice: "look for a flow that handles its frames without the NORMAL action: \
                    `neighsteer trace` shows which flows a frame matches"
                    .to_owned(),
                ..self.new_diagnosis(Cause::NotLearnt, mac)
            };
            findings.push(diagnosis.with_figures(Figures {
                macs: vec![mac],
                ..Figures::new(1_u64, "hosts")
            }));
        }
    }
}
