//! The machines that play a history: a node, with or without the agent, and a plain Linux host.

use super::{
    super::{
        hosts::Stream,
        node::{HOST_REACHABLE_MS, Peer, linux_frame},
        *,
    },
    history::OvnProbe,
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
/// How many unicast probes [`OvnProbe::UnicastFirst`] sends.
const OVN_UNICAST_PROBES: u8 = 2;

/// The probes of one router's row.
#[derive(Clone, Copy)]
struct OvnTimer {
    mac: Mac,
    /// Since when the row has that MAC.
    since: Millis,
    due: Millis,
    probes: u8,
}

/// A node whose kernel and routers probe as real ones do.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) world: World,
    ip: IpAddr,
    /// The router that uses the shared lookup, and whether it has sent a packet.
    sharing: Option<(usize, bool)>,
    ovn_probe: OvnProbe,
    ovn_timers: [Option<OvnTimer>; 3],
}

impl Node {
    pub(super) fn new(mut world: World, ip: IpAddr, ovn_probe: OvnProbe) -> Self {
        world.has_host_probes = true;
        world.streams.clear();
        world.host_streams.clear();
        Self {
            world,
            ip,
            sharing: None,
            ovn_probe,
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

    /// Lets a router start without a row. With steering, it shares the source's.
    pub(super) fn remove_row(&mut self, router: usize) {
        if self.world.node.mode == Mode::FanOut {
            let port = self.world.port(router);
            let rows = self.world.node.rows.get_mut(&self.ip).unwrap();
            rows.remove(&port);
            self.world.request_as_node(self.ip);
        } else {
            self.sharing = Some((router, false));
        }
    }

    /// Sends a packet from a router or the host, and returns its destination MAC.
    pub(super) fn send(&mut self, router: Option<usize>) -> Option<Mac> {
        let (ip, now) = (self.ip, self.world.now);
        if router.is_none() {
            self.world.node.add_host_entry(ip).on_packet(now);
        }
        if let Some((_, has_sent)) = self.sharing.as_mut().filter(|it| Some(it.0) == router) {
            if self.world.unshared.contains(&ip) {
                // OVN keeps the packet until the first reply.
                self.world.request_as_node(ip);
                let mut hosts = self.world.hosts[&ip].iter();
                return Some(hosts.find(|host| host.replies_to(Mac::BROADCAST))?.mac);
            }
            if !std::mem::replace(has_sent, true) {
                self.world.healer.on_first_lookup(ip, now);
            }
        }
        let Some(mac) = self.mac(router) else {
            if router.is_some() {
                self.world.request_as_node(ip);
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

    /// Sends OVN's probe, unless replies or answers from `mac` keep the row fresh.
    fn probe_as_ovn(&mut self, router: usize, mac: Mac) {
        let (ip, now) = (self.ip, self.world.now);
        let timer = &mut self.ovn_timers[router];
        timer.take_if(|timer| timer.mac != mac);
        let timer = timer.get_or_insert(OvnTimer {
            mac,
            since: now,
            due: now.after(OVN_PROBE_MS),
            probes: 0,
        });
        if now < timer.due {
            return;
        }
        timer.due = now.after(OVN_PROBE_MS);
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
        if seen_at.is_some_and(|at| at > timer.since && now.since(at) < BINDING_AGE_MS) {
            timer.probes = 0;
            return;
        }
        timer.probes = timer.probes.saturating_add(1);
        if self.ovn_probe == OvnProbe::UnicastFirst && timer.probes <= OVN_UNICAST_PROBES {
            self.world.request(ip, mac);
            return;
        }
        let node = &self.world.node;
        if node.mode == Mode::Steering && (!node.has_evidence || node.host_mac(ip).is_some()) {
            self.world.healer.expect_replies(ip, now);
        }
        self.world.request_as_node(ip);
    }
}

/// A Linux host on the node's wire. It gets the same frames, and sends as one of the node's senders does.
#[derive(Clone, Copy)]
pub(super) struct LinuxHost {
    pub(super) entry: LinuxEntry,
    is_ipv6: bool,
}

impl LinuxHost {
    /// Creates a host that has just resolved `mac`, or has no entry.
    pub(super) fn new(is_ipv6: bool, mac: Option<Mac>, now: Millis) -> Self {
        let mut entry = LinuxEntry::new(is_ipv6, HOST_REACHABLE_MS);
        if let Some(mac) = mac {
            entry.on_packet(now);
            entry.on_frame(LinuxFrame::Reply, mac, now);
        }
        Self { entry, is_ipv6 }
    }

    pub(super) fn receive(&mut self, frame: Event, now: Millis) {
        let sender = frame.sender().unwrap();
        self.entry.on_frame(linux_frame(frame), sender, now);
    }

    /// Runs the timer. `machines` reply in their order.
    pub(super) fn poll(&mut self, machines: &[Host], now: Millis) {
        let Some(destination) = self.entry.poll(now) else {
            return;
        };
        for machine in machines.iter().filter(|it| it.replies_to(destination)) {
            // A proxy's NA lacks the Override flag, and so replaces no other MAC.
            let is_ignored = self.is_ipv6
                && machine.mac == PROXY_MAC
                && self.entry.mac().is_some_and(|own| own != PROXY_MAC);
            if !is_ignored {
                self.entry.on_frame(LinuxFrame::Reply, machine.mac, now);
            }
        }
    }
}
