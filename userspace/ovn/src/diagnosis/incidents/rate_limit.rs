//! The meters of OVN's control-plane protection (`Copp` and `Meter`, ovn-nb(5)).

use std::collections::BTreeMap;

use super::{AgentMode, Cause, Diagnosis, Figures, Finding, NeighborTable, finding::counted};
use crate::{base::time::Millis, model::constants::METER_RATE};

/// Time without drops after which an OVN meter's drop count restarts, in ms. An incident stays open as long.
const PAUSE_MS: u64 = 10_000;
/// Minimum number of drops for an incident. Fewer happen on any busy node, and cost one retry at most.
const MIN_DROPS: u64 = 5;
/// Number of drops that is an incident, whatever was dropped.
const MANY_DROPS: u64 = 100;
/// Number of meter reads with new drops that is an incident, whatever was dropped.
const LASTING_READS: u32 = 3;

/// What a meter of ovn-controller has dropped since it was last read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeterDrops {
    /// The meter's name.
    pub meter: String,
    /// The number of dropped packets.
    pub packets: u64,
}

/// The drops of OVN's meters for ARP and NDP, summed by meter name. A sum restarts after 10 s without drops.
#[derive(Clone, Debug, Default)]
pub struct MeterHistory {
    meters: BTreeMap<String, Drops>,
    read_at: Option<Millis>,
}

#[derive(Clone, Debug)]
struct Drops {
    packets: u64,
    /// The number of meter reads that showed new drops.
    reads: u32,
    rate: Option<u32>,
    since: Millis,
    last: Millis,
    /// Whether there are drops that no finding has reported yet.
    is_new: bool,
}

impl MeterHistory {
    /// Adds the drops since the last call, of the meters whose names show that they limit ARP or NDP. `rates` has each
    /// meter's limit in packets a second, by name.
    pub fn read(&mut self, drops: &[MeterDrops], rates: &BTreeMap<String, u32>, now: Millis) {
        let since = self.read_at.replace(now).unwrap_or(now);
        self.meters
            .retain(|_, known| known.is_new || now.since(known.last) < PAUSE_MS);
        for MeterDrops { meter, packets } in drops {
            // `nd-ra-opts` limits router solicitations, from which no router learns a neighbour.
            if ["arp", "nd", "ndp"]
                .iter()
                .any(|word| has_word(meter, word))
                && !has_word(meter, "ra")
            {
                let before = self.meters.get(meter);
                let drops = Drops {
                    packets: before.map_or(0, |before| before.packets) + packets,
                    reads: before.map_or(0, |before| before.reads).saturating_add(1),
                    rate: rates.get(meter).copied(),
                    since: before.map_or(since, |before| before.since),
                    last: now,
                    is_new: true,
                };
                self.meters.insert(meter.clone(), drops);
            }
        }
    }

    /// A finding for each meter with harmful drops since the last call. `busiest` is the table of the bridge with the
    /// most frames.
    pub fn findings(&mut self, mode: AgentMode, busiest: Option<&NeighborTable>) -> Vec<Finding> {
        let new = self.meters.iter_mut().filter_map(|(meter, drops)| {
            let is_found = std::mem::take(&mut drops.is_new) && drops.are_harmful(meter, busiest);
            is_found.then(|| drops.finding(meter, mode, busiest))
        });
        new.collect()
    }
}

fn has_word(meter: &str, word: &str) -> bool {
    let mut words = meter.split(|c: char| !c.is_ascii_alphanumeric());
    words.any(|other| other == word)
}

impl Drops {
    /// Whether the drops cost pods packets. A short burst of drops often does not: the fan-out also copies replies of
    /// known neighbours to routers that did not request them, above all when OVN probes its rows.
    fn are_harmful(&self, meter: &str, busiest: Option<&NeighborTable>) -> bool {
        let is_burst = || busiest.is_some_and(|table| table.new_since(self.since) >= METER_RATE);
        self.packets >= MIN_DROPS
            && (meter.contains("resolve")
                || self.packets >= MANY_DROPS
                || self.reads >= LASTING_READS
                || is_burst())
    }

    fn finding(&self, meter: &str, mode: AgentMode, busiest: Option<&NeighborTable>) -> Finding {
        let seconds = self.last.since(self.since).div_ceil(1_000).max(1);
        let rate = self
            .rate
            .map(|rate| format!(", which allows {} a second,", counted(rate, "packet")));
        let is_own = busiest.is_some_and(|table| table.solicited() * 2 > table.rate().frames);
        let learning = "each is a neighbour that a gateway router has not learnt or refreshed: its first packets to it are delayed or lost";
        let (effect, advice) = match (meter.contains("resolve"), mode) {
            (true, _) => (
                "each is a pod's packet for which no request was sent: first packets to new neighbours are lost in all networks",
                match mode {
                    // A scan limit is a meter for ARP only.
                    AgentMode::Steering { limits_scans: false } if has_word(meter, "arp") => "see the `scan` and `no-answer` incidents for the sender; --scan-limit gives a network that scans a meter of its own",
                    _ => "see the `scan` and `no-answer` incidents for the addresses that use it up",
                }
                .to_owned(),
            ),
            _ if is_own => (learning, format!("most frames are replies to this node's own requests; {}", mode.own_requests_advice())),
            (_, AgentMode::Observing) => (
                learning,
                "`neighsteer top` shows who sends most; a frame counts once for each gateway router, and only once if the bridge is steered".to_owned(),
            ),
            (_, AgentMode::Paused) => (
                learning,
                "`neighsteer top` shows who sends most; a frame counts once for each gateway router, and only once after `neighsteer resume`".to_owned(),
            ),
            _ => (learning, "`neighsteer top` shows who sends most".to_owned()),
        };
        let diagnosis = Diagnosis {
            cause: Cause::RateLimit,
            bridge: None,
            subject: meter.to_owned(),
            what: format!(
                "OVN's meter {meter}{} dropped {} in {seconds} s",
                rate.unwrap_or_default(),
                counted(self.packets, "packet")
            ),
            effect: effect.to_owned(),
            advice,
        };
        diagnosis.with(Figures {
            seconds: Some(seconds),
            limit: self.rate.map(u64::from),
            ..Figures::of(self.packets, "packets")
        })
    }
}
