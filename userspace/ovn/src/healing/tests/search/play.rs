//! Plays one history, and judges the MACs of the host and the routers after each event.

use std::{collections::BTreeSet, net::Ipv6Addr};

use super::{
    super::*,
    history::{Address, Answers, History, Notice, Role, Senders, Setup, Step},
};
use crate::{base::time::Millis, neighbours::Decision};

/// How long the agent may keep the host or a router from the serving MAC that it had.
const MAX_HARM_MS: u64 = 3_000;
/// A MAC that the agent takes back within this time was only the side effect of a probe. So
/// was one that the proxy's reply to the same request overwrites.
const UNDO_MS: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Takes(Harm),
    KeepsMacThatIsGone,
    IgnoresMacThatServesHost,
}

/// The agent has taken the host or a router from the serving MAC, and has given it `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Harm {
    pub(super) from_host: bool,
    pub(super) to: Mac,
    pub(super) at: Millis,
    pub(super) decision: Option<Decision>,
    /// Whether the last packet to the serving MAC had been answered from that MAC.
    pub(super) was_answered: bool,
}

/// The host's entry, or a router's row.
#[derive(Clone, Copy, Default)]
struct Binding {
    mac: Option<Mac>,
    /// The MAC that the agent has last replaced, and when.
    replaced: Option<(Option<Mac>, Millis)>,
    harm: Option<Harm>,
}

#[derive(Clone)]
struct Judge {
    setup: Setup,
    ip: IpAddr,
    /// The owner, the other machine and the proxy.
    machines: [(Mac, Role); 3],
    /// The host, the source, a follower without traffic, and the pod's router.
    bindings: [Binding; 4],
    /// The recovery that the agent owes, and its deadline.
    recovery: Option<(Fault, Millis)>,
    /// Since when all bindings have had the serving MAC.
    healthy_since: Option<Millis>,
    has_had_two_macs: bool,
    /// When the table last moved the address, before any fault.
    moved_at: Option<Millis>,
    fault: Option<Fault>,
}

impl Judge {
    fn macs(&self, world: &World) -> [Option<Mac>; 4] {
        let mut rows = world.node.rows[&self.ip].values().copied();
        let host = world.node.host_entries.get(&self.ip).map(|(mac, _)| *mac);
        [host, rows.next(), rows.next(), rows.next_back()]
    }

    fn serving_mac(&self) -> Option<Mac> {
        let (mac, role) = self.machines[0];
        (role == Role::Serving).then_some(mac)
    }

    fn check_safety(&mut self, macs: [Option<Mac>; 4], world: &World) {
        let now = world.now;
        let serving = self.serving_mac();
        for (index, binding) in self.bindings.iter_mut().enumerate() {
            let mac = macs[index];
            if mac != binding.mac {
                // Giving back a MAC that the agent has just found dead is no undo.
                let is_found_dead = world.healer.table().decision(self.ip)
                    == serving.map(Decision::Use)
                    && self.machines.contains(&(mac.unwrap(), Role::Gone));
                let is_undo = !is_found_dead
                    && binding.replaced.is_some_and(|(old, at)| {
                        [old, Some(PROXY_MAC)].contains(&mac) && now.since(at) < UNDO_MS
                    });
                if serving.is_some() && binding.mac == serving && !is_undo {
                    let traffic = world
                        .node
                        .traffic((world.destination(self.ip), self.machines[0].0));
                    binding.harm.get_or_insert(Harm {
                        from_host: index == 0,
                        to: mac.unwrap(),
                        at: now,
                        decision: world.healer.table().decision(self.ip),
                        was_answered: traffic
                            .is_some_and(|seen| seen.answers > 0 && seen.silent_since.is_none()),
                    });
                }
                binding.replaced = (!is_undo).then_some((binding.mac, now));
                binding.mac = mac;
            }
            let Some(harm) = binding.harm else {
                continue;
            };
            if mac != serving && now.since(harm.at) > MAX_HARM_MS {
                self.fault.get_or_insert(Fault::Takes(harm));
            } else if mac == serving
                && binding
                    .replaced
                    .is_none_or(|(_, at)| now.since(at) >= UNDO_MS)
            {
                binding.harm = None;
            }
        }
    }

