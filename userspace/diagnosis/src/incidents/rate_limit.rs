//! Detects `rate-limit` by tracking drops in OVN's control-plane protection meters (`Copp` and
//! `Meter` in ovn-nb(5)) and assessing whether they affected pods.
//!
//! There are two kinds of meter. Those with `resolve` in their name limit the packets that make a
//! router send a request. The others limit the incoming frames that routers learn from.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_contract::words::{self, names};
use neighsteer_ovn::{base::time::Millis, model::constants::METER_RATE};

use super::{AgentMode, Cause, Diagnosis, Figures, Finding, Inspection};
use crate::evidence::NeighborTable;

/// A meter's drop count resets after this many ms without drops. Incidents stay open for the same
/// period.
const RESET_AFTER_MS: u64 = 10_000;
/// Minimum number of drops for an incident. Smaller numbers are normal on a busy node and cost at
/// most one retry.
const MIN_DROPS: u64 = 5;
/// This many drops are considered harmful regardless of what was dropped.
const MANY_DROPS: u64 = 100;
/// Drops seen in this many meter reads are considered harmful regardless of what was dropped.
const SUSTAINED_READS: u32 = 3;
/// How long to keep checking the routers' rows after the last drop, in ms.
const ROW_CHECK_WINDOW_MS: u64 = 6_000;
/// Time allowed for creating a row from a reply, in ms.
const LEARN_MS: u64 = 500;
/// Time allowed for a new MAC to propagate to all rows, in ms.
const PROPAGATION_MS: u64 = 3_000;

/// The packets dropped by an ovn-controller meter since it was last read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeterDrops {
    /// The meter's name.
    pub meter: String,
    /// The number of dropped packets.
    pub packets: u64,
}

/// Accumulated drops for each of OVN's ARP and NDP meters. A total resets after 10 s without drops.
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
    /// The meter's limit in packets per second, if known.
    rate: Option<u32>,
    /// When the meter was last read before these drops began.
    since: Millis,
    /// When a read last showed new drops.
    last_drop_at: Millis,
    /// Whether there are new drops that have not been reported yet.
    is_new: bool,
    /// Whether these drops warrant a finding. Once set, this stays set until the count resets.
    should_report: bool,
}

impl MeterHistory {
    /// Records the drops since the last call for ARP and NDP meters, which are recognised by name.
    /// `rates` maps meter names to their limits in packets per second.
    pub fn record_drops(
        &mut self,
        drops: &[MeterDrops],
        rates: &BTreeMap<String, u32>,
        now: Millis,
    ) {
        let previous_read_at = self.read_at.replace(now).unwrap_or(now);
        self.meters
            .retain(|_, drops| drops.is_new || now.since(drops.last_drop_at) < RESET_AFTER_MS);
        for MeterDrops { meter, packets } in drops {
            // Skip `nd-ra-opts`. It limits router solicitations, which routers do not learn
            // neighbours from.
            let is_arp_or_ndp = ["arp", "nd", "ndp"]
                .iter()
                .any(|word| has_word(meter, word));
            if is_arp_or_ndp && !has_word(meter, "ra") {
                let before = self.meters.get(meter);
                let drops = Drops {
                    packets: before.map_or(0, |before| before.packets) + packets,
                    reads: before.map_or(0, |before| before.reads).saturating_add(1),
                    rate: rates.get(meter).copied(),
                    since: before.map_or(previous_read_at, |before| before.since),
                    last_drop_at: now,
                    is_new: true,
                    should_report: before.is_some_and(|before| before.should_report),
                };
                self.meters.insert(meter.clone(), drops);
            }
        }
    }

    /// Whether a meter for ARP or NDP has dropped packets in the last 10 s.
    #[must_use]
    pub fn has_drops(&self) -> bool {
        !self.meters.is_empty()
    }

