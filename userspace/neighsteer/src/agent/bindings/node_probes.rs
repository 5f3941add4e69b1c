//! Sends the probes of nodes whose address another MAC claims. [`Failovers`] decides.
//!
//! Replies are read from the eBPF program's map, and not from packet-ins: those are metered, so a forger could hide
//! the node's reply in a flood.

use std::{net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use anyhow::Context as _;
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{sleep, sleep_until},
};

use crate::{
    agent::{
        clock::Clock,
        config::AgentConfig,
        errors::chain,
        tasks::{if_any, pass_on_panic},
    },
    datapath::read::{answered, now_ns},
    frames::Neighbour,
    ids::{Mac, OfPort},
    openflow::Switch,
    statics::{Failovers, Probe, Step, WantedBindings},
    topology::{BridgeGroup, Topology},
};

/// How long a bridge may take for a packet-out.
const PACKET_OUT_TIMEOUT: Duration = Duration::from_secs(3);

/// The running probes of nodes, and the MACs that finished probes have found.
#[derive(Debug)]
pub(crate) struct Probes {
    pub(crate) failovers: Failovers,
    clock: Clock,
    switch: Switch,
    /// `None` without an eBPF program: then no reply is seen, and nothing is probed.
    bpffs: Option<PathBuf>,
    tasks: JoinSet<(Probe, anyhow::Result<Option<Mac>>)>,
}

impl Probes {
    pub(crate) fn new(config: &AgentConfig, clock: Clock) -> Self {
        Self {
            failovers: Failovers::default(),
            clock,
            switch: Switch::new(&config.connection.ovs_run_directory)
                .with_timeout(PACKET_OUT_TIMEOUT),
            bpffs: config.hook.map(|_| config.bpffs.clone()),
            tasks: JoinSet::new(),
        }
    }

    /// Returns `wanted` with the probed MAC for each node IP that has failed over. Watches for failovers on the bridges
    /// for which `has_rows` is true; on none without an eBPF program.
    pub(crate) fn plan(
        &mut self,
        wanted: &WantedBindings,
        has_rows: impl Fn(&str) -> bool,
    ) -> WantedBindings {
        let is_watched = |bridge: &str| self.bpffs.is_some() && has_rows(bridge);
        self.failovers.plan(wanted, is_watched, self.clock.now().at)
    }

    /// Records that a frame has just claimed `ip` for `mac`.
    pub(crate) fn claim(&mut self, bridge: &Arc<str>, ip: IpAddr, mac: Mac) {
        self.failovers.claim(bridge, ip, mac, self.clock.now().at);
    }

    /// Starts the probes that are due.
    pub(crate) fn pump(&mut self, topology: &Topology) {
        while let Some(probe) = self.failovers.take_probe(self.clock.now().at) {
            let known = topology.group(&probe.bridge).zip(self.bpffs.clone());
            let wire = known.and_then(|(group, bpffs)| Wire::of(group, probe.ip, bpffs));
            let switch = self.switch.clone();
            self.tasks.spawn(async move {
                let winner = match wire {
                    Some(wire) => Arc::new(wire).run(&switch, &probe).await,
                    None => Ok(None),
                };
                (probe, winner)
            });
        }
    }

    /// Waits until a probe ends or is due. Returns the probed address if its rows need another MAC, else `None`.
    /// Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<IpAddr> {
        let due = self
            .failovers
            .next_deadline()
            .map(|at| self.clock.instant(at));
        let ended = tokio::select! {
            Some(ended) = self.tasks.join_next() => ended,
            () = if_any(due.map(|due| sleep_until(due.into()))) => return None,
        };
        let (probe, winner) = ended.map_err(pass_on_panic).ok()?;
        let (bridge, ip) = (&probe.bridge, probe.ip);
        let winner = winner.unwrap_or_else(|error| {
            // `status` says why a bridge does not answer, or nothing is attached.
            tracing::debug!(%bridge, %ip, error = %chain(&*error), "cannot probe a node");
            None
        });
        let is_changed = self.failovers.settle(&probe, winner);
        if let Some(mac) = winner.filter(|_| is_changed) {
            tracing::info!(%bridge, %ip, %mac, "static bindings follow the MAC that answers for a node");
        }
        is_changed.then_some(ip)
    }
}

/// What probing one address needs: the ARP request or NS, the uplink to send it on, and the interfaces whose eBPF
/// programs count the replies.
struct Wire {
    uplink: OfPort,
    interfaces: Vec<Arc<str>>,
    /// The VLAN of the replies on these interfaces.
    vlan: u16,
    bpffs: PathBuf,
    request: Vec<u8>,
}

impl Wire {
    /// The way to probe `ip` on a group's bridge; `None` if this node has no address of that IP
    /// family.
    fn of(group: &BridgeGroup, ip: IpAddr, bpffs: PathBuf) -> Option<Self> {
        Some(Self {
            uplink: group.uplink.ofport,
            interfaces: group.counted_interfaces().cloned().collect(),
            vlan: group.wire_vlan().unwrap_or_default(),
            bpffs,
            request: Neighbour::probe(group, ip, Mac::BROADCAST)?,
        })
    }

    /// Runs the rounds of a probe. Returns the MAC that has the address, or `None` if none has
    /// answered.
    async fn run(self: Arc<Self>, switch: &Switch, probe: &Probe) -> anyhow::Result<Option<Mac>> {
        let (request, since) = (&self.request, now_ns());
        let unicast =
            |to: Mac| Vec::from_iter(to.0.into_iter().chain(request.iter().copied().skip(6)));
        // Nothing is sent if no reply could be seen.
        let mut replies = self.replies(probe, since).await?;
        let mut rounds = 0;
        loop {
            let frames: Vec<_> = match probe.step(rounds, &replies) {
                Step::Done(winner) => return Ok(winner),
                Step::Send(macs) => macs.into_iter().map(unicast).collect(),
            };
            switch.output(&probe.bridge, self.uplink, &frames).await?;
            sleep(Duration::from_millis(Probe::ROUND_MS)).await;
            // The map may evict an entry between two rounds.
            replies.extend(self.replies(probe, since).await?);
            rounds += 1;
        }
    }

    async fn replies(self: &Arc<Self>, probe: &Probe, since_ns: u64) -> anyhow::Result<Vec<Mac>> {
        let (wire, macs) = (Arc::clone(self), probe.macs.clone());
        let target = (self.vlan, probe.ip);
        let read = move || {
            let read =
                |interface: &Arc<str>| answered(interface, &wire.bpffs, target, &macs, since_ns);
            let replies = wire.interfaces.iter().map(read);
            replies.collect::<Result<Vec<_>, _>>()
        };
        let replies = spawn_blocking(read).await?;
        let replies = replies.context("cannot read the eBPF program's count of replies")?;
        anyhow::ensure!(
            !replies.is_empty(),
            "no eBPF program counts this bridge's frames"
        );
        Ok(replies.concat())
    }
}
