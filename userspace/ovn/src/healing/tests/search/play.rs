//! Plays one history with the agent, without it and for Linux hosts, and compares each packet's fate.

use std::{collections::BTreeSet, net::Ipv6Addr};

use super::{
    super::*,
    history::{Address, Agent, Answers, History, Notice, Role, Senders, Setup, Step},
    wire::{LinuxHosts, Node, POD_ROUTER, SECOND_ROUTER},
};
use crate::base::time::Millis;

/// How long a sender may lose packets that it would not lose without the agent.
const MAX_HARM_MS: u64 = 3_000;
const RARE_PACKET_INTERVAL_MS: u64 = 5_000;
/// How long the service of a [`Step::SlowMove`] takes to start.
const SLOW_START_MS: u64 = 15_000;

/// A broken property, with the router of the sender. `None` is the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Safety(Option<usize>),
    Recovery(Option<usize>),
}

#[derive(Clone)]
struct Sender {
    /// `None` for the host.
    router: Option<usize>,
    interval_ms: u64,
    next_packet_at: Millis,
    linux: LinuxHosts,
    /// Since when only the agent's node has lost the packets.
    harmed_since: Option<Millis>,
    /// Whether the packets of the two seconds before the last step have all arrived.
    was_healthy: bool,
    /// When the last packet was lost, and when the last one that followed a lost one.
    lost_at: Millis,
    cut_off_at: Millis,
    /// Since when healing has owed the sender a recovery.
    owed_since: Millis,
    /// A MAC that has replied again before healing had to replace it.
    returned_mac: Option<Mac>,
}

#[derive(Clone)]
pub(super) struct Play {
    pub(super) history: History,
    pub(super) is_running: bool,
    setup: Setup,
    ip: IpAddr,
    /// The owner, the other machine and the proxy.
    machines: [(Mac, Role); 3],
    /// When the owner of a slow move begins to serve.
    serves_at: Option<Millis>,
    /// A machine that has died while it answered no traffic.
    hung_mac: Option<Mac>,
    /// When a machine, a sender or the agent last changed.
    changed_at: Millis,
    /// Linux hosts that have an entry, and send nothing.
    idle_linux: LinuxHosts,
    with_agent: Node,
    without_agent: Node,
    senders: Vec<Sender>,
}

