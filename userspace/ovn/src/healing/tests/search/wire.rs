//! The three kinds of machine that play a history: a node, with or without the agent, and plain Linux
//! hosts.

use super::super::{
    hosts::Stream,
    node::{Peer, linux_frame},
    *,
};
use crate::{
    base::time::Millis,
    fixtures::{LinuxEntry, LinuxFrame},
    model::constants::BINDING_AGE_MS,
};

/// The positions of the routers, after the source.
pub(super) const SECOND_ROUTER: usize = 1;
pub(super) const POD_ROUTER: usize = 2;
/// OVN probes a row in use this long after its last refresh.
const OVN_PROBE_MS: u64 = 3 * BINDING_AGE_MS / 16;
/// Linux draws its reachable time at random, so these hosts span its range. Each pair is that time,
/// and how much of it has passed at the start.
const LINUX_TIMERS_MS: [(u64, u64); 5] = [
    (15_000, 5_000),
    (15_000, 0),
    (30_000, 0),
    (45_000, 25_000),
    (45_000, 0),
];

/// A node whose kernel and routers probe as real ones do.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) world: World,
    ip: IpAddr,
    /// For each router that sends: the MAC in its row, since when, and when OVN probes it next.
    ovn_timers: [Option<(Mac, Millis, Millis)>; 3],
}

impl Node {
    pub(super) fn new(mut world: World, ip: IpAddr) -> Self {
        world.has_host_probes = true;
        world.streams.clear();
        world.host_streams.clear();
        Self {
            world,
            ip,
            ovn_timers: [None; 3],
        }
    }

    /// The MAC in the row of a router, or for `None` in the host's entry.
    pub(super) fn mac(&self, router: Option<usize>) -> Option<Mac> {
        let node = &self.world.node;
        match router {
            Some(router) => node.rows[&self.ip].get(&self.world.port(router)).copied(),
            None => node.host_mac(self.ip),
        }
    }

    /// Whether a reply is on its way, or the agent is about to send a frame.
    pub(super) fn is_in_round_trip(&self) -> bool {
        let deadline = self.world.healer.next_deadline();
        !self.world.replies.is_empty() || deadline.is_some_and(|at| at <= self.world.now)
    }

    /// Lets a router without a row resolve the address. With steering, it shares the source's row.
    pub(super) fn resolve(&mut self, router: usize) {
        if self.world.node.mode == Mode::FanOut {
            let port = self.world.port(router);
            self.world
                .node
                .rows
                .get_mut(&self.ip)
                .unwrap()
                .remove(&port);
            self.world.request_as_ovn(self.ip);
        }
    }

    /// Sends a packet from a router or the host, and returns its destination MAC.
    pub(super) fn send(&mut self, router: Option<usize>) -> Option<Mac> {
        let (ip, now) = (self.ip, self.world.now);
        if router.is_none() {
            self.world.node.add_host_entry(ip).on_packet(now);
        }
        let Some(mac) = self.mac(router) else {
            if router.is_some() {
                self.world.request_as_ovn(ip);
            }
            return None;
        };
        let stream = Stream {
            destination: self.world.destination(ip),
            neighbour: ip,
            egress_ip: None,
            peer: Peer::Udp(53),
            is_peer_silent: false,
        };
        self.world.send_packet(stream, mac);
        if let Some(router) = router {
            self.probe_as_ovn(router, mac);
        }
        Some(mac)
    }

    /// Sends OVN's request to all hosts, unless replies or answers from `mac` keep the row fresh.
    fn probe_as_ovn(&mut self, router: usize, mac: Mac) {
        let (ip, now) = (self.ip, self.world.now);
        let timer = &mut self.ovn_timers[router];
        timer.take_if(|(row_mac, ..)| *row_mac != mac);
        let (_, since, due) = timer.get_or_insert((mac, now, now.after(OVN_PROBE_MS)));
        if now < *due {
            return;
        }
        *due = now.after(OVN_PROBE_MS);
        let answered_at = self
            .world
            .node
            .traffic((ip, mac))
            .and_then(|seen| seen.answered_at);
        let seen_at = self
            .world
            .replied_at
            .get(&(ip, mac))
            .copied()
            .max(answered_at);
        if seen_at.is_none_or(|at| at <= *since || now.since(at) >= BINDING_AGE_MS) {
            if self.world.node.mode == Mode::Steering {
                self.world.healer.expect_replies(ip, now);
            }
            self.world.request_as_ovn(ip);
        }
    }
}

/// Linux hosts on the node's wire, which get the same frames, and send as one of its senders does.
#[derive(Clone)]
pub(super) struct LinuxHosts([LinuxEntry; LINUX_TIMERS_MS.len()]);

impl LinuxHosts {
    /// Creates hosts that know `mac`, or have no entry.
    pub(super) fn new(is_ipv6: bool, mac: Option<Mac>, now: Millis) -> Self {
        Self(LINUX_TIMERS_MS.map(|(reachable_ms, passed_ms)| {
            let mut entry = LinuxEntry::new(is_ipv6, reachable_ms);
            entry.on_packet(now);
            if let Some(mac) = mac {
                entry.on_frame(LinuxFrame::Reply, mac, Millis(now.0 - passed_ms));
            }
            entry
        }))
    }

    pub(super) fn macs(&self) -> impl Iterator<Item = Option<Mac>> {
        self.0.iter().map(LinuxEntry::mac)
    }

    pub(super) fn receive(&mut self, frame: Event, now: Millis) {
        for entry in &mut self.0 {
            entry.on_frame(linux_frame(frame), frame.sender().unwrap(), now);
        }
    }

    /// Runs the timers, after a packet if `sends` is set. `machines` reply in their order.
    pub(super) fn poll(&mut self, sends: bool, machines: &[Host], now: Millis) {
        for (index, entry) in self.0.iter_mut().enumerate() {
            // The delay before a new MAC's probe begins with a packet, which one host sends late.
            if sends
                && (index != 2 || entry.mac().is_none() || now.since(entry.changed_at()) >= 4_000)
            {
                entry.on_packet(now);
            }
            let Some(destination) = entry.poll(now) else {
                continue;
            };
            let asked = machines.iter().map(|machine| machine.mac);
            for mac in asked.filter(|mac| [Mac::BROADCAST, *mac].contains(&destination)) {
                // An NA replaces a MAC only with the override flag. A proxy does not set that flag,
                // and for one of these hosts no machine does.
                let overrides = mac != PROXY_MAC && index > 0;
                if overrides || entry.mac().is_none_or(|own| own == mac) {
                    entry.on_frame(LinuxFrame::Reply, mac, now);
                }
            }
        }
    }
}