    /// Whether `finding` indicates that a meter dropped frames the routers needed to learn from.
    #[must_use]
    pub fn has_caused(&self, finding: &Finding) -> bool {
        let subject: &str = &finding.diagnosis.subject;
        self.meters
            .keys()
            .filter(|meter| !limits_requests(meter))
            .any(|meter| match finding.cause() {
                Cause::RateLimit => subject == meter.as_str(),
                _ => finding.has_stale_routers() && limits_any_address_in(meter, finding),
            })
    }

    /// Returns a finding for each meter with harmful drops since the last call. `busiest_table` is
    /// the neighbour table for the bridge with the highest frame rate.
    pub(crate) fn take_findings(
        &mut self,
        mode: AgentMode,
        busiest_table: Option<&NeighborTable>,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (meter, drops) in &mut self.meters {
            let is_new = std::mem::take(&mut drops.is_new);
            if is_new && drops.are_harmful(meter, busiest_table) {
                // Neither the routers' rows nor other findings are available here.
                let unlearnt = None;
                findings.push(drops.finding(
                    meter,
                    steering_advice(mode),
                    busiest_table,
                    unlearnt,
                    &[],
                ));
            }
        }
        findings
    }

    /// Like `take_findings`, but checks the rows on `bridges` to determine the impact and the
    /// findings in `others` to identify the cause. Short bursts are ignored unless they leave a
    /// router without a MAC.
    pub fn assess(&mut self, bridges: &[Inspection<'_>], others: &[Finding]) -> Vec<Finding> {
        let Some(busiest) = bridges
            .iter()
            .max_by_key(|bridge| bridge.neighbour_table().frame_rate().frames)
        else {
            return self.take_findings(AgentMode::default(), None);
        };
        let table = Some(busiest.neighbour_table());
        let advice_prefix = match busiest.mode {
            AgentMode::Observing if busiest.gateway.is_local_gateway_mode => {
                "in local gateway mode, only pods with an EgressIP or an external gateway need \
                 these MACs: for them, start the agent with --heal; "
            }
            // With a single gateway router, steering would not reduce the load.
            AgentMode::Observing if busiest.evidence.group.followers.is_empty() => "",
            mode => steering_advice(mode),
        };

        let mut findings = Vec::new();
        for (meter, drops) in &mut self.meters {
            let limits_learning = !limits_requests(meter);
            let has_new_drops = std::mem::take(&mut drops.is_new);
            let needs_assessment = has_new_drops
                || (limits_learning
                    && busiest.now.at.since(drops.last_drop_at) < ROW_CHECK_WINDOW_MS);
            if !needs_assessment || !drops.are_harmful(meter, table) {
                continue;
            }

            // `None` means that the impact on the routers' rows is unknown.
            let unlearnt_by_bridge: Option<Vec<_>> = if limits_learning {
                bridges
                    .iter()
                    .map(|bridge| bridge.unlearnt_addresses(meter, drops.since))
                    .collect()
            } else {
                None
            };
            let unlearnt = unlearnt_by_bridge.map(|addresses| addresses.concat());
            let may_lack_macs = unlearnt
                .as_ref()
                .is_none_or(|addresses| !addresses.is_empty());
            drops.should_report |= drops.reads >= SUSTAINED_READS || may_lack_macs;
            if drops.should_report {
                findings.push(drops.finding(
                    meter,
                    advice_prefix,
                    table,
                    unlearnt.as_deref(),
                    others,
                ));
            }
        }
        findings
    }
}

impl Inspection<'_> {
    /// Returns the neighbours in the meter's address family that replied or moved after `since`,
    /// but whose MAC some router has not learnt. Returns `None` if frame or row data is
    /// unavailable.
    fn unlearnt_addresses(&self, meter: &str, since: Millis) -> Option<Vec<IpAddr>> {
        let observes_frames = self.requests.is_some();
        if !observes_frames {
            return None;
        }
        let bindings = self.bindings?;
        let now = self.now.at;
        let rows = bindings.index();
        let routers_in_use = self
            .evidence
            .group
            .routers()
            .filter(|router| !self.gateway.is_bypassed(&router.external_port));
        // With steering only the source learns from a reply. Without it, every router does.
        let expected_rows = match self.mode {
            AgentMode::Steering { .. } | AgentMode::StandingDown => 1,
            AgentMode::Observing | AgentMode::Paused => routers_in_use
                .count()
                .saturating_sub(bindings.routers_not_read()),
        };
        let pending_addresses: BTreeSet<_> = self
            .evidence
            .mirror
            .iter()
            .flat_map(|mirror| mirror.pending_requests(self.now))
            .map(|(address, ..)| address)
            .collect();

        let unlearnt = self
            .neighbour_table()
            .neighbours()
            .filter(|(key, neighbour)| {
                let address = key.address;
                if neighbour.last_seen() < since
                    || !meter_applies_to(meter, address)
                    || self.gateway.accepts(key.vlan, address).is_err()
                {
                    return false;
                }

                let mut macs_by_port =
                    rows.macs_after_redirects(address, self.is_next_hop(address));
                macs_by_port.retain(|(port, _)| !self.gateway.is_bypassed(port));
                let current_macs = neighbour.current_macs(now);
                let has_replied = neighbour.claims.iter().any(|claim| {
                    let first_seen_at = claim.first;
                    claim.last_answer.is_some_and(|at| at >= since)
                        && self.has_lasted(first_seen_at, LEARN_MS)
                });
                let mac_changed_at = neighbour.changed;
                let mac_in_use_since = mac_changed_at.or_else(|| {
                    let latest_claim = neighbour.holder()?;
                    Some(latest_claim.first)
                });
                let had_time_to_propagate =
                    mac_in_use_since.is_some_and(|at| self.has_lasted(at, PROPAGATION_MS));

                // The neighbour replied, but a router has no row or is still waiting.
                let is_row_missing = has_replied
                    && (macs_by_port.len() < expected_rows || pending_addresses.contains(&address));

                // A router still sends to a MAC that the neighbour no longer uses.
                let may_have_just_moved = |mac| self.may_have_just_moved(address, mac, &rows);
                let is_row_stale = had_time_to_propagate
                    && macs_by_port
                        .iter()
                        .any(|(_, mac)| !current_macs.contains(mac))
                    && !neighbour.mac().is_some_and(may_have_just_moved);
                is_row_missing || is_row_stale
            });
        Some(unlearnt.map(|(key, _)| key.address).collect())
    }
}

