//! Generates the episodes in which the agent stops steering.

use super::Generator;
use crate::twins::history::{Address, Agent, AgentStep, FrameKind, Networks, Owner, Step};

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

impl Generator {
    /// Stops steering permanently. Then, for each address family, resolves a neighbour from a UDN,
    /// fails it over and pings it from all networks.
    pub(super) fn stop_permanently(&mut self) {
        use Address::{A4, A6, B4, B6, Gateway4, Gateway6};
        let step = self.one_of(&STOP_STEPS);
        if self.agent.after(step) == Agent::Dead {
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
