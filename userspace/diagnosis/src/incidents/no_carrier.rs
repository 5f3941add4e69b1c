//! Tracks the uplink's carrier state, so that a dead link is reported as a single `no-carrier`
//! incident rather than one incident per neighbour.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use neighsteer_contract::words::names;
use neighsteer_ovn::{
    base::time::Millis,
    model::{constants::BUFFER_TIMEOUT_MS, topology::BridgeGroup},
};

use super::{Cause, Diagnosis, Figures, Finding, bfd_down::BFD_START_MS};

/// How long the carrier must be down before an incident is raised, in ms. This ensures that the
/// loss appears in two readings.
const MIN_DOWN_MS: u64 = 1_000;
/// This many carrier losses within [`FLAP_MS`] raise an incident, no matter how brief they are.
const MIN_FLAPS: u64 = 3;
const FLAP_MS: u64 = 10_000;
/// How long after the carrier returns the switch port may still block, in ms. Spanning tree takes
/// twice its forward delay (IEEE 802.1D: 15 s), except on an edge port.
const BLOCKING_MS: u64 = 35_000;
/// Symptoms of carrier loss, which `no-carrier` supersedes.
const SYMPTOMS: [Cause; 5] = [
    Cause::NoAnswer,
    Cause::SilentHost,
    Cause::Scan,
    Cause::RateLimit,
    Cause::BfdDown,
];

/// A snapshot of one uplink interface's carrier state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkState {
    /// Whether the interface is up and has a carrier.
    pub has_carrier: bool,
    /// The kernel's carrier loss counter for the interface.
    pub losses: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// No interface has had a carrier since this time.
    Down(Millis),
    /// The carrier returned at this time, but no frames have arrived yet.
    AwaitingFrames(Millis),
    /// Frames started arriving again at this time.
    Working(Millis),
}

/// Tracks an uplink's carrier over time. A bond is considered up as long as any member is.
#[derive(Clone, Debug, Default)]
pub struct Carrier {
    links: BTreeMap<Arc<str>, LinkState>,
    read_at: Millis,
    /// `None` if the carrier was never lost, or if no frames arrived within `BLOCKING_MS` of its
    /// return.
    state: Option<State>,
    /// Carrier losses in the last [`FLAP_MS`], as `(reading time, count)`.
    losses: VecDeque<(Millis, u64)>,
}

impl Carrier {
    /// Updates the carrier state. `links` holds the uplink's interfaces by name, and is empty if
    /// any of their states is unknown. `last_frame` is when the last frame was received.
    ///
    /// Returns `true` if the ARP and NDP requests, TCP SYNs and pings sent so far may have been
    /// dropped due to carrier loss. In that case, the caller must not blame neighbours for the
    /// missing answers.
    pub fn update(
        &mut self,
        links: BTreeMap<Arc<str>, LinkState>,
        last_frame: Option<Millis>,
        now: Millis,
    ) -> bool {
        let losses = self.new_losses(&links);
        self.losses.retain(|(at, _)| now.since(*at) < FLAP_MS);
        if losses > 0 {
            self.losses.push_back((now, losses));
        }
        let is_down = !links.is_empty() && links.values().all(|link| !link.has_carrier);
        self.links = links;
        let previous_read_at = std::mem::replace(&mut self.read_at, now);

        if is_down {
            let was_down = matches!(self.state, Some(State::Down(_)));
            if !was_down {
                self.state = Some(State::Down(now));
            }
            return true;
        }

        let state = match self.state {
            Some(State::Down(_)) if last_frame.is_some_and(|at| at > previous_read_at) => {
                State::Working(now)
            }
            Some(State::Down(_)) => State::AwaitingFrames(now),
            // The carrier was lost and came back between two readings.
            None | Some(State::AwaitingFrames(_) | State::Working(_)) if losses > 0 => {
                State::AwaitingFrames(now)
            }
            Some(State::AwaitingFrames(since)) if last_frame.is_some_and(|at| at >= since) => {
                State::Working(now)
            }
            Some(State::AwaitingFrames(since)) if now.since(since) >= BLOCKING_MS => {
                // After this long, unanswered requests are no longer blamed on the carrier.
                self.state = None;
                return false;
            }
            None | Some(State::AwaitingFrames(_) | State::Working(_)) => return false,
        };
        self.state = Some(state);
        true
    }

