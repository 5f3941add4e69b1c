//! Observations collected while playing a history on one lab, such as rows, ping results and
//! request counts. These are compared between the *twins*: one lab with the agent and one without.
//!
//! A *history* is a scripted sequence of network events, and a *row* is a router's MAC binding.

use std::{collections::BTreeMap, fmt, time::Duration};

use neighsteer_common::ids::Mac;

use super::{
    history::{Address, DEFAULT_UDNS, HOST_NETWORK, History, Step},
    sent::Sent,
    text::network_name,
};

/// The observations for every step in a history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    pub(super) steps: Vec<Observation>,
}

impl Record {
    /// For each `talk` that directly follows a `move`, returns how long after the move its slowest
    /// network had a reply. That is `None` if a network's last ping was lost.
    pub(super) fn outages(&self, history: &History) -> Vec<Option<Duration>> {
        let outage = |moved: &Observation, talk: &Observation| {
            let mut connections = talk.echoes.values().flatten();
            let slowest = connections.try_fold(Duration::ZERO, |slowest, echoes| {
                let unbroken = echoes.iter().rev().map_while(|echo| echo.answered);
                Some(slowest.max(unbroken.min()?))
            })?;
            Some(talk.at.saturating_sub(moved.at) + slowest)
        };
        let pairs = history.steps.windows(2).zip(self.steps.windows(2));
        pairs
            .filter(|(steps, _)| matches!(steps, [Step::Move(..), Step::PingFor(..)]))
            .map(|(_, seen)| outage(&seen[0], &seen[1]))
            .collect()
    }
}

/// The observations for a single step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Observation {
    /// When the pings started, relative to lab startup. For steps without pings, when the action
    /// finished.
    pub(super) at: Duration,
    /// For a node address, the MAC in its static binding when the pings started.
    pub(super) static_mac: Option<Mac>,
    /// The same step in the [control](super::control) run, if there was one. That run checks
    /// whether a loss also occurs without the agent.
    pub(super) control: Option<Box<Observation>>,
    /// Each network's `MAC_Binding` for the address before the step ran. For a block of
    /// addresses, this is the binding of the last one. The host's entry is there if the host pings.
    pub(super) rows: BTreeMap<u8, Mac>,
    /// Each network's echo requests, by connection.
    pub(super) echoes: BTreeMap<u8, Vec<Vec<Echo>>>,
    /// The plain Linux host's echo requests at the same times, by destination.
    pub(super) linux_echoes: Vec<Vec<Echo>>,
    /// Number of ARP requests and NS sent by the node before the next step, per target. Unknown
    /// targets are grouped under `None`. The [host's own probes](super::host_probes) are left out.
    pub(super) requests: BTreeMap<Option<Address>, usize>,
    /// Those requests and the node's IP packets in order, as far as they are for a known address.
    pub(super) sent: Vec<Sent>,
    /// Whether the node has replied to a host's ARP request or NS.
    pub(super) has_replied: bool,
    /// Total time the lab's threads spent waiting for a CPU during the pings.
    pub(super) stall: Duration,
    /// Whether an agent has steered with `--mirror asked`, which copies rows only on demand.
    pub(super) mirrors_on_demand: bool,
    /// Whether an agent has steered with `--mirror auto`, in which routers share one router's rows.
    pub(super) shared_lookup: bool,
    /// Whether the agent only heals, so that the limits of steering do not apply.
    pub(super) only_heals: bool,
    /// Whether redirect flows were installed when the pings started.
    pub(super) redirected: bool,
}

/// A single ping. Times are relative to the start of the step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Echo {
    pub(super) sent: Duration,
    /// When the first reply arrived, if any did.
    pub(super) answered: Option<Duration>,
}

impl Echo {
    /// Whether the reply took longer than `delay`, or never came.
    pub(super) fn is_later_than(&self, delay: Duration) -> bool {
        self.answered.is_none_or(|time| time > self.sent + delay)
    }
}

impl Observation {
    pub(super) fn connections(&self, network: u8) -> &[Vec<Echo>] {
        self.echoes.get(&network).map_or(&[], Vec::as_slice)
    }

