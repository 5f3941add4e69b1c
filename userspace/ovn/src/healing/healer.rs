//! The per-bridge healing state machine. It consumes reports of unanswered traffic, replies and the
//! current time, and produces frames to send and probe outcomes.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
};

use super::{
    Frame, Node, Outcome, Output, Path, ReplyKind, Requester, SendResult, SilentEgressIp,
    egress_ips::EgressIps,
    neighbours::{Neighbours, ProbePolicy},
    prober::{Class, FRAME_GAP_MS, MAX_UNICAST_SOLICIT, Probe, Prober, Rank},
};
use crate::{base::time::Millis, ids::Mac, model::constants::METER_RATE};

/// Bounds on the interval between routine probes.
const MIN_ROUTINE_GAP_MS: u64 = 200;
const MAX_ROUTINE_GAP_MS: u64 = 2_000;
/// How long the monitor may keep seeing a fault after it was repaired.
const SETTLE_MS: u64 = 5_000;
/// How long after a neighbour changes its MAC the monitor may still see unanswered requests to the
/// old MAC. This allows for requests that Linux sends later.
const OLD_MAC_SILENCE_MS: u64 = 20_000;

/// Heals one bridge's stale MACs. Also sends the probes that the mirror and the static bindings need.
///
/// Call [`poll`](Self::poll) after each input, and at the [deadline](Self::next_deadline).
#[derive(Debug, Default)]
pub struct Healer {
    ipv4: Family,
    ipv6: Family,
    is_enabled: bool,
    /// Set until ovs-vswitchd confirms the last frames. Timers are paused in the meantime.
    is_sending: bool,
    /// Collects frames and outcomes until the next poll.
    output: Output,
}

/// The healing state of one IP family.
#[derive(Debug, Default)]
struct Family {
    prober: Prober,
    neighbours: Neighbours,
    egress_ips: EgressIps,
    /// When a [`Requester`] last found the former MAC of each address unreachable.
    moved_at: BTreeMap<IpAddr, Millis>,
}

impl Healer {
    /// Borrows the state for the family of `ip` together with the pending output.
    const fn family_and_output(&mut self, ip: IpAddr) -> (&mut Family, &mut Output) {
        let family = if ip.is_ipv4() {
            &mut self.ipv4
        } else {
            &mut self.ipv6
        };
        (family, &mut self.output)
    }

    /// Enables or disables healing. Probes for a [`Requester`] are sent either way.
    pub fn set_enabled(&mut self, is_enabled: bool) {
        let was_enabled = mem::replace(&mut self.is_enabled, is_enabled);
        if was_enabled && !is_enabled {
            for family in [&mut self.ipv4, &mut self.ipv6] {
                family.neighbours.stop();
                family.egress_ips.stop();
            }
        }
    }

    /// Handles a report that `path` has no return traffic.
    pub fn on_unanswered_path(&mut self, path: Path, node: &impl Node, now: Millis) {
        if !self.is_enabled {
            return;
        }
        let (destination, _) = path;
        let (family, _) = self.family_and_output(destination);
        for ip in family.neighbours.neighbours_on_path(path, node, now) {
            // An IPv4 path may have an IPv6 next hop, so look the family up again.
            let (family, _) = self.family_and_output(ip);
            family
                .neighbours
                .mark_suspect(ip, path, ProbePolicy::Normal, node, now);
        }
    }

    /// Handles a report that `source_ip` receives no return traffic. `path` is the path its last
    /// packet took.
    pub fn on_unanswered_source(
        &mut self,
        source_ip: IpAddr,
        path: Path,
        node: &impl Node,
        now: Millis,
    ) {
        let may_send = self.is_enabled;
        let (family, _) = self.family_and_output(source_ip);
        family
            .egress_ips
            .mark_suspect(source_ip, path, may_send, node, now);
    }

    /// Finds out whether `mac` still answers for `ip`. A repeated call joins the running probe.
    pub fn start_probe(&mut self, ip: IpAddr, mac: Mac, requester: Requester, now: Millis) {
        let (family, output) = self.family_and_output(ip);
        if family.neighbours.reuse_broadcast_outcome((ip, mac), output) {
            return;
        }
        let probe = Probe {
            class: match requester {
                Requester::Mirror => Class::ForMirror,
                Requester::StaticBindings => Class::ForStaticBindings,
            },
            rank: Rank::OldestFirst(now),
            frames: MAX_UNICAST_SOLICIT,
            retransmit_ms: FRAME_GAP_MS,
        };
        family.prober.start((ip, mac), probe);
    }

    /// Handles a reply or announcement from another host that maps `ip` to `mac`.
    pub fn on_reply(&mut self, ip: IpAddr, mac: Mac, kind: ReplyKind, now: Millis) {
        if mac == Mac::BROADCAST || mac.is_zero() {
            return;
        }
        let (family, output) = self.family_and_output(ip);
        if family.prober.has_sent((ip, mac)) {
            family.prober.stop((ip, mac));
            output.outcomes.push(Outcome::Reachable(ip, mac));
            family.neighbours.allow_reply_to_shared_probe((ip, mac));
        }
        family
            .neighbours
            .on_reply((ip, mac), kind, &mut family.prober, now);
        family.egress_ips.on_reply((ip, mac));
    }

