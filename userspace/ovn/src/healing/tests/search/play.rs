//! Plays one history with the agent, without it and for a Linux host, and has each packet judged.

use std::{collections::BTreeSet, net::Ipv6Addr};

use super::{
    super::*,
    history::{Address, Agent, Answers, History, Machines, Notice, Role, Senders, Setup, Step},
    judge::{Fault, Judge, Packet, Tally},
    past::Past,
    wire::{LinuxHost, Node, POD_ROUTER, SECOND_ROUTER},
};
use crate::base::time::Millis;

/// How long the last change is watched. Linux needs 38 s to leave a dead MAC.
const LONGEST_WAIT_MS: u64 = 60_000;

#[derive(Clone)]
struct Sender {
    /// `None` for the host.
    router: Option<usize>,
    interval_ms: u64,
    next_packet_at: Millis,
    linux: LinuxHost,
    judge: Judge,
}

#[derive(Clone)]
pub(super) struct Play {
    pub(super) history: History,
    pub(super) is_running: bool,
    setup: Setup,
    ip: IpAddr,
    machines: Machines,
    /// When the owner of a slow move or an interruption begins to serve.
    serves_at: Option<Millis>,
    past: Past,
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
        let node = Node::new(world, ip, setup.ovn_probe);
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
            past: Past::new(setup, ip, node.world.now),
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
            assert_eq!(play.tick(&mut Tally::default(), &mut |_| {}), Ok(()));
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
        self.past.on_agent_start(world);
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
            linux: LinuxHost::new(self.setup.is_ipv6, mac, now),
            judge: Judge::new(
                interval_ms,
                self.setup.answers == Answers::Offloaded,
                mac.is_none(),
                now,
            ),
        });
    }

    fn set_machines(&mut self) {
        let present = self.machines.iter().filter(|(_, role)| *role != Role::Gone);
        let mut hosts: Vec<_> = present
            .map(|&(mac, role)| Host {
                answers_packets: role != Role::Replying && self.setup.answers == Answers::Seen,
                ignores_unicast: role == Role::Busy,
                ignores_broadcast: role == Role::Busy,
                delay_ms: match mac {
                    OLD_MAC => 0,
                    NEW_MAC => 20,
                    _ => 200,
                },
                mac,
            })
            .collect();
        hosts.sort_by_key(|host| host.delay_ms);
        self.with_agent.world.hosts.insert(self.ip, hosts.clone());
        self.without_agent.world.hosts.insert(self.ip, hosts);

        self.past.changed_at = self.now();
        for sender in &mut self.senders {
            sender
                .judge
                .on_change(self.machines[0].0, self.past.changed_at);
        }
    }

    /// Returns the play after `step`, or `None` if the step changes nothing.
    pub(super) fn after(&self, step: Step) -> Option<Self> {
        let [owner, other, proxy] = self.machines;
        let moved = |new, former| [(other.0, new), (owner.0, former), proxy];
        let (machines, notice) = match step {
            Step::Move(notice, former) => (moved(Role::Serving, former), notice),
            Step::SlowMove(notice, former, _) => (moved(Role::Replying, former), notice),
            Step::Owner(role) | Step::Interruption(role, _) => {
                ([(owner.0, role), other, proxy], Notice::Silent)
            }
            Step::Other(role) => ([owner, (other.0, role), proxy], Notice::Silent),
            Step::FalseClaim(notice) => ([owner, (other.0, Role::Replying), proxy], notice),
            Step::Proxy => ([owner, other, (proxy.0, Role::Replying)], Notice::Silent),
            Step::Join | Step::JoinWithoutRow(_) | Step::Agent => (self.machines, Notice::Silent),
        };
        let has_joined = self
            .senders
            .iter()
            .any(|sender| sender.router == Some(SECOND_ROUTER));
        let is_change = match step {
            Step::Join | Step::JoinWithoutRow(_) => !has_joined,
            Step::Interruption(..) => owner.1 == Role::Serving,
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
                let _ = play.tick(&mut Tally::default(), &mut |_| {});
            }
        }
        play.history.push((step, 0));
        let now = play.now();
        let before = std::mem::replace(&mut play.machines, machines);
        match step {
            Step::SlowMove(.., ms) | Step::Interruption(_, ms) => {
                play.serves_at = Some(now.after(ms));
            }
            Step::Move(..) | Step::Owner(_) => play.serves_at = None,
            Step::Join => {
                play.add_sender(Some(SECOND_ROUTER), PACKET_INTERVAL_MS, Some(OLD_MAC));
                play.senders[1].linux = play.senders[0].linux;
            }
            Step::JoinWithoutRow(interval_ms) => {
                play.add_sender(Some(SECOND_ROUTER), interval_ms, None);
                play.with_agent.remove_row(SECOND_ROUTER);
                play.without_agent.remove_row(SECOND_ROUTER);
            }
            Step::Agent => play.start_agent(),
            _ => {}
        }
        let world = &play.with_agent.world;
        play.past.on_step((step, notice), [before, machines], world);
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
        for node in [&mut self.with_agent, &mut self.without_agent] {
            if missed.is_empty() {
                node.world.receive(self.ip, frame);
            } else {
                node.world.announce_past(missed, self.ip, mac);
            }
            let in_use = node.world.node.macs_in_use(self.ip);
            node.world.repliers_to_node.retain(|it| in_use.contains(it));
        }
        for sender in &mut self.senders {
            sender.linux.receive(frame, now);
        }
    }

    /// Advances to the next packets, and judges them. `watch` sees each change of the agent's node.
    fn tick(&mut self, tally: &mut Tally, watch: &mut impl FnMut(&World)) -> Result<(), Fault> {
        let now = self.now().after(PACKET_INTERVAL_MS);
        self.with_agent.world.run_until(now, watch);
        self.with_agent.world.sent_frames.clear();
        self.without_agent.world.run_until(now, &mut |_| {});
        if self.serves_at.take_if(|at| *at <= now).is_some() {
            self.machines[0].1 = Role::Serving;
            self.set_machines();
        }

        let mut result = Ok(());
        for index in 0..self.senders.len() {
            let sender = &mut self.senders[index];
            let sends = sender.next_packet_at <= now;
            if sends {
                sender.next_packet_at = now.after(sender.interval_ms);
                sender.linux.entry.on_packet(now);
            }
            let machines = &self.without_agent.world.hosts[&self.ip];
            sender.linux.poll(machines, now);
            if sends {
                let packet = self.send(index);
                result = result.and(self.senders[index].judge.judge(packet, &self.past, tally));
            }
        }
        result
    }

    fn role(&self, mac: Option<Mac>) -> Role {
        let machine = self.machines.iter().find(|(own, _)| mac == Some(*own));
        machine.map_or(Role::Gone, |(_, role)| *role)
    }

    /// Sends a sender's packet in all three plays.
    fn send(&mut self, index: usize) -> Packet {
        let (now, ip, router) = (self.now(), self.ip, self.senders[index].router);
        let mac = self.with_agent.send(router);
        let mac_without_agent = self.without_agent.send(router);
        let mac_of_linux = self.senders[index].linux.entry.mac();
        let is_acknowledged = |mac| self.setup.acknowledges(self.role(mac));
        let [with_agent, without_agent, linux] =
            [mac, mac_without_agent, mac_of_linux].map(is_acknowledged);
        if linux {
            self.senders[index].linux.entry.confirm(now);
        }
        for (node, is_confirmed) in [
            (&mut self.with_agent, with_agent),
            (&mut self.without_agent, without_agent),
        ] {
            if is_confirmed && router.is_none() {
                node.world.node.add_host_entry(ip).confirm(now);
            }
        }

        let (owner, role) = self.machines[0];
        self.past.on_packet((owner, role), now);
        Packet {
            at: now,
            destination: self
                .past
                .describe(mac, self.role(mac), &self.with_agent.world),
            owner,
            is_served: [Role::Serving, Role::Busy].contains(&role),
            is_owner_busy: role == Role::Busy,
            mac_without_agent,
            mac_of_linux,
            is_owed_recovery: self.is_running && router.is_some(),
        }
    }

    /// Runs until `ms` after the last step, and adds the table's states to `states`.
    pub(super) fn run_until(
        &mut self,
        ms: u64,
        states: &mut BTreeSet<String>,
        tally: &mut Tally,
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
            self.tick(tally, &mut watch)?;
        }
        Ok(())
    }

    /// Whether a fault can follow without a further step. To save time, a long history ends once the
    /// whole node has had the serving MAC for longer than the interval of the probes.
    pub(super) fn may_fail(&self) -> bool {
        let [(owner, role), others @ ..] = self.machines;
        // The Linux host never leaves a MAC that replies.
        let can_be_judged = |sender: &Sender| {
            let mac = sender.linux.entry.mac();
            mac == Some(owner) || self.role(mac) == Role::Gone
        };
        let (node, now) = (&self.with_agent, self.now());
        let quiet_ms = if others.iter().all(|(_, role)| *role == Role::Gone) {
            2_000
        } else if self.history.len() > 2 {
            INTERVAL_MS + 2_000
        } else {
            u64::MAX
        };
        let is_quiet = |sender: &Sender| sender.judge.healthy_ms(now) >= quiet_ms;
        let is_settled = role == Role::Serving
            && node.world.all_rows_have(self.ip, owner)
            && node.mac(None).is_none_or(|mac| mac == owner)
            && self.senders.iter().all(is_quiet);
        let is_watched = role == Role::Serving && now.since(self.past.changed_at) < LONGEST_WAIT_MS;
        (is_watched || self.serves_at.is_some())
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
                let _ = play.tick(&mut Tally::default(), &mut |world| {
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