    pub(super) fn echoes_of(&self, network: u8) -> impl Iterator<Item = &Echo> {
        self.connections(network).iter().flatten()
    }

    /// Returns the time of the first reply on each connection, in ascending order. Unanswered
    /// connections are omitted.
    pub(super) fn first_replies(&self, network: u8) -> Vec<Duration> {
        let first_reply = |echoes: &Vec<Echo>| echoes.iter().filter_map(|echo| echo.answered).min();
        let mut times: Vec<_> = self
            .connections(network)
            .iter()
            .filter_map(first_reply)
            .collect();
        times.sort();
        times
    }

    /// Returns the time by which every connection had received a reply, or `None` if some never
    /// did.
    pub(super) fn time_to_all_replies(&self, network: u8) -> Option<Duration> {
        let times = self.first_replies(network);
        let is_complete = times.len() == self.connections(network).len();
        if is_complete {
            times.last().copied()
        } else {
            None
        }
    }

    /// Returns how long into the step the Linux host lost pings, or the maximum if it lost its last.
    pub(super) fn linux_outage(&self) -> Duration {
        let outage = |echoes: &Vec<Echo>| {
            let last_lost = echoes.iter().rposition(|echo| echo.answered.is_none())?;
            let next = echoes.get(last_lost + 1);
            Some(next.map_or(Duration::MAX, |echo| echo.sent))
        };
        let outages = self.linux_echoes.iter().filter_map(outage);
        outages.max().unwrap_or_default()
    }

    pub(super) fn requests_for(&self, target: Option<Address>) -> usize {
        self.requests.get(&target).copied().unwrap_or_default()
    }
}

impl fmt::Display for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Abbreviate each MAC as a host (`h1`), multicast (`mc`) or virtual router (`vr`).
        let row_label = |network| match self.rows.get(&network) {
            None => "-".to_owned(),
            Some(Mac([0x02, .., host])) => format!("h{host}"),
            Some(mac) if mac.is_multicast() => "mc".to_owned(),
            Some(_) => "vr".to_owned(),
        };

        let mut parts = Vec::new();
        if !self.rows.is_empty() {
            let routers = self.rows.range(..HOST_NETWORK).map(|(network, _)| *network);
            let last_network = routers.fold(DEFAULT_UDNS, u8::max);
            let rows: Vec<_> = (0..=last_network).map(row_label).collect();
            parts.push(format!("rows {}", rows.join(" ")));
        }
        if self.rows.contains_key(&HOST_NETWORK) {
            parts.push(format!("host's entry {}", row_label(HOST_NETWORK)));
        }
        if self.has_replied {
            parts.push("reply".to_owned());
        }
        if self.redirected {
            parts.push("redirect".to_owned());
        }
        if let Some(mac) = self.static_mac {
            parts.push(format!("static {mac}"));
        }

        for &network in self.echoes.keys() {
            let sent = self.echoes_of(network).count();
            let answered = self
                .echoes_of(network)
                .filter_map(|echo| echo.answered)
                .count();
            let slowest = match self.first_replies(network).last() {
                Some(time) => format!(" {} ms", time.as_millis()),
                None => String::new(),
            };
            let name = network_name(network);
            parts.push(format!("{name}: {answered}/{sent}{slowest}"));
        }

        match self.linux_outage() {
            Duration::ZERO => {}
            Duration::MAX => parts.push("Linux loses its last".to_owned()),
            outage => parts.push(format!("Linux loses {} s", outage.as_secs())),
        }

        let requests: usize = self.requests.values().sum();
        if requests > 0 {
            parts.push(format!("requests {requests}"));
        }
        let unicast = self.sent.iter().filter(|sent| sent.is_unicast_request());
        match unicast.count() {
            0 => {}
            count => parts.push(format!("{count} unicast")),
        }
        if self.stall >= Duration::from_millis(100) {
            parts.push(format!("stall {} ms", self.stall.as_millis()));
        }
        if let Some(control) = &self.control {
            parts.push(format!("control ({control})"));
        }
        f.write_str(&parts.join(", "))
    }
}