impl Play {
    pub(super) fn new(setup: Setup) -> Self {
        let ip = if setup.is_ipv6 {
            Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 9).into()
        } else {
            HOST
        };
        let mut world = World::with_routers(Mode::FanOut, 3);
        world.set_healing(None);
        world.node.has_evidence = setup.answers != Answers::Offloaded;
        if setup.address == Address::NextHop {
            world.node.next_hops.insert(ip);
        }
        world.add_neighbour(ip, Host::two_way(OLD_MAC));
        if setup.senders != Senders::Pod && setup.senders != Senders::Nobody {
            world.add_host_traffic();
        }
        // The routers have their rows from a reply, and have used them.
        world.node.note_claim(ip, Event::Reply(OLD_MAC), world.now);
        world.hosts.insert(
            ip,
            vec![Host {
                answers_packets: setup.answers == Answers::Seen,
                ..Host::two_way(OLD_MAC)
            }],
        );
        world.advance_ms(PACKET_INTERVAL_MS);
        let node = Node::new(world, ip);
        let mut play = Self {
            history: vec![],
            is_running: false,
            setup,
            ip,
            machines: [
                (OLD_MAC, Role::Serving),
                (NEW_MAC, Role::Gone),
                (PROXY_MAC, Role::Gone),
            ],
            serves_at: None,
            hung_mac: None,
            changed_at: node.world.now,
            idle_linux: LinuxHosts::new(setup.is_ipv6, Some(OLD_MAC), node.world.now),
            with_agent: node.clone(),
            without_agent: node,
            senders: Vec::new(),
        };
        if setup.agent == Agent::Running {
            play.start_agent();
        }
        if [Senders::Both, Senders::Host].contains(&setup.senders) {
            play.add_sender(None, PACKET_INTERVAL_MS, Some(OLD_MAC));
        }
        if ![Senders::Host, Senders::Nobody].contains(&setup.senders) {
            play.add_sender(Some(POD_ROUTER), PACKET_INTERVAL_MS, Some(OLD_MAC));
        }
        play.set_machines();
        for _ in 0..15_000 / PACKET_INTERVAL_MS {
            assert_eq!(play.tick(&mut |_| {}), None);
        }
        play
    }

    const fn now(&self) -> Millis {
        self.with_agent.world.now
    }

    fn start_agent(&mut self) {
        let world = &mut self.with_agent.world;
        if self.setup.agent == Agent::Absent {
            world.restart_agent();
        }
        world.set_mode(self.setup.mode);
        if self.setup.address == Address::Node {
            let binding = StaticBinding {
                node_mac: OLD_MAC,
                mac: OLD_MAC,
            };
            world.node.static_bindings.insert(self.ip, binding);
        }
        world.set_healing(Some(INTERVAL_MS));
        self.is_running = true;
    }

    fn add_sender(&mut self, router: Option<usize>, interval_ms: u64, mac: Option<Mac>) {
        let now = self.now();
        self.senders.push(Sender {
            router,
            interval_ms,
            next_packet_at: now.after(PACKET_INTERVAL_MS),
            linux: LinuxHosts::new(self.setup.is_ipv6, mac, now),
            harmed_since: None,
            was_healthy: false,
            lost_at: now,
            cut_off_at: now,
            owed_since: now,
            returned_mac: None,
        });
    }

    fn set_machines(&mut self) {
        let present = self.machines.iter().filter(|(_, role)| *role != Role::Gone);
        let mut hosts: Vec<_> = present
            .map(|&(mac, role)| Host {
                answers_packets: role != Role::Replying && self.setup.answers == Answers::Seen,
                delay_ms: match mac {
                    OLD_MAC => 0,
                    NEW_MAC => 20,
                    _ => 200,
                },
                ..Host::two_way(mac)
            })
            .collect();
        hosts.sort_by_key(|host| host.delay_ms);
        self.with_agent.world.hosts.insert(self.ip, hosts.clone());
        self.without_agent.world.hosts.insert(self.ip, hosts);

        self.changed_at = self.now();
        for sender in &mut self.senders {
            sender.was_healthy =
                self.changed_at.since(sender.lost_at) >= 1_500 + sender.interval_ms;
            sender.owed_since = self.changed_at;
        }
    }

    /// Returns the play after `step`, or `None` if the step changes nothing.
    pub(super) fn after(&self, step: Step) -> Option<Self> {
        let [owner, other, proxy] = self.machines;
        let moved = |new, former| [(other.0, new), (owner.0, former), proxy];
        let (machines, notice) = match step {
            Step::Move(notice, former) => (moved(Role::Serving, former), notice),
            Step::SlowMove(notice, former) => (moved(Role::Replying, former), notice),
            Step::Owner(role) => ([(owner.0, role), other, proxy], Notice::Silent),
            Step::Other(role) => ([owner, (other.0, role), proxy], Notice::Silent),
            Step::FalseClaim(notice) => ([owner, (other.0, Role::Replying), proxy], notice),
            Step::Proxy => ([owner, other, (proxy.0, Role::Replying)], Notice::Silent),
            Step::Join | Step::JoinRarely | Step::Agent => (self.machines, Notice::Silent),
        };
        let has_joined = self
            .senders
            .iter()
            .any(|sender| sender.router == Some(SECOND_ROUTER));
        let is_change = match step {
            Step::Join | Step::JoinRarely => !has_joined,
            Step::Agent => true,
            _ => machines != self.machines || notice != Notice::Silent,
        };
        // A former owner that comes back in the instant of a move would be a race.
        let is_tie =
            owner.1 == Role::Gone && machines[1].0 == owner.0 && machines[1].1 != Role::Gone;
        if !is_change || is_tie {
            return None;
        }

        let mut play = self.clone();
        // A step between a probe and its reply would be a race narrower than one round trip.
        for _ in 0..4 {
            if play.with_agent.is_in_round_trip() {
                play.tick(&mut |_| {});
            }
        }
        play.history.push((step, 0));
        for (mac, role) in machines {
            if role == Role::Gone && play.machines.contains(&(mac, Role::Replying)) {
                play.hung_mac = Some(mac);
            }
        }
        play.machines = machines;
        if machines[0] != owner {
            play.serves_at =
                matches!(step, Step::SlowMove(..)).then(|| play.now().after(SLOW_START_MS));
        }
        match step {
            Step::Join => {
                play.add_sender(Some(SECOND_ROUTER), PACKET_INTERVAL_MS, None);
                play.senders[1].linux = self.senders[0].linux.clone();
            }
            Step::JoinRarely => {
                play.add_sender(Some(SECOND_ROUTER), RARE_PACKET_INTERVAL_MS, None);
                play.with_agent.resolve(SECOND_ROUTER);
                play.without_agent.resolve(SECOND_ROUTER);
            }
            Step::Agent => play.start_agent(),
            _ => {}
        }
        for index in 0..play.senders.len() {
            let is_in_time =
                play.now().since(play.changed_at) < play.recovery_ms(&play.senders[index]);
            let is_in_time = is_in_time || !play.is_running;
            let sender = &mut play.senders[index];
            if notice != Notice::Silent {
                sender.returned_mac = None;
            } else if matches!(step, Step::Other(_)) && other.1 == Role::Gone && is_in_time {
                sender.returned_mac = Some(other.0);
            }
        }
        play.set_machines();
        play.deliver(notice, other.0);
        Some(play)
    }

    fn deliver(&mut self, notice: Notice, mac: Mac) {
        let (frame, missed): (_, &[usize]) = match notice {
            Notice::Silent => return,
            Notice::Announcement => (Event::Claim(mac), &[]),
            Notice::MissedByPod => (Event::Claim(mac), &[POD_ROUTER]),
            Notice::MissedByOthers => (Event::Claim(mac), &[0, SECOND_ROUTER]),
            Notice::Request => (Event::Stray(mac, Stray::LearntBySource), &[]),
            Notice::UnicastNs => (Event::Stray(mac, Stray::UnicastNs), &[]),
        };
        let now = self.now();
        self.idle_linux.receive(frame, now);
        for node in [&mut self.with_agent, &mut self.without_agent] {
            node.world.last_of_several_repliers = None;
            if missed.is_empty() {
                node.world.receive(self.ip, frame);
            } else {
                node.world.announce_past(missed, self.ip, mac);
            }
        }
        for sender in &mut self.senders {
            sender.linux.receive(frame, now);
        }
    }

    fn serving_mac(&self) -> Option<Mac> {
        let (mac, role) = self.machines[0];
        (role == Role::Serving).then_some(mac)
    }

    /// The time in which healing replaces a MAC that has stopped replying. The limits are those of
    /// `docs/limits.md`, with some seconds for the probes.
    fn recovery_ms(&self, sender: &Sender) -> u64 {
        // A path shows its silence only with its second packet.
        let wait_ms = 2 * (sender.interval_ms - PACKET_INTERVAL_MS);
        wait_ms
            + match self.setup.address {
                _ if sender.was_healthy && self.setup.answers == Answers::Seen => 5_000,
                Address::NextHop => 15_000,
                _ => 35_000,
            }
    }

    /// Advances to the next packets, and judges them. `watch` sees each change of the agent's node.
    fn tick(&mut self, watch: &mut impl FnMut(&World)) -> Option<Fault> {
        let now = self.now().after(PACKET_INTERVAL_MS);
        self.with_agent.world.run_until(now, watch);
        self.with_agent.world.sent_frames.clear();
        self.without_agent.world.run_until(now, &mut |_| {});
        if self.serves_at.take_if(|at| *at <= now).is_some() {
            self.machines[0].1 = Role::Serving;
            self.set_machines();
        }

        let mut fault = None;
        for index in 0..self.senders.len() {
            let sender = &mut self.senders[index];
            let sends = sender.next_packet_at <= now;
            let machines = &self.without_agent.world.hosts[&self.ip];
            sender.linux.poll(sends, machines, now);
            if sends {
                sender.next_packet_at = now.after(sender.interval_ms);
                fault = fault.or(self.judge_packet(index));
            }
        }
        fault
    }

    fn replies(&self, mac: Option<Mac>) -> bool {
        self.machines
            .iter()
            .any(|&(own, role)| mac == Some(own) && role != Role::Gone)
    }

    /// Whether a Linux host loses the packet that `sender` sends now.
    fn is_lost_by_linux(&self, sender: &Sender) -> bool {
        let serving = self.serving_mac();
        // These hosts may send nothing, so only a MAC that replies shows what they would keep. The
        // node's own kernel can have taken a reply to OVN's request, and a new network has no history.
        let node = &self.without_agent;
        let own_mac = node
            .mac(None)
            .filter(|_| node.world.last_of_several_repliers.is_some());
        let idle_mac = self
            .idle_linux
            .macs()
            .next()
            .flatten()
            .filter(|_| sender.interval_ms > PACKET_INTERVAL_MS);
        sender.linux.macs().any(|mac| mac != serving)
            || [own_mac, idle_mac]
                .into_iter()
                .any(|mac| mac != serving && self.replies(mac))
    }

    fn judge_packet(&mut self, index: usize) -> Option<Fault> {
        let (now, serving, router) = (self.now(), self.serving_mac(), self.senders[index].router);
        let mac = self.with_agent.send(router);
        let is_lost = serving.is_none() || mac != serving;
        let is_lost_without_agent = self.without_agent.send(router) != serving;

        let sender = &self.senders[index];
        let is_judged = serving.is_some() && !self.is_lost_by_linux(sender);
        let recovery_ms = self.recovery_ms(sender);
        let is_kept = self.replies(mac)
            && [
                self.with_agent.world.last_of_several_repliers,
                sender.returned_mac,
            ]
            .contains(&mac);
        let shows_death = self.setup.answers == Answers::Seen && mac != self.hung_mac;
        let is_hidden = !shows_death && router.is_some() && !self.replies(mac);
        let max_harm_ms = if is_hidden { recovery_ms } else { MAX_HARM_MS };

        let sender = &mut self.senders[index];
        if is_lost {
            if now.since(sender.lost_at) <= sender.interval_ms {
                sender.cut_off_at = now;
            }
            sender.lost_at = now;
        }
        if is_kept && is_lost {
            sender.owed_since = now;
        }
        let has_returned =
            is_kept && mac == sender.returned_mac && self.setup.answers != Answers::Seen;
        let is_harmed = is_judged && is_lost && !is_lost_without_agent && !has_returned;
        sender.harmed_since = is_harmed.then(|| sender.harmed_since.unwrap_or(now));
        if sender
            .harmed_since
            .is_some_and(|at| now.since(at) > max_harm_ms)
        {
            return Some(Fault::Safety(router));
        }
        let is_late = sender.cut_off_at.since(sender.owed_since) > recovery_ms;
        (is_judged && is_late && self.is_running && router.is_some())
            .then_some(Fault::Recovery(router))
    }

    /// Runs until `ms` after the last step, and adds the table's states to `states`.
    pub(super) fn run_until(
        &mut self,
        ms: u64,
        states: &mut BTreeSet<String>,
    ) -> Result<(), Fault> {
        let (ip, mut last_state) = (self.ip, None);
        let mut watch = |world: &World| {
            let state = world.healer.table().state(ip);
            if last_state.replace(state) != Some(state) {
                let mut name = format!("{state:?}");
                name.truncate(name.find(' ').unwrap_or(name.len()));
                states.insert(name);
            }
        };
        while let Some((_, elapsed_ms)) = self.history.last_mut().filter(|(_, at)| *at < ms) {
            *elapsed_ms += PACKET_INTERVAL_MS;
            if let Some(fault) = self.tick(&mut watch) {
                return Err(fault);
            }
        }
        Ok(())
    }

    /// Whether a fault can follow without a further step. To save time, a long history ends once the
    /// whole node has had the serving MAC for longer than the interval of the probes.
    pub(super) fn may_fail(&self) -> bool {
        let [(owner, role), others @ ..] = self.machines;
        let is_rival = |mac: Option<Mac>| {
            others
                .iter()
                .any(|&(other, role)| mac == Some(other) && role != Role::Gone)
        };
        // A Linux host never leaves a MAC that replies.
        let can_be_judged = |sender: &Sender| !sender.linux.macs().any(is_rival);
        let (node, now) = (&self.with_agent, self.now());
        let quiet_ms = if others.iter().all(|(_, role)| *role == Role::Gone) {
            2_000
        } else if self.history.len() > 2 {
            INTERVAL_MS + 2_000
        } else {
            u64::MAX
        };
        let is_quiet = |sender: &Sender| {
            now.since(sender.lost_at.max(self.changed_at)) >= quiet_ms
                && sender.cut_off_at.since(sender.owed_since) <= self.recovery_ms(sender)
        };
        let is_settled = role == Role::Serving
            && node.world.all_rows_have(self.ip, owner)
            && node.mac(None).is_none_or(|mac| mac == owner)
            && self.senders.iter().all(is_quiet);
        (role == Role::Serving || self.serves_at.is_some())
            && self.senders.iter().any(can_be_judged)
            && !is_settled
    }

    /// Plays a history again, and lists each step, frame and change.
    pub(super) fn timeline(setup: Setup, history: &History) -> String {
        let mut play = Self::new(setup);
        let ip = play.ip;
        let mut lines = vec!["time, the host's MAC, the rows, the state, a frame".to_owned()];
        let mut last = String::new();
        for &(step, ms) in history {
            play = play.after(step).unwrap();
            lines.push(format!("{} {step:?}", play.now().0));
            for _ in 0..ms / PACKET_INTERVAL_MS {
                play.tick(&mut |world| {
                    let host = world.node.host_mac(ip);
                    let rows: Vec<_> = world.node.rows[&ip].values().collect();
                    let line = format!("{host:?} {rows:?} {:?}", world.healer.table().state(ip));
                    let frame = world.sent_frames.last().filter(|(at, _)| *at == world.now);
                    if line != last || frame.is_some() {
                        let frame = frame.map(|(_, frame)| frame);
                        lines.push(format!("{} {line} {:?}", world.now.0, frame.as_slice()));
                    }
                    last = line;
                });
            }
        }
        lines.join("\n")
    }
}
