//! Passes the MACs that claim a node's address to the prober, one after the other. [`Failovers`] decides.

use std::{mem, net::IpAddr, sync::Arc};

use tokio::time::sleep_until;

use crate::{
    agent::{clock::Clock, config::Config, tasks::if_any},
    ids::Mac,
    statics::{Failovers, Probe, WantedBindings},
};

/// The running probes of nodes, and the MACs that finished probes have found.
#[derive(Debug)]
pub(crate) struct Probes {
    pub(crate) failovers: Failovers,
    clock: Clock,
    /// Without an eBPF program nothing is probed. Packet-ins are metered, so a forger could hide a node's reply in a flood.
    has_program: bool,
    running: Vec<Running>,
}

#[derive(Debug)]
struct Running {
    probe: Probe,
    /// How many of the probe's MACs are unreachable.
    failures: usize,
    /// Whether the prober has been given the next MAC.
    is_requested: bool,
}

impl Running {
    fn mac(&self) -> Option<Mac> {
        self.probe.macs.get(self.failures).copied()
    }

    fn awaits(&self, bridge: &str, ip: IpAddr, mac: Mac) -> bool {
        *self.probe.bridge == *bridge && self.probe.ip == ip && self.mac() == Some(mac)
    }
}

impl Probes {
    pub(crate) fn new(config: &Config, clock: Clock) -> Self {
        Self {
            failovers: Failovers::default(),
            clock,
            has_program: config.hook.is_some(),
            running: Vec::new(),
        }
    }

    /// Returns `wanted` with the probed MAC for each node IP that has failed over. Watches for failovers on the bridges
    /// for which `has_rows` is true; on none without an eBPF program.
    pub(crate) fn plan(
        &mut self,
        wanted: &WantedBindings,
        has_rows: impl Fn(&str) -> bool,
    ) -> WantedBindings {
        let is_watched = |bridge: &str| self.has_program && has_rows(bridge);
        let wanted = self.failovers.plan(wanted, is_watched, self.clock.now().at);
        self.running.retain(|Running { probe, .. }| {
            let is_wanted = self.failovers.mac(&probe.bridge, probe.ip).is_some();
            if !is_wanted {
                self.failovers.settle(probe, None);
            }
            is_wanted
        });
        wanted
    }

    /// Records that a frame has just claimed `ip` for `mac`.
    pub(crate) fn claim(&mut self, bridge: &Arc<str>, ip: IpAddr, mac: Mac) {
        self.failovers.claim(bridge, ip, mac, self.clock.now().at);
    }

    /// Waits until a probe is due. Cancel-safe.
    pub(crate) async fn due(&self) {
        let due = self.failovers.next_deadline();
        if_any(due.map(|due| sleep_until(self.clock.instant(due).into()))).await;
    }

    /// The MACs to pass to the prober now, each with its bridge and address.
    pub(crate) fn take_requests(&mut self) -> Vec<(Arc<str>, IpAddr, Mac)> {
        while let Some(probe) = self.failovers.take_probe(self.clock.now().at) {
            self.running.push(Running {
                probe,
                failures: 0,
                is_requested: false,
            });
        }
        let mut requests = Vec::new();
        for running in &mut self.running {
            if !mem::replace(&mut running.is_requested, true)
                && let Some(mac) = running.mac()
            {
                requests.push((Arc::clone(&running.probe.bridge), running.probe.ip, mac));
            }
        }
        requests
    }

    /// Makes [`take_requests`](Self::take_requests) return the running probes again, because a prober may have lost them.
    pub(crate) fn request_again(&mut self) {
        for running in &mut self.running {
            running.is_requested = false;
        }
    }

    /// Whether a probe waits for the result for this MAC.
    pub(crate) fn awaits(&self, bridge: &str, ip: IpAddr, mac: Mac) -> bool {
        self.running
            .iter()
            .any(|running| running.awaits(bridge, ip, mac))
    }

    /// Applies the prober's result for a MAC. Returns whether the rows of `ip` need another MAC.
    pub(crate) fn settle(
        &mut self,
        bridge: &str,
        ip: IpAddr,
        mac: Mac,
        is_reachable: bool,
    ) -> bool {
        let mut is_changed = false;
        self.running.retain_mut(|running| {
            if !running.awaits(bridge, ip, mac) {
                return true;
            }
            if !is_reachable {
                running.failures += 1;
                running.is_requested = false;
                if running.mac().is_some() {
                    return true;
                }
            }
            is_changed |= self.failovers.settle(&running.probe, running.mac());
            false
        });
        if is_changed && is_reachable {
            tracing::info!(%bridge, %ip, %mac, "static bindings follow the MAC that answers for a node");
        }
        is_changed
    }
}
