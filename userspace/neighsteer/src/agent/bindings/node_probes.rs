//! Verifies MACs that claim a node's address by handing them to the prober one at a time. The
//! decision logic lives in [`Failovers`].

use std::{net::IpAddr, sync::Arc};

use tokio::time::sleep_until;

use crate::{
    agent::{clock::Clock, config::Config, tasks::or_pending},
    ids::Mac,
    statics::{Failovers, Probe, WantedBindings},
};

/// Tracks in-flight node probes and the MACs found by completed ones.
#[derive(Debug)]
pub(crate) struct Probes {
    pub(crate) failovers: Failovers,
    clock: Clock,
    /// Probing requires the eBPF program. Packet-ins are metered, so a spoofer could drown out the
    /// node's reply with a flood.
    has_ebpf_program: bool,
    in_flight: Vec<ActiveProbe>,
}

#[derive(Debug)]
struct ActiveProbe {
    probe: Probe,
    /// Index of the MAC being probed in `probe.macs`. The earlier ones were unreachable.
    candidate_index: usize,
    /// Whether the current candidate has been handed to the prober.
    is_requested: bool,
}

impl ActiveProbe {
    fn candidate_mac(&self) -> Option<Mac> {
        self.probe.macs.get(self.candidate_index).copied()
    }

    fn awaits(&self, bridge: &str, ip: IpAddr, mac: Mac) -> bool {
        *self.probe.bridge == *bridge && self.probe.ip == ip && self.candidate_mac() == Some(mac)
    }
}

impl Probes {
    pub(crate) fn new(config: &Config, clock: Clock) -> Self {
        Self {
            failovers: Failovers::default(),
            clock,
            has_ebpf_program: config.hook.is_some(),
            in_flight: Vec::new(),
        }
    }

    /// Returns `wanted` with the probed MAC substituted for each node IP that has failed over.
    ///
    /// Failovers are only monitored on bridges where `gets_static_rows` returns `true`, and only
    /// if there is an eBPF program.
    pub(crate) fn plan(
        &mut self,
        wanted: &WantedBindings,
        gets_static_rows: impl Fn(&str) -> bool,
    ) -> WantedBindings {
        let is_watched = |bridge: &str| self.has_ebpf_program && gets_static_rows(bridge);
        let wanted = self.failovers.plan(wanted, is_watched, self.clock.now().at);
        self.in_flight.retain(|ActiveProbe { probe, .. }| {
            let is_wanted = self.failovers.mac(&probe.bridge, probe.ip).is_some();
            if !is_wanted {
                // The address is no longer monitored, so end its probe as unanswered.
                self.failovers.on_probe_result(probe, None);
            }
            is_wanted
        });
        wanted
    }

    /// Records that a frame has just claimed `ip` for `mac`.
    pub(crate) fn record_claim(&mut self, bridge: &Arc<str>, ip: IpAddr, mac: Mac) {
        self.failovers.claim(bridge, ip, mac, self.clock.now().at);
    }

    /// Waits until a probe is due. Cancel-safe.
    pub(crate) async fn wait_until_due(&self) {
        let due = self.failovers.next_deadline();
        or_pending(due.map(|due| sleep_until(self.clock.instant(due).into()))).await;
    }

    /// Returns the `(bridge, IP, MAC)` requests that are ready for the prober.
    pub(crate) fn take_requests(&mut self) -> Vec<(Arc<str>, IpAddr, Mac)> {
        while let Some(probe) = self.failovers.take_probe(self.clock.now().at) {
            self.in_flight.push(ActiveProbe {
                probe,
                candidate_index: 0,
                is_requested: false,
            });
        }
        let mut requests = Vec::new();
        for active in &mut self.in_flight {
            if active.is_requested {
                continue;
            }
            active.is_requested = true;
            if let Some(mac) = active.candidate_mac() {
                requests.push((Arc::clone(&active.probe.bridge), active.probe.ip, mac));
            }
        }
        requests
    }

    /// Makes [`take_requests`](Self::take_requests) reissue all in-flight probes, in case a prober
    /// lost them.
    pub(crate) fn reissue_requests(&mut self) {
        for active in &mut self.in_flight {
            active.is_requested = false;
        }
    }

    /// Returns `true` if a probe is waiting on the result for this MAC.
    pub(crate) fn awaits(&self, bridge: &str, ip: IpAddr, mac: Mac) -> bool {
        self.in_flight
            .iter()
            .any(|active| active.awaits(bridge, ip, mac))
    }

    /// Applies a probe result. Returns `true` if the rows for `ip` need a different MAC.
    pub(crate) fn apply_result(
        &mut self,
        bridge: &str,
        ip: IpAddr,
        mac: Mac,
        is_reachable: bool,
    ) -> bool {
        let mut is_changed = false;
        // A probe stays in flight until a MAC replies or it runs out of candidates.
        self.in_flight.retain_mut(|active| {
            if !active.awaits(bridge, ip, mac) {
                return true;
            }
            if !is_reachable {
                active.candidate_index += 1;
                active.is_requested = false;
                if active.candidate_mac().is_some() {
                    return true;
                }
            }
            // The candidate is now the MAC that replied, or `None` if none did.
            is_changed |= self
                .failovers
                .on_probe_result(&active.probe, active.candidate_mac());
            false
        });
        if is_changed && is_reachable {
            tracing::info!(%bridge, %ip, %mac, "updating a node's static bindings to the MAC that replied to the probe");
        }
        is_changed
    }
}
