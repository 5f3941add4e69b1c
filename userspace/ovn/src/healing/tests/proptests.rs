//! Plays random faults against the neighbour table, in both families, with and without steering.
//!
//! After each fault, all routers must have the owner's MAC in time. No second may have too many
//! frames, and every reported repair must be true.

use std::net::Ipv6Addr;

use proptest::prelude::*;

use super::*;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The address moves. A former holder that refuses the traffic looks the same, because resets
    /// and ICMP errors are no answers.
    Move,
    /// The owner answers no packets for this long before the move.
    HangThenMove(u64),
    /// The address has no owner for this long before the move.
    GoneThenMove(u64),
    /// The owner is away for this long, while a proxy replies for it.
    AwayBehindProxy(u64),
    /// The new owner announces itself.
    AnnouncedMove,
    UplinkDown(u64),
    /// ovs-vswitchd stalls for this long.
    Stall(u64),
}

#[derive(Clone, Debug)]
struct History {
    mode: Mode,
    is_ipv6: bool,
    is_next_hop: bool,
    /// Whether the owners have virtual MACs, and answer from others.
    is_virtual: bool,
    has_evidence: bool,
    routers: usize,
    /// The delay of a proxy that replies all the time, if there is one.
    proxy_delay_ms: Option<u64>,
    /// Each fault, with the healthy time before it and the frame after it that is lost, if any.
    faults: Vec<(u64, Fault, Option<usize>)>,
}

fn fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        Just(Fault::Move),
        (500..3_500_u64).prop_map(Fault::HangThenMove),
        (500..20_000_u64).prop_map(Fault::GoneThenMove),
        (500..40_000_u64).prop_map(Fault::AwayBehindProxy),
        Just(Fault::AnnouncedMove),
        (100..15_000_u64).prop_map(Fault::UplinkDown),
        (100..15_000_u64).prop_map(Fault::Stall),
    ]
}

prop_compose! {
    fn history()(
        mode in prop::sample::select(MODES.as_slice()),
        (is_ipv6, is_next_hop) in any::<(bool, bool)>(),
        is_virtual in prop::bool::weighted(0.2),
        has_evidence in prop::bool::weighted(0.8),
        routers in 2..45_usize,
        proxy_delay_ms in prop::option::weighted(0.2, 100..800_u64),
        faults in prop::collection::vec(
            (12_000..40_000_u64, fault(), prop::option::weighted(0.3, 0..5_usize)),
            1..5,
        ),
    ) -> History {
        // Without evidence, only a steering agent heals, and only next hops.
        let has_evidence = has_evidence || mode == Mode::FanOut || !is_next_hop;
        History { mode, is_ipv6, is_next_hop, is_virtual, has_evidence, routers, proxy_delay_ms, faults }
    }
}

/// A world in which one address changes its owner.
struct Play<'a> {
    history: &'a History,
    world: World,
    address: IpAddr,
    owner: Host,
    /// Every MAC that has owned the address.
    owners: Vec<Mac>,
    /// Whether a MAC other than the owner's may count as live.
    is_other_mac_known: bool,
}