/// Whether `meter` limits the protocol that resolves `address` (ARP for IPv4, NDP for IPv6).
pub(crate) fn meter_applies_to(meter: &str, address: IpAddr) -> bool {
    let words: &[&str] = if address.is_ipv4() {
        &["arp"]
    } else {
        &["nd", "ndp"]
    };
    words.iter().any(|word| has_word(meter, word))
}

/// Whether `meter` limits the protocol that resolves any of the addresses in `finding`.
fn limits_any_address_in(meter: &str, finding: &Finding) -> bool {
    finding
        .figures
        .iter()
        .flat_map(|figures| &figures.addresses)
        .copied()
        .chain(finding.diagnosis.subject.address())
        .any(|address| meter_applies_to(meter, address))
}

/// Returns advice for a meter that limits requests. It only refers to incidents that are present in
/// `others`.
fn advice_for_requests(meter: &str, others: &[Finding]) -> String {
    let causes = others
        .iter()
        .filter(|finding| limits_any_address_in(meter, finding))
        .map(|finding| finding.diagnosis.cause)
        .filter(|cause| matches!(cause, Cause::Scan | Cause::NoAnswer | Cause::AnswerLost));
    // `max` prefers `Scan` to `AnswerLost`, and `AnswerLost` to `NoAnswer`.
    if let Some(cause) = causes.max() {
        format!("packets for unresolved addresses exhaust the meter: see the `{cause}` incident")
    } else {
        "pods have sent many packets at once to neighbours without a MAC binding; senders \
         retry, so a single burst needs no action"
            .to_owned()
    }
}

