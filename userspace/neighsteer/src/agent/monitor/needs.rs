//! Assesses whether each bridge needs steering, for display in `status`. The verdict is based on
//! the bridge's load, OVN's meter configuration and the faults observed so far.
//!
//! A bridge's `Load` is the traced cost of its ARP and NDP frames, its `Setup` is the gateway mode
//! and OVN's meter, and `Observed` records the symptoms that steering would have prevented.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_contract::need::{Load, Meter, Need, NoEvidence, Observed, Setup};
use neighsteer_datapath::hook::Hook;
use neighsteer_diagnosis::{
    incidents::{Finding, MeterHistory},
    node_checks::Meters,
};
use neighsteer_ovn::{
    base::time::Millis,
    model::topology::{BridgeGroup, Topology},
};
use tokio::task::JoinSet;

use crate::agent::{
    config::Connection,
    db::oneshot,
    ebpf::{no_evidence::why_no_evidence, visibility::Visibility},
    errors::format_error_chain,
};

/// Interval between meter reads. The configured rates almost never change.
const READ_INTERVAL_MS: u64 = 30_000;

/// Collects the inputs for each bridge's verdict. Meters are only read while some bridge is
/// unsteered or after a new incident.
#[derive(Debug)]
pub(crate) struct SteeringNeeds {
    connection: Connection,
    /// Each bridge's load as of its last check. `setups` and `observed` are merged in later.
    pub(super) loads: BTreeMap<Arc<str>, Load>,
    setups: BTreeMap<Arc<str>, Setup>,
    observed: BTreeMap<Arc<str>, Observed>,
    /// The bridges on which healing alone cannot work.
    no_evidence: BTreeMap<Arc<str>, NoEvidence>,
    /// Whether an incident has opened since the last read. If so, we need the current gateway mode
    /// to describe its effect.
    pub(super) has_new_incident: bool,
    meter_task: JoinSet<Meters>,
    next_read_at: Millis,
}

impl SteeringNeeds {
    pub(super) fn new(connection: &Connection) -> Self {
        Self {
            connection: connection.clone(),
            loads: BTreeMap::new(),
            setups: BTreeMap::new(),
            observed: BTreeMap::new(),
            no_evidence: BTreeMap::new(),
            has_new_incident: false,
            meter_task: JoinSet::new(),
            next_read_at: Millis::default(),
        }
    }

    /// Collects the result of a completed meter read and starts the next one if it is due.
    pub(super) fn poll(&mut self, groups: &[BridgeGroup], now: Millis) {
        if let Some(Ok(meters)) = self.meter_task.try_join_next() {
            self.update_setups(groups, &meters);
        }

        let is_steered = |group: &BridgeGroup| {
            let load = self.loads.get(&group.bridge);
            load.is_some_and(|load| load.is_steered == Some(true))
        };
        let needs_meters = self.has_new_incident || !groups.iter().all(is_steered);
        let is_read_due = now >= self.next_read_at && self.meter_task.is_empty();
        if is_read_due && needs_meters {
            self.has_new_incident = false;
            self.next_read_at = now.after(READ_INTERVAL_MS);
            let connection = self.connection.clone();
            self.meter_task
                .spawn(async move { read(&connection).await });
        }
    }

    /// Stores each bridge's new setup. Forgets the symptoms observed on a bridge if it is gone or
    /// its meter has changed.
    fn update_setups(&mut self, groups: &[BridgeGroup], meters: &Meters) {
        let setups = groups
            .iter()
            .map(|group| (Arc::clone(&group.bridge), meters.setup_for_bridge(group)))
            .collect();
        let previous = std::mem::replace(&mut self.setups, setups);
        self.observed.retain(|bridge, _| {
            let old_meter = previous
                .get(bridge)
                .map_or(Meter::NotRead, |setup| setup.meter);
            let Some(setup) = self.setups.get(bridge) else {
                return false;
            };
            // A failed read does not count as a change.
            setup.meter == old_meter || old_meter == Meter::NotRead || setup.meter == Meter::NotRead
        });
    }

    /// Notes which uplinks give no evidence to an eBPF program at `hook`.
    pub(super) fn check_uplinks(
        &mut self,
        topology: &Topology,
        hook: Option<Hook>,
        visibility: &BTreeMap<Arc<str>, Visibility>,
    ) {
        self.no_evidence = topology
            .groups
            .iter()
            .filter_map(|group| {
                let is_hidden =
                    matches!(visibility.get(&group.bridge), Some(Visibility::Hidden(_)));
                let reason = why_no_evidence(topology, group, hook)
                    .or(is_hidden.then_some(NoEvidence::OtherProgram))?;
                Some((Arc::clone(&group.bridge), reason))
            })
            .collect();
    }

    pub(super) fn setup_for_bridge(&self, bridge: &str) -> Setup {
        Setup {
            no_evidence: self.no_evidence.get(bridge).copied(),
            ..self.setups.get(bridge).copied().unwrap_or_default()
        }
    }

    /// Updates the observations from the current findings. Packet loss caused by the meter is
    /// remembered after its incident closes.
    pub(super) fn observe(&mut self, findings: &[Finding], meters: &MeterHistory) {
        for (bridge, load) in &self.loads {
            let is_steered = load.is_steered == Some(true);
            let affects_bridge = |finding: &Finding| {
                let name = finding.diagnosis.bridge.as_ref();
                name.is_none_or(|name| name == bridge)
            };
            let mut bridge_findings = findings
                .iter()
                .filter(|finding| !is_steered && affects_bridge(finding));
            let observed = self.observed.entry(Arc::clone(bridge)).or_default();
            observed.stale_macs = bridge_findings.clone().any(Finding::has_stale_routers);
            observed.meter_loss |= bridge_findings.any(|finding| meters.has_caused(finding));
        }
    }

    pub(crate) fn verdicts(&self) -> BTreeMap<Arc<str>, Need<String>> {
        self.loads
            .iter()
            .map(|(bridge, load)| {
                let load = Load {
                    setup: self.setup_for_bridge(bridge),
                    observed: self.observed.get(bridge).copied().unwrap_or_default(),
                    ..load.clone()
                };
                (Arc::clone(bridge), load.need())
            })
            .collect()
    }
}

/// Reads the meters. Returns an empty set on failure, which the verdict reports as not checked.
pub(crate) async fn read(connection: &Connection) -> Meters {
    match oneshot::read(connection, Meters::request()).await {
        Ok(snapshot) => Meters::from_snapshot(&snapshot),
        Err(error) => {
            tracing::debug!(error = %format_error_chain(&error), "cannot read OVN's meters");
            Meters::default()
        }
    }
}