    fn check_recovery(&mut self, macs: [Option<Mac>; 4], now: Millis) {
        let ([host, source, _, pod], serving) = (macs, self.serving_mac());
        let Setup {
            answers, senders, ..
        } = self.setup;
        self.has_had_two_macs |= source != pod || host.is_some_and(|mac| Some(mac) != pod);
        let was_healthy = self.healthy_since.is_some_and(|at| now.since(at) >= 2_000);
        self.recovery
            .take_if(|(fault, _)| *fault == Fault::IgnoresMacThatServesHost && host != serving);
        if serving.is_none() || pod == serving || senders == Senders::Host {
            self.recovery = None;
        } else if self.recovery.is_none() {
            // The limits are those of docs/limits.md, with some seconds for the probes.
            let gone_ms = match self.setup.address {
                _ if was_healthy && answers == Answers::Seen => 5_000,
                _ if self.has_had_two_macs => 74_000,
                Address::NextHop => 15_000,
                _ => 35_000,
            };
            if host == serving && answers == Answers::Seen && senders == Senders::Both {
                self.recovery = Some((Fault::IgnoresMacThatServesHost, now.after(5_000)));
            } else if self.machines.contains(&(pod.unwrap(), Role::Gone)) {
                self.recovery = Some((Fault::KeepsMacThatIsGone, now.after(gone_ms)));
            }
        }
        self.healthy_since = (pod == serving).then(|| self.healthy_since.unwrap_or(now));
        if let Some((fault, _)) = self.recovery.filter(|(_, deadline)| now > *deadline) {
            self.fault.get_or_insert(fault);
        }
    }
}

#[derive(Clone)]
pub(super) struct Play {
    pub(super) world: World,
    pub(super) history: History,
    /// The senders of announcements that a router has missed, and when.
    pub(super) missed_macs: Vec<(Mac, Millis)>,
    /// When a request for the node last arrived while a probe was being answered.
    pub(super) crossed_at: Option<Millis>,
    judge: Judge,
}