impl<'a> Play<'a> {
    fn new(history: &'a History) -> Self {
        let address = if history.is_ipv6 {
            Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 9).into()
        } else {
            HOST
        };
        let owner = Host {
            answers_packets: !history.is_virtual,
            ..Host::two_way(mac(100))
        };
        let mut world = World::with_routers(history.mode, history.routers);
        world.node.has_evidence = history.has_evidence;
        if history.is_next_hop {
            world.node.next_hops.insert(address);
        }
        world.add_neighbour(address, owner);
        let mut play = Self {
            history,
            world,
            address,
            owner,
            owners: vec![owner.mac],
            is_other_mac_known: false,
        };
        play.set_owner(Some(owner));
        play
    }

    fn set_owner(&mut self, owner: Option<Host>) {
        let proxy = self.history.proxy_delay_ms;
        let proxy = proxy.map(|delay_ms| Host::arp_only(PROXY_MAC).with_delay(delay_ms));
        self.world
            .hosts
            .insert(self.address, owner.into_iter().chain(proxy).collect());
    }

    fn move_address(&mut self) {
        self.owner.mac = mac(100 + self.owners.len() as u16);
        self.owners.push(self.owner.mac);
        self.set_owner(Some(self.owner));
    }

    /// The limit for a move that traffic shows, and else for one that only a routine probe finds.
    fn limit_ms(&self) -> u64 {
        let history = self.history;
        if history.has_evidence && !history.is_virtual {
            5_000
        } else if !history.has_evidence {
            15_000
        } else {
            35_000
        }
    }

    /// Injects a fault. Returns the time from its end until all routers must be right.
    fn inject(&mut self, fault: Fault) -> u64 {
        match fault {
            Fault::Move => self.move_address(),
            Fault::HangThenMove(ms) => {
                self.set_owner(Some(Host::arp_only(self.owner.mac)));
                self.world.advance_ms(ms);
                self.move_address();
            }
            // Nothing shows that a proxy is the wrong MAC unless the owner has answered traffic.
            Fault::GoneThenMove(_)
                if self.history.proxy_delay_ms.is_some() && self.limit_ms() > 5_000 => {}
            Fault::GoneThenMove(ms) => {
                self.set_owner(None);
                self.world.advance_ms(ms);
                self.move_address();
                if self.history.proxy_delay_ms.is_some() {
                    // The proxy has the rows, and each request to all hosts waits for late replies.
                    // Without steering, this second repair may also wait for the meter.
                    let waits_for_meter = self.world.node.copies_per_reply() > 20;
                    return if waits_for_meter { 18_000 } else { 8_000 };
                }
            }
            Fault::AwayBehindProxy(ms) => {
                // Without answers, a long absence looks like a move unless the proxy is a next hop.
                if self.limit_ms() > 5_000 && ms > 10_000 {
                    self.world.node.next_hops.insert(ip(2));
                    self.world.set_all_rows(ip(2), PROXY_MAC);
                    self.world
                        .hosts
                        .insert(ip(2), vec![Host::arp_only(PROXY_MAC)]);
                }
                self.world
                    .hosts
                    .insert(self.address, vec![Host::arp_only(PROXY_MAC)]);
                self.world.advance_ms(ms);
                self.world
                    .hosts
                    .get_mut(&self.address)
                    .unwrap()
                    .push(self.owner);
                // With many routers and no mirror, the meter then needs a second for each 20.
                let corrections_ms = self.world.node.copies_per_reply() as u64 * 60;
                let is_two_way = self.limit_ms() == 5_000;
                return corrections_ms + if is_two_way { 1_600 } else { 1_500 + ms / 4 };
            }
            Fault::AnnouncedMove => {
                self.move_address();
                self.world
                    .receive(self.address, Event::Claim(self.owner.mac));
            }
            Fault::UplinkDown(ms) | Fault::Stall(ms) => {
                let is_stall = matches!(fault, Fault::Stall(_));
                (self.world.is_stalled, self.world.is_uplink_down) = (is_stall, !is_stall);
                self.world.advance_ms(ms);
                (self.world.is_stalled, self.world.is_uplink_down) = (false, false);
                return 0;
            }
        }
        self.limit_ms()
    }

    /// Whether the repair of `fault` may wait because another MAC is known.
    fn waits_for_linux(&mut self, fault: Fault) -> bool {
        let was_known = self.is_other_mac_known;
        self.is_other_mac_known = match fault {
            Fault::AwayBehindProxy(_) | Fault::AnnouncedMove => true,
            Fault::UplinkDown(_) | Fault::Stall(_) => was_known,
            // Only a proxy has replied to the request that has found the new owner.
            _ => false,
        } || self.history.proxy_delay_ms.is_some();
        was_known
            && matches!(
                fault,
                Fault::Move | Fault::HangThenMove(_) | Fault::GoneThenMove(_)
            )
    }

    /// The time, the MACs in the rows, and the last frames.
    fn describe(&self) -> String {
        let frames: Vec<_> = self.world.sent_frames.iter().rev().take(12).collect();
        let macs = self.world.node.macs_in_use(self.address);
        format!(
            "at {:?}, rows have {macs:?}, last frames first: {frames:?}",
            self.world.now
        )
    }

    /// Advances until all routers have the owner's MAC. Returns `false` after `limit_ms`.
    fn heals_within(&mut self, limit_ms: u64) -> bool {
        let deadline = self.world.now.after(limit_ms);
        while !self.world.all_rows_have(self.address, self.owner.mac) {
            if self.world.now >= deadline {
                return false;
            }
            self.world.step();
        }
        true
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn routers_end_with_the_owners_mac_in_time(history in history()) {
        let mut play = Play::new(&history);
        for &(healthy_ms, fault, lost_frame) in &history.faults {
            play.world.advance_ms(healthy_ms);
            let mut limit_ms = play.inject(fault);
            if play.waits_for_linux(fault) {
                limit_ms += 35_000;
                // A virtual MAC has had its one check, and this world lacks OVN's own probe.
                if history.is_virtual && history.has_evidence {
                    play.world.receive(play.address, Event::Claim(play.owner.mac));
                    play.is_other_mac_known = true;
                }
            }
            if let Some(position) = lost_frame {
                play.world.losses = (0..=position).map(|index| index == 0).collect();
                // A lost frame costs a retransmission, or one pause of a replaced MAC.
                limit_ms += match fault {
                    Fault::AwayBehindProxy(_) => limit_ms * 3 / 2,
                    _ => 1_000,
                };
            }
            prop_assert!(play.heals_within(limit_ms), "{fault:?}: {}", play.describe());
            play.world.advance_ms(6_000);
            play.world.losses.clear();
            play.world.node.next_hops.remove(&ip(2));
            play.set_owner(Some(play.owner));
            prop_assert!(play.heals_within(3_000), "{fault:?}: {}", play.describe());
        }

        // Once the replaced MAC is forgotten, only the routine probes are left.
        play.world.advance_ms(620_000);
        let probes_per_minute = if !history.has_evidence { 7 } else if history.is_virtual { 2 } else { 0 };
        let frames = play.world.frames_in(120_000);
        prop_assert!(frames.len() <= 2 * probes_per_minute, "{frames:?}");
        prop_assert!(play.world.all_rows_have(play.address, play.owner.mac));
        if history.mode == Mode::FanOut && !history.is_next_hop && history.routers <= 12 {
            prop_assert!(play.world.most_metered_in_ten_seconds() <= 83);
        }
        // Only traffic can show that a MAC which replies is a proxy's.
        let can_detect_proxy = play.limit_ms() == 5_000;
        for repair in &play.world.repairs {
            let is_owner = play.owners.contains(&repair.new_mac);
            prop_assert!(is_owner || !can_detect_proxy, "{repair}");
        }
    }
}