    /// Runs the timers. If the output has frames, send them and then call
    /// [`Self::on_send_result`].
    pub fn poll(&mut self, node: &impl Node, now: Millis) -> Output {
        if !self.is_sending {
            self.ipv4.poll(node, &mut self.output, now);
            self.ipv6.poll(node, &mut self.output, now);
            self.is_sending = !self.output.frames.is_empty();
        }
        mem::take(&mut self.output)
    }

    /// Records whether ovs-vswitchd managed to send the last frames.
    pub fn on_send_result(&mut self, result: SendResult, now: Millis) {
        self.is_sending = false;
        self.ipv4.prober.on_send_result(result, now);
        self.ipv6.prober.on_send_result(result, now);
    }

    /// Returns when to call [`poll`](Self::poll) next, or `None` if idle.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        if self.is_sending {
            return None;
        }
        [&self.ipv4, &self.ipv6]
            .into_iter()
            .flat_map(|family| {
                [
                    family.prober.next_deadline(),
                    family.neighbours.next_deadline(),
                    family.egress_ips.next_deadline(),
                ]
            })
            .flatten()
            .min()
    }

    /// Returns the addresses whose replies must be passed to [`Self::on_reply`], along with the
    /// MAC being probed for each. The broadcast MAC stands for any host.
    #[must_use]
    pub fn awaited_replies(&self) -> BTreeMap<IpAddr, Mac> {
        let mut probed = BTreeMap::new();
        for family in [&self.ipv4, &self.ipv6] {
            for ip in family.egress_ips.pending_announcements() {
                probed.insert(ip, Mac::BROADCAST);
            }
            probed.extend(family.prober.running());
            probed.extend(family.neighbours.awaited_replies());
        }
        probed
    }

    /// Returns the addresses that should not raise an incident for being silent.
    ///
    /// This covers neighbours that are being healed or were just healed, as well as EgressIPs and
    /// neighbours that changed MAC, where probes are expected to go unanswered.
    pub fn refresh_expected_silence(&mut self, node: &impl Node, now: Millis) -> BTreeSet<IpAddr> {
        let since = Millis(now.0.saturating_sub(SETTLE_MS));
        let mut addresses = BTreeSet::new();
        for family in [&mut self.ipv4, &mut self.ipv6] {
            addresses.extend(family.neighbours.addresses_under_repair(since));
            family
                .moved_at
                .retain(|_, at| now.since(*at) < OLD_MAC_SILENCE_MS);
            addresses.extend(family.moved_at.keys());
            addresses.extend(family.egress_ips.probed_addresses());
            for path in family.egress_ips.paths_under_repair(since) {
                addresses.extend(family.neighbours.neighbours_on_path(path, node, now));
            }
        }
        addresses
    }

    /// Returns the EgressIPs that receive no return traffic.
    pub fn silent_egress_ips(&self, node: &impl Node, now: Millis) -> Vec<SilentEgressIp> {
        self.ipv4
            .egress_ips
            .silent_addresses(node, now)
            .chain(self.ipv6.egress_ips.silent_addresses(node, now))
            .collect()
    }
}

impl Family {
    fn poll(&mut self, node: &impl Node, output: &mut Output, now: Millis) {
        let Self {
            prober,
            neighbours,
            egress_ips,
            moved_at,
        } = self;
        moved_at.retain(|_, at| now.since(*at) < OLD_MAC_SILENCE_MS);
        for (ip, mac) in prober.take_timeouts(now) {
            egress_ips.on_timeout((ip, mac), prober, node);
            let awaits_broadcast = neighbours.on_timeout((ip, mac), prober, node, output, now);
            if !awaits_broadcast && node.awaits_probe(ip, mac) {
                output.outcomes.push(Outcome::Unreachable(ip, mac));
                moved_at.insert(ip, now);
            }
        }
        egress_ips.poll(neighbours, prober, node, output, now);
        neighbours.poll(prober, node, output, now);

        // `take_frame` returns the last target that it passed to `is_needed`, so this flag ends up
        // describing that target.
        let mut is_for_egress_ip = false;
        let is_needed = |(ip, mac)| {
            is_for_egress_ip = egress_ips.prepare_frame((ip, mac), node, now);
            is_for_egress_ip
                || neighbours.prepare_frame((ip, mac), node, output, now)
                || node.awaits_probe(ip, mac)
        };
        if let Some((ip, mac)) = prober.take_frame(routine_gap_ms(node), is_needed, now) {
            let frame = if is_for_egress_ip && mac == Mac::BROADCAST {
                Frame::OwnerRequest(ip)
            } else if is_for_egress_ip {
                Frame::Announcement(ip)
            } else if mac == Mac::BROADCAST {
                Frame::Request(ip)
            } else {
                Frame::Probe(ip, mac)
            };
            output.frames.push(frame);
        }
    }
}

/// Returns the interval between routine probes. It grows with the number of routers that receive
/// each reply, to avoid exhausting OVN's meter or overloading ovs-vswitchd.
fn routine_gap_ms(node: &impl Node) -> u64 {
    let copies_per_reply = if node.fans_out_replies() {
        node.group().followers.len() + 1
    } else {
        1
    };
    let gap_ms = (copies_per_reply * 1_000 / METER_RATE) as u64;
    gap_ms.clamp(MIN_ROUTINE_GAP_MS, MAX_ROUTINE_GAP_MS)
}