impl Play {
    pub(super) fn new(setup: Setup) -> Self {
        let ip = if setup.is_ipv6 {
            Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 9).into()
        } else {
            HOST
        };
        let mut world = World::with_routers(setup.mode, 3);
        world.node.has_evidence = setup.answers != Answers::Offloaded;
        if setup.address == Address::NextHop {
            world.node.next_hops.insert(ip);
        } else if setup.address == Address::Node {
            let binding = StaticBinding {
                node_mac: OLD_MAC,
                mac: OLD_MAC,
            };
            world.node.static_bindings.insert(ip, binding);
        }
        world.add_neighbour(ip, Host::two_way(OLD_MAC));
        if setup.senders != Senders::Pod {
            world.add_host_traffic();
        }
        if setup.senders == Senders::Host {
            world.streams.clear();
        }
        let judge = Judge {
            setup,
            ip,
            machines: [
                (OLD_MAC, Role::Serving),
                (NEW_MAC, Role::Gone),
                (PROXY_MAC, Role::Gone),
            ],
            bindings: Default::default(),
            recovery: None,
            healthy_since: Some(world.now),
            has_had_two_macs: false,
            moved_at: None,
            fault: None,
        };
        let mut play = Self {
            world,
            history: Vec::new(),
            missed_macs: Vec::new(),
            crossed_at: None,
            judge,
        };
        play.set_machines();
        play.world.advance_ms(15_000);
        play
    }

    fn set_machines(&mut self) {
        let Judge {
            setup,
            ip,
            machines,
            ..
        } = self.judge;
        let present = machines.into_iter().filter(|(_, role)| *role != Role::Gone);
        let hosts = present.map(|(mac, role)| Host {
            answers_packets: role == Role::Serving && setup.answers == Answers::Seen,
            delay_ms: match mac {
                OLD_MAC => 0,
                NEW_MAC => 20,
                _ => 200,
            },
            ..Host::two_way(mac)
        });
        self.world.hosts.insert(ip, hosts.collect());
    }

    /// Returns the play after `step`, or `None` if the step changes nothing.
    pub(super) fn after(&self, step: Step) -> Option<Self> {
        let [owner, other, proxy] = self.judge.machines;
        let (machines, notice) = match step {
            Step::Move(notice, role) => {
                ([(other.0, Role::Serving), (owner.0, role), proxy], notice)
            }
            Step::Owner(role) => ([(owner.0, role), other, proxy], Notice::Silent),
            Step::Other(role) => ([owner, (other.0, role), proxy], Notice::Silent),
            Step::FalseClaim(notice) => ([owner, (other.0, Role::Replying), proxy], notice),
            Step::Proxy => ([owner, other, (proxy.0, Role::Replying)], Notice::Silent),
        };
        if machines == self.judge.machines && notice == Notice::Silent {
            return None;
        }

        let is_asking = self
            .world
            .sent_frames
            .last()
            .is_some_and(|(at, _)| self.world.now.since(*at) < UNDO_MS)
            || self
                .world
                .healer
                .table()
                .better_mac(self.judge.ip)
                .is_some();
        let mut play = self.clone();
        play.history.push((step, 0));
        play.judge.machines = machines;
        play.set_machines();
        if notice == Notice::MissedAnnouncement {
            play.missed_macs.push((other.0, play.world.now));
        } else if notice == Notice::Request && is_asking {
            play.crossed_at = Some(play.world.now);
        }
        let Self { world, judge, .. } = &mut play;
        let (ip, sender) = (judge.ip, other.0);
        match notice {
            Notice::Silent => {}
            Notice::Announcement => world.receive(ip, Event::Claim(sender)),
            Notice::MissedAnnouncement => world.announce_to_most_routers(ip, sender),
            Notice::Request => world.receive(ip, Event::Stray(sender, Stray::LearntBySource)),
            Notice::UnicastNs => world.receive(ip, Event::Stray(sender, Stray::UnicastNs)),
        }

        // What the step itself has changed is not the agent's doing.
        for (index, mac) in judge.macs(world).into_iter().enumerate() {
            let binding = &mut judge.bindings[index];
            if machines[0] != owner || notice != Notice::Silent {
                binding.harm = None;
            }
            if binding.mac != mac
                || (mac == Some(sender) && ![Notice::Silent, Notice::UnicastNs].contains(&notice))
            {
                // The source gets a unicast NS only because the agent steers. Its probe may wait 2 s.
                let is_by_agent = notice == Notice::UnicastNs && index > 0;
                binding.replaced = is_by_agent
                    .then_some((self.judge.macs(&self.world)[index], world.now.after(2_000)));
                binding.mac = mac;
            }
        }
        judge.recovery = None;
        Some(play)
    }

    /// Runs until `ms` after the last step, and adds the table's states to `states`.
    pub(super) fn run_until(
        &mut self,
        ms: u64,
        states: &mut BTreeSet<String>,
    ) -> Result<(), Fault> {
        let Self {
            world,
            history,
            judge,
            ..
        } = self;
        let (_, elapsed_ms) = history.last_mut().unwrap();
        let mut last_state = None;
        let mut watch = |world: &World| {
            let macs = judge.macs(world);
            judge.check_safety(macs, world);
            judge.check_recovery(macs, world.now);
            let state = world.healer.table().state(judge.ip);
            if last_state.replace(state) != Some(state) {
                let mut name = format!("{state:?}");
                name.truncate(name.find(' ').unwrap_or(name.len()));
                if name == "Moved" && judge.fault.is_none() {
                    judge.moved_at = Some(world.now);
                }
                states.insert(name);
            }
        };
        watch(world);
        world.advance_and_watch(ms - *elapsed_ms, watch);
        *elapsed_ms = ms;
        judge.fault.map_or(Ok(()), Err)
    }

    /// Plays a history again, and lists each step, frame and change.
    pub(super) fn timeline(setup: Setup, history: &History) -> String {
        let mut play = Self::new(setup);
        let mut lines =
            vec!["time, [host, source, idle router, pod's router], state, frames".to_owned()];
        let mut last = String::new();
        for &(step, ms) in history {
            play = play.after(step).unwrap();
            lines.push(format!("{} {step:?}", play.world.now.0));
            play.world.advance_and_watch(ms, |world| {
                let state = world.healer.table().state(play.judge.ip);
                let line = format!("{:?} {state:?}", play.judge.macs(world));
                let frame = world.sent_frames.last().filter(|(at, _)| *at == world.now);
                if line != last || frame.is_some() {
                    lines.push(format!(
                        "{} {line} {:?}",
                        world.now.0,
                        frame.map(|(_, frame)| frame).as_slice()
                    ));
                }
                last = line;
            });
        }
        lines.join("\n")
    }

    pub(super) const fn last_move_at(&self) -> Option<Millis> {
        self.judge.moved_at
    }

    pub(super) fn has_serving_mac_everywhere(&self) -> bool {
        self.judge.macs(&self.world) == [self.judge.serving_mac(); 4]
    }

    /// Whether a fault may still follow from what has happened so far.
    pub(super) fn is_undecided(&self) -> bool {
        let Judge {
            bindings, recovery, ..
        } = &self.judge;
        let pod = bindings[3].mac;
        recovery.is_some()
            || bindings
                .iter()
                .any(|binding| binding.harm.is_some() || binding.mac.or(pod) != pod)
    }
}