    /// An upper bound for how often the whole uplink lost its carrier between the last reading and
    /// `links`.
    fn new_losses(&self, links: &BTreeMap<Arc<str>, LinkState>) -> u64 {
        links
            .iter()
            .filter_map(|(name, link)| {
                // A bond is only down while all its members are, hence the minimum below.
                let before = self.links.get(name).unwrap_or(link);
                let losses = link.losses.saturating_sub(before.losses);
                // Skip members that were down throughout, since they did not keep the uplink up.
                if losses > 0 || before.has_carrier || link.has_carrier {
                    Some(losses)
                } else {
                    None
                }
            })
            .min()
            .unwrap_or(0)
            .into()
    }

    /// Removes findings caused by carrier loss, and adds `no-carrier` if the loss is sustained or
    /// repeated.
    ///
    /// `sees_requests` indicates whether an eBPF program counts outgoing requests. Without one,
    /// those findings stay suppressed for `BUFFER_TIMEOUT_MS` after traffic resumes.
    pub fn replace_symptoms(
        &self,
        group: &BridgeGroup,
        findings: &mut Vec<Finding>,
        sees_requests: bool,
        now: Millis,
    ) {
        let flaps: u64 = self.losses.iter().map(|(_, losses)| losses).sum();
        let interfaces = names(self.links.keys());
        let cable_advice =
            format!("check the cable, the transceiver and the switch port of {interfaces}");
        if flaps >= MIN_FLAPS {
            remove_symptoms(group, findings);
            let seconds = FLAP_MS / 1_000;
            let problem = format!("has lost its carrier {flaps} times in {seconds} s");
            let figures = Figures {
                seconds: Some(seconds),
                ..Figures::new(flaps, "losses")
            };
            findings.push(self.finding(group, &problem, cable_advice, figures));
            return;
        }

        match self.state {
            Some(State::Down(since)) => {
                remove_symptoms(group, findings);
                if now.since(since) >= MIN_DOWN_MS {
                    let advice = format!("{cable_advice}; `ip link` shows whether it was set down");
                    let figures = Figures::new(self.links.len(), "interfaces");
                    findings.push(self.finding(group, "has lost its carrier", advice, figures));
                }
            }
            Some(State::AwaitingFrames(_)) => {
                let had_symptoms = remove_symptoms(group, findings);
                if had_symptoms {
                    let problem = "has a carrier again, but no answer has come in since";
                    let advice = "if the switch runs spanning tree, make its port an edge port \
                        (portfast): otherwise it forwards only after 30 s";
                    let figures = Figures::new(self.links.len(), "interfaces");
                    findings.push(self.finding(group, problem, advice.to_owned(), figures));
                }
            }
            Some(State::Working(since))
                if !sees_requests && now.since(since) <= BUFFER_TIMEOUT_MS =>
            {
                remove_symptoms(group, findings);
            }
            // BFD needs a handshake to come up again.
            Some(State::Working(since)) if now.since(since) <= BFD_START_MS => {
                let is_bfd_down_on_bridge = |finding: &Finding| {
                    finding.cause() == Cause::BfdDown
                        && finding.diagnosis.bridge.as_ref() == Some(&group.bridge)
                };
                findings.retain(|finding| !is_bfd_down_on_bridge(finding));
            }
            Some(State::Working(_)) | None => {}
        }
    }

    /// Builds the `no-carrier` finding. `problem` completes the sentence "the uplink NAME ...".
    fn finding(
        &self,
        group: &BridgeGroup,
        problem: &str,
        advice: String,
        figures: Figures,
    ) -> Finding {
        let uplink = group.uplink_name();
        let members_suffix = if group.uplink_path.is_some() {
            format!(" ({})", names(self.links.keys()))
        } else {
            String::new()
        };
        let diagnosis = Diagnosis {
            cause: Cause::NoCarrier,
            bridge: Some(Arc::clone(&group.bridge)),
            subject: uplink.to_string().into(),
            what: format!("the uplink {uplink}{members_suffix} {problem}"),
            effect: "the host and all networks on this bridge lose traffic to and from other \
                machines"
                .to_owned(),
            advice,
        };
        diagnosis.with_figures(figures)
    }
}

/// Removes the findings that a carrier loss on `group` would explain. Returns whether there were
/// any.
fn remove_symptoms(group: &BridgeGroup, findings: &mut Vec<Finding>) -> bool {
    let is_symptom = |finding: &mut Finding| {
        let bridge = &finding.diagnosis.bridge;
        SYMPTOMS.contains(&finding.cause())
            && bridge.as_ref().is_none_or(|bridge| *bridge == group.bridge)
    };
    findings.extract_if(.., is_symptom).count() > 0
}
