//! Generates the episodes in which the agent stops steering.

use super::Generator;
use crate::twins::history::{
    Address, Agent, AgentStep, FrameKind, HOST_NETWORK, Networks, Owner, Step,
};
use crate::twins::hosts::Hosts;

/// Steps that make the agent stop steering. `Pause` is listed twice because it is the only way to
/// exercise `Resume`.
const STOP_STEPS: [AgentStep; 9] = [
    AgentStep::Pause,
    AgentStep::Freeze,
    AgentStep::LoseDatabase,
    AgentStep::LoseLock,
    AgentStep::Kill,
    AgentStep::Stop,
    AgentStep::Pause,
    AgentStep::SteerOff,
    AgentStep::Cleanup,
];

/// Longer than Linux's `delay_first_probe_time` (5 s) and `locktime` (1 s) together.
const HOST_TRAFFIC_SECONDS: u8 = 7;

impl Generator {
    /// Stops steering permanently. Then, for each address family, resolves a neighbour from a UDN,
    /// fails it over and pings it from all networks.
    pub(super) fn stop_permanently(&mut self) {
        use Address::{A4, A6, B4, B6, Gateway4, Gateway6};
        let step = self.one_of(&STOP_STEPS);
        if matches!(self.agent.after(step), Agent::Dead | Agent::Stopped) {
            self.fail_over_soon_after(step);
            self.push(Step::Agent(AgentStep::Expire));
        } else {
            self.stop_agent_with(step);
        }
        let all_networks: Networks = (0..=self.udns).collect();
        for family in [[A6, B6, Gateway6], [A4, B4, Gateway4]] {
            let address = self.one_of(&family);
            let first = self.other_host(address);
            let udn = self.rng.u8(1..=self.udns);
            self.push(Step::Move(address, Owner::with_defaults(first)));
            self.push(Step::ExpireRows(address, all_networks.clone()));
            self.ping_from(address, [udn].into());
            let second = self.other_host(address);
            self.push(Step::Move(address, Owner::with_defaults(second)));
            self.push(Step::Send(address, second, FrameKind::Announcement));
            self.ping_from(address, all_networks.clone());
        }
    }

    /// Makes the host use its ARP entry just before the last silent move of `stop_permanently`.
    ///
    /// Linux ignores a new MAC for 1 s after an entry's state has changed, and the first packet to a
    /// stale entry changes that state. An unused entry turns stale at a random time, so chance would
    /// decide in which lab the host accepts the reply to the UDN's request.
    pub(super) fn add_host_traffic_before_last_silent_move(&mut self) {
        if self.agent == Agent::Running {
            return;
        }
        let is_row_expiry = |step: &Step| matches!(step, Step::ExpireRows(..));
        let Some(expiry) = self.steps.iter().rposition(is_row_expiry) else {
            return;
        };
        let (earlier, rest) = self.steps.split_at(expiry.saturating_sub(1));
        let [Step::Move(address, _), _, ping, ..] = rest else {
            return;
        };
        let mut hosts = Hosts::default();
        for step in earlier {
            hosts.apply(step);
        }
        if ping.has_host_traffic() && !hosts.owners(*address).is_empty() {
            let traffic = Step::PingFor(*address, [HOST_NETWORK].into(), HOST_TRAFFIC_SECONDS);
            self.steps.insert(earlier.len(), traffic);
        }
    }

    /// Disables the agent with `step`. As soon as steering should have stopped, fails over one
    /// address per family and pings it from all networks.
    fn fail_over_soon_after(&mut self, step: AgentStep) {
        use Address::{A4, A6, Gateway4, Gateway6};
        let all_networks: Networks = (0..=self.udns).collect();
        let addresses = [[A4, Gateway4], [A6, Gateway6]].map(|family| self.one_of(&family));
        for address in addresses {
            let first = self.other_host(address);
            self.push(Step::Move(address, Owner::with_defaults(first)));
            self.push(Step::ExpireRows(address, all_networks.clone()));
            // Without rows of their own, the followers would just use the source's.
            self.push(Step::Learn(address, all_networks.clone()));
        }
        self.stop_agent_with(step);
        let seconds_until_steering_stops = match step {
            AgentStep::Stop => 1,
            AgentStep::LoseDatabase | AgentStep::LoseLock => 15,
            _ => 5,
        };
        self.push(Step::Wait(seconds_until_steering_stops));
        for address in addresses {
            let second = self.other_host(address);
            self.push(Step::Move(address, Owner::with_defaults(second)));
            self.push(Step::Send(address, second, FrameKind::Announcement));
        }
        for address in addresses {
            self.ping_from(address, all_networks.clone());
        }
    }

    pub(super) fn stop_agent(&mut self) {
        if self.agent == Agent::Running {
            let step = self.one_of(&STOP_STEPS);
            self.stop_agent_with(step);
        }
    }

    fn stop_agent_with(&mut self, step: AgentStep) {
        self.push(Step::Agent(step));
        if self.percent_chance(25) {
            self.push(Step::ReplaceFlows);
        }
    }
}