/// Returns advice for a meter that limits the frames routers learn from.
fn advice_for_learning(advice_prefix: &str, busiest_table: Option<&NeighborTable>) -> String {
    let is_mostly_solicited =
        busiest_table.is_some_and(|table| table.solicited_rate() * 2 > table.frame_rate().frames);
    let origin_note = if is_mostly_solicited {
        "most frames are replies to this node's own requests; "
    } else {
        ""
    };
    format!("{advice_prefix}{origin_note}`neighsteer top` shows the busiest senders")
}

/// Returns an advice prefix explaining how the agent can reduce the load on a meter.
const fn steering_advice(mode: AgentMode) -> &'static str {
    match mode {
        AgentMode::Observing => {
            "steer this node (--steer): a frame then counts once instead of once per gateway \
             router; "
        }
        AgentMode::Paused => {
            "run `neighsteer resume`: a frame then counts once instead of once per gateway \
             router; "
        }
        AgentMode::Steering { .. } | AgentMode::StandingDown => "",
    }
}

/// Whether `meter` limits outgoing requests, rather than the frames that routers learn from.
fn limits_requests(meter: &str) -> bool {
    meter.contains("resolve")
}

fn has_word(meter: &str, word: &str) -> bool {
    meter
        .split(|c: char| !c.is_ascii_alphanumeric())
        .any(|other| other == word)
}

impl Drops {
    /// Whether the drops are likely to cause packet loss for pods.
    ///
    /// Without steering, every router gets a copy of each reply, even if it sent no request. A short
    /// burst often drops only such unneeded copies, especially while OVN probes known neighbours.
    fn are_harmful(&self, meter: &str, busiest_table: Option<&NeighborTable>) -> bool {
        let has_many_new_neighbours =
            || busiest_table.is_some_and(|table| table.new_since(self.since) >= METER_RATE);
        self.packets >= MIN_DROPS
            && (limits_requests(meter)
                || self.packets >= MANY_DROPS
                || self.reads >= SUSTAINED_READS
                || has_many_new_neighbours())
    }

    /// Builds the `rate-limit` finding. `unlearnt` lists the addresses whose current MAC some
    /// router lacks, or is `None` if that is unknown. `others` holds the other current findings.
    fn finding(
        &self,
        meter: &str,
        advice_prefix: &str,
        busiest_table: Option<&NeighborTable>,
        unlearnt: Option<&[IpAddr]>,
        others: &[Finding],
    ) -> Finding {
        let seconds = self.last_drop_at.since(self.since).div_ceil(1_000).max(1);
        let rate_clause = self
            .rate
            .map(|rate| format!(", which allows {} a second,", words::count(rate, "packet")))
            .unwrap_or_default();
        let (effect, advice) = if limits_requests(meter) {
            let effect = "each dropped packet came from a pod and should have triggered a \
                request: first packets to new neighbours are lost in all networks";
            (effect.to_owned(), advice_for_requests(meter, others))
        } else {
            let effect = match unlearnt {
                None => "while the meter drops frames, gateway routers may learn new neighbours \
                    late"
                    .to_owned(),
                Some([]) => "no gateway router lacks a MAC now; while the meter drops frames, \
                    routers may learn new neighbours late"
                    .to_owned(),
                Some(addresses) => format!(
                    "gateway routers lack the current MAC of {}: packets to these addresses may \
                     be delayed or lost",
                    names(addresses)
                ),
            };
            (effect, advice_for_learning(advice_prefix, busiest_table))
        };
        let diagnosis = Diagnosis {
            cause: Cause::RateLimit,
            bridge: None,
            subject: meter.into(),
            what: format!(
                "OVN's meter {meter}{rate_clause} dropped {} in {seconds} s",
                words::count(self.packets, "packet")
            ),
            effect,
            advice,
        };
        diagnosis.with_figures(Figures {
            seconds: Some(seconds),
            limit: self.rate.map(u64::from),
            ..Figures::new(self.packets, "packets")
        })
    }
}
