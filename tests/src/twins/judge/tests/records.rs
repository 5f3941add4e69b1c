//! Builds the synthetic records that the tests pass to `judge`.

use std::time::Duration;

use super::{Kind, Limit, judge};
use crate::twins::history::{Address, HOST_NETWORK, History, Host, SOURCE, Step};
use crate::twins::record::{Echo, Observation, Record};

/// The network that sends the pings.
const FOLLOWER: u8 = 1;

/// Builds synthetic records for both labs. Two-element array arguments are
/// `[without agent, with agent]`.
pub(super) struct Twins {
    pub(super) history: History,
    pub(super) without: Record,
    pub(super) with: Record,
}

impl Twins {
    pub(super) fn parse(text: &str) -> Self {
        let history: History = text.parse().unwrap();
        let mut at = Duration::ZERO;
        let steps = history.steps.iter().map(|step| {
            if let Step::Wait(seconds) = *step {
                at += Duration::from_secs(seconds.into());
            }
            Observation {
                at,
                ..Observation::default()
            }
        });
        let record = Record {
            steps: steps.collect(),
        };
        Self {
            history,
            without: record.clone(),
            with: record,
        }
    }

    /// Applies `change` to the last step in both records.
    pub(super) fn update_last_step<T>(
        mut self,
        values: [T; 2],
        change: impl Fn(&mut Observation, T),
    ) -> Self {
        for (record, value) in [&mut self.without, &mut self.with].into_iter().zip(values) {
            change(record.steps.last_mut().unwrap(), value);
        }
        self
    }

    /// Adds a ping from network 1 with the given reply times in milliseconds.
    pub(super) fn reply_ms(self, replies: [Option<u64>; 2]) -> Self {
        self.update_last_step(replies, |observation, reply| {
            let connections = observation
                .echoes
                .entry(FOLLOWER)
                .or_insert_with(|| vec![Vec::new()]);
            connections.last_mut().unwrap().push(Echo {
                sent: Duration::ZERO,
                answered: reply.map(Duration::from_millis),
            });
        })
    }

    /// Adds a connection from network 1 with a single ping.
    pub(super) fn connection(mut self, replies: [Option<u64>; 2]) -> Self {
        for record in [&mut self.without, &mut self.with] {
            let echoes = &mut record.steps.last_mut().unwrap().echoes;
            echoes.entry(FOLLOWER).or_default().push(Vec::new());
        }
        self.reply_ms(replies)
    }

    /// Adds `count` identical connections.
    pub(super) fn connections(self, count: usize, replies: [Option<u64>; 2]) -> Self {
        (0..count).fold(self, |twins, _| twins.connection(replies))
    }

    /// Points a network's row at the given hosts, or removes it.
    fn row(self, network: u8, hosts: [Option<Host>; 2]) -> Self {
        self.update_last_step(hosts, |observation, host| {
            observation.rows.remove(&network);
            if let Some(host) = host {
                observation.rows.insert(network, host.mac());
            }
        })
    }

    pub(super) fn source_row(self, hosts: [Option<Host>; 2]) -> Self {
        self.row(SOURCE, hosts)
    }

    pub(super) fn follower_row(self, hosts: [Option<Host>; 2]) -> Self {
        self.row(FOLLOWER, hosts)
    }

    /// Sets the number of ARP requests that the node sent for `a4`.
    pub(super) fn requests(self, requests: [usize; 2]) -> Self {
        self.update_last_step(requests, |observation, requests| {
            observation.requests.insert(Some(Address::A4), requests);
        })
    }

    pub(super) fn stall_ms(self, milliseconds: u64) -> Self {
        self.update_last_step([0, milliseconds], |observation, stall| {
            observation.stall = Duration::from_millis(stall);
        })
    }

    /// Marks the agent as writing a row only when a follower requests it.
    pub(super) fn mirrors_on_demand(self) -> Self {
        self.update_last_step([false, true], |observation, mirrors_on_demand| {
            observation.mirrors_on_demand = mirrors_on_demand
        })
    }

    /// Lets the followers use the source's rows in the lab with the agent.
    pub(super) fn shared_lookup(self) -> Self {
        self.update_last_step([false, true], |observation, is_active| {
            observation.shared_lookup = is_active
        })
    }

    pub(super) fn static_binding(self, host: Host) -> Self {
        self.update_last_step([None, Some(host.mac())], |observation, mac| {
            observation.static_mac = mac
        })
    }

    /// Sets the start time of the last step.
    pub(super) fn starting_at_second(self, seconds: u64) -> Self {
        self.update_last_step([Duration::from_secs(seconds); 2], |observation, at| {
            observation.at = at
        })
    }

    /// Copies network 1's ping results to the source.
    pub(super) fn copy_ping_results_to_source(mut self) -> Self {
        for record in [&mut self.without, &mut self.with] {
            let echoes = &mut record.steps.last_mut().unwrap().echoes;
            echoes.insert(SOURCE, echoes[&FOLLOWER].clone());
        }
        self
    }

    /// Gives network 1's row and ping results to the host instead.
    pub(super) fn sent_by_host(self) -> Self {
        self.update_last_step([(); 2], |observation, ()| {
            let echoes = observation.echoes.remove(&FOLLOWER).unwrap();
            observation.echoes.insert(HOST_NETWORK, echoes);
            let row = observation.rows.remove(&FOLLOWER);
            observation.rows.extend(row.map(|mac| (HOST_NETWORK, mac)));
        })
    }

    /// Gives the Linux host one ping a second, with these results.
    pub(super) fn linux_replies(self, replies: &[bool]) -> Self {
        self.update_last_step([(); 2], |observation, ()| {
            let echo = |(second, is_answered): (u64, &bool)| {
                let sent = Duration::from_secs(second);
                Echo {
                    sent,
                    answered: is_answered.then_some(sent),
                }
            };
            observation.linux_echoes = vec![(0..).zip(replies).map(echo).collect()];
        })
    }

    /// Adds `count` pings at this interval, of which the agent's lab loses the first `lost`.
    pub(super) fn stream(self, interval_ms: u64, count: u64, lost: u64) -> Self {
        self.update_last_step([0, lost], |observation, lost| {
            let echo = |nth| {
                let sent = Duration::from_millis(nth * interval_ms);
                Echo {
                    sent,
                    answered: (nth >= lost).then_some(sent),
                }
            };
            observation
                .echoes
                .insert(FOLLOWER, vec![(0..count).map(echo).collect()]);
        })
    }

    pub(super) fn only_heals(self) -> Self {
        self.update_last_step([false, true], |observation, only_heals| {
            observation.only_heals = only_heals;
        })
    }

    pub(super) fn verdict(&self) -> (Vec<Kind>, Vec<Limit>) {
        let verdict = judge(&self.history, &self.without, &self.with);
        let kinds = verdict.differences.iter().map(|difference| difference.kind);
        (kinds.collect(), verdict.known_limits.into_iter().collect())
    }
}
