//! Neighbour unreachability detection (RFC 4861, 7.3) for the gateway routers, in one IP family.
//!
//! A neighbour without an entry is STALE: the routers use its MAC, and nothing is sent. An *answer*
//! is IP return traffic, while a *reply* is an ARP reply or NA. The *owner* is the MAC that the
//! replies show to be correct.
//!
//! | state | event | next state |
//! | --- | --- | --- |
//! | STALE | packets go unanswered, and the last result allows a probe | DELAY |
//! | DELAY | a second has passed | PROBE: unicast to the MAC in use |
//! | DELAY, PROBE, INCOMPLETE | a packet comes back, or no router uses the MAC any more | STALE |
//! | PROBE | the MAC replies, or the address is announced | REACHABLE |
//! | PROBE | the probes time out | INCOMPLETE: requests to all hosts |
//! | INCOMPLETE | any MAC replies | REACHABLE |
//! | INCOMPLETE | the requests time out | STALE, with a backoff |
//! | REACHABLE | a row has a wrong MAC | REACHABLE: the correct reply is sent to that router |
//! | REACHABLE | another MAC replies | REACHABLE: a new owner keeps the address if it answers a probe |
//! | REACHABLE | no late reply is expected any more | STALE, and no probe for a minute |

mod conclude;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
};

use super::{
    Node, Outcome, Output, Path, ReplyKind,
    history::{HISTORY_MS, LastResult, REACHABLE_TIME_MS, ResultKind},
    inputs::end_of_delay,
    prober::{Class, FRAME_GAP_MS, MAX_UNICAST_SOLICIT, Probe, Prober, Rank, Target},
    replies::Replies,
};
use crate::{
    base::time::Millis,
    ids::{Mac, OfPort},
    model::gateway::known_macs::share_load_balancing_group,
};

/// Retransmission timeout for a MAC that has never sent return traffic. Such a path probably works,
/// so allow extra time for slow hosts.
const ONE_WAY_RETRANSMIT_MS: u64 = 400;
/// Number of requests sent to all hosts, and their retransmission timeout.
const MAX_MULTICAST_SOLICIT: u8 = 2;
const MULTICAST_RETRANSMIT_MS: u64 = 1_000;
/// How long to wait for more replies after the first one.
const LATE_REPLY_MS: u64 = 2_000;
/// How long to keep correcting rows after the first reply before giving up.
const MAX_CORRECTION_MS: u64 = 10_000;
/// How often rows are checked after a reply. This is also the grace period for the old MAC if
/// another MAC replies first.
const ROW_CHECK_INTERVAL_MS: u64 = 50;
/// After this many answers, traffic counts as two-way, and its probes get a higher priority.
const MIN_TWO_WAY_ANSWERS: u32 = 3;
/// After this many answers, traffic counts as steady when probes of equal priority are ranked.
const MIN_STEADY_ANSWERS: u32 = 8;
/// New neighbours are not probed once the table and the history together hold this many entries.
/// The limit is doubled for two-way traffic, and does not apply to next hops.
const MAX_ENTRIES: usize = 8_192;
/// Routine probes are not started once the path has been idle this long. A scan will have moved on
/// by then.
const ROUTINE_IDLE_MS: u64 = 2_500;
/// How long next-hop MACs are cached.
const NEXT_HOP_CACHE_MS: u64 = 500;

/// Whether a probe must respect the neighbour's last result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbePolicy {
    /// Probe only if the last result allows it.
    Normal,
    /// Probe regardless of the last result, at most once a minute.
    Forced,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Waiting before the first probe.
    Delay { until: Millis },
    /// Sending unicast probes.
    Probe,
    /// The probes timed out, so requests go to all hosts.
    Incomplete,
    /// A host has replied, and the routers' rows are being checked.
    Reachable {
        since: Millis,
        check_rows_at: Millis,
    },
}

#[derive(Debug)]
struct Entry {
    state: State,
    /// The destination address and MAC of the packets that go unanswered.
    path: Path,
    silent_since: Millis,
    probe: Probe,
    is_next_hop: bool,
    /// When the probed MAC started failing, if earlier probes went unanswered.
    failed_since: Option<Millis>,
    /// Whether the unicast probes have timed out.
    has_timed_out: bool,
    replies: Replies,
    /// The MAC most recently reported to the rest of the agent.
    owner: Option<Mac>,
    /// Whether `owner` is being probed, because another MAC has replied after it. The address may
    /// have moved again.
    is_verifying_owner: bool,
    /// The most recently corrected router. The next round resumes after it.
    last_corrected_port: Option<OfPort>,
}

#[derive(Debug, Default)]
pub(super) struct Neighbours {
    table: BTreeMap<IpAddr, Entry>,
    history: BTreeMap<Target, LastResult>,
    /// Next hops, indexed by the MACs that routers use to reach them.
    next_hops: BTreeMap<Mac, BTreeSet<IpAddr>>,
    next_hops_expiry: Millis,
    /// The earliest time for the next round of row corrections.
    next_correction_at: Millis,
    /// The earliest time at which an EgressIP may force a probe of its next hop again.
    next_forced_probe_at: Millis,
}

impl Neighbours {
    /// Returns the neighbours that the routers reach at the path's MAC: the destination itself, or
    /// else next hops. The result is empty if no router uses that MAC, as when only the host does.
    pub(super) fn neighbours_on_path(
        &mut self,
        (ip, mac): Path,
        node: &impl Node,
        now: Millis,
    ) -> Vec<IpAddr> {
        // Rebuild the next-hop cache, and prune the history on the same schedule.
        if now >= self.next_hops_expiry {
            self.next_hops_expiry = now.after(NEXT_HOP_CACHE_MS);
            self.history
                .retain(|_, last| now.since(last.at) < HISTORY_MS);
            self.next_hops.clear();
            for hop in node.next_hops() {
                for mac in node.macs_in_use(hop) {
                    self.next_hops.entry(mac).or_default().insert(hop);
                }
            }
        }

        if !ip.is_unspecified() && node.macs_in_use(ip).contains(&mac) {
            return vec![ip];
        }
        let hops = self.next_hops.get(&mac).into_iter().flatten().copied();
        let (same_family, other_family): (Vec<_>, Vec<_>) =
            hops.partition(|hop| hop.is_ipv4() == ip.is_ipv4());
        // OVN can route IPv4 through an IPv6 next hop.
        if same_family.is_empty() {
            other_family
        } else {
            same_family
        }
    }

    /// Handles a report that a path through neighbour `ip` is silent.
    pub(super) fn mark_suspect(
        &mut self,
        ip: IpAddr,
        path: Path,
        policy: ProbePolicy,
        node: &impl Node,
        now: Millis,
    ) {
        let (_, mac) = path;
        let traffic = node.traffic(path);
        let Some(silent_since) = traffic.silent_since else {
            return;
        };
        if self.table.contains_key(&ip) {
            return;
        }

        // Decide whether a probe is allowed, and which MAC to send it to.
        let last_result = self.history.get(&(ip, mac));
        let has_new_answers = traffic
            .answered_at
            .is_some_and(|at| last_result.is_none_or(|last| at > last.at));
        let is_due =
            last_result.is_none_or(|last| last.allows_probe((ip, mac), path, &traffic, node, now));
        let is_forced =
            policy == ProbePolicy::Forced && !is_due && now >= self.next_forced_probe_at;
        if is_forced {
            self.next_forced_probe_at = now.after(REACHABLE_TIME_MS);
        }

        let is_retry_due = |replaced_mac| {
            self.history
                .get(&(ip, replaced_mac))
                .is_some_and(|last| last.is_retry_due(now))
        };
        let probed_mac = match last_result.map(|last| last.kind) {
            // A proxy may have answered for a host that was only restarting.
            Some(ResultKind::Recovered {
                replaced: Some(replaced),
            }) if !has_new_answers && !is_forced && is_retry_due(replaced) => replaced,
            _ if is_due || is_forced => mac,
            _ => return,
        };

        // Prioritise the probe by the neighbour's role and its past traffic.
        let failed_since = self
            .history
            .get(&(ip, probed_mac))
            .and_then(|last| last.failed_since(&traffic));
        let is_next_hop = self
            .next_hops
            .get(&mac)
            .is_some_and(|hops| hops.contains(&ip));
        let answers = if has_new_answers { traffic.answers } else { 0 };
        // More urgent classes may fill the table further.
        let (class, max_entries) = if is_next_hop && failed_since.is_none() {
            (Class::NextHop, usize::MAX)
        } else if answers >= MIN_TWO_WAY_ANSWERS {
            (Class::Interrupted, 2 * MAX_ENTRIES)
        } else {
            (Class::Routine, MAX_ENTRIES)
        };
        if last_result.is_none() && self.table.len() + self.history.len() >= max_entries {
            return;
        }

        let rank = if is_next_hop || answers >= MIN_STEADY_ANSWERS {
            Rank::SteadyTraffic(Reverse(now))
        } else if answers > 0 {
            Rank::FewAnswers(Reverse(now))
        } else if last_result.is_none() {
            Rank::FirstAttempt(Reverse(now))
        } else {
            Rank::OldestFirst(now)
        };
        let probe = Probe {
            class,
            rank,
            frames: if failed_since.is_some() {
                1
            } else {
                MAX_UNICAST_SOLICIT
            },
            retransmit_ms: if has_new_answers {
                FRAME_GAP_MS
            } else {
                ONE_WAY_RETRANSMIT_MS
            },
        };

        let until = if failed_since.is_some() || is_forced {
            now
        } else {
            end_of_delay(silent_since, now)
        };
        let entry = Entry {
            state: State::Delay { until },
            path,
            silent_since,
            probe,
            is_next_hop,
            failed_since,
            has_timed_out: false,
            replies: Replies::new(mac, probed_mac),
            owner: None,
            is_verifying_owner: false,
            last_corrected_port: None,
        };
        self.table.insert(ip, entry);
    }

    /// Returns the entry for `ip`, if its probes are currently sent to `mac`.
    fn entry_probing(&mut self, (ip, mac): Target) -> Option<&mut Entry> {
        self.table
            .get_mut(&ip)
            .filter(|entry| entry.target_mac() == Some(mac))
    }

    /// Returns whether the next frame for this target should still be sent. Finishes the entry if
    /// the neighbour is no longer suspect.
    pub(super) fn prepare_frame(
        &mut self,
        (ip, mac): Target,
        node: &impl Node,
        output: &mut Output,
        now: Millis,
    ) -> bool {
        let Some(entry) = self.entry_probing((ip, mac)) else {
            return false;
        };
        if entry.is_verifying_owner || entry.is_suspect(ip, node, now) {
            // Snapshot the routers' rows before the first frame, since replies may change them.
            entry
                .replies
                .rows_before
                .get_or_insert_with(|| node.row_macs(ip));
            return true;
        }
        self.finish(ip, node, output, now);
        false
    }

    /// Allows an entry to accept the reply to a probe that another part of the agent started.
    pub(super) fn allow_reply_to_shared_probe(&mut self, (ip, mac): Target) {
        if let Some(entry) = self.entry_probing((ip, mac)) {
            // Any snapshot of the rows, even an empty one, marks the probe as started.
            entry.replies.rows_before.get_or_insert_default();
        }
    }

    /// Handles a reply or announcement that maps `ip` to `mac`.
    pub(super) fn on_reply(
        &mut self,
        (ip, mac): Target,
        kind: ReplyKind,
        prober: &mut Prober,
        now: Millis,
    ) {
        let Some(entry) = self
            .table
            .get_mut(&ip)
            .filter(|entry| entry.replies.has_probe_started())
        else {
            return;
        };

        // Routers that share load answer with each other's MACs, and all of them work.
        let mac = if share_load_balancing_group(mac, entry.replies.probed_mac) {
            entry.replies.probed_mac
        } else {
            mac
        };
        let is_announcement = kind == ReplyKind::Announcement;
        if is_announcement || Some(mac) == entry.owner {
            entry.is_verifying_owner = false;
        }
        if is_announcement {
            entry.replies.announcer = Some(mac);
        } else if mac == entry.replies.probed_mac || entry.has_timed_out {
            entry.replies.add(mac);
            if let Some(owner) = entry.owner
                && owner != mac
                && !entry.replies.is_confirmed(owner)
                && !entry.replies.is_confirmed(mac)
            {
                // Two MACs compete for the address, so check that the owner still answers.
                entry.is_verifying_owner = true;
                let probe = Probe {
                    // The lower class is the more urgent one.
                    class: entry.probe.class.min(Class::Interrupted),
                    rank: Rank::Started(entry.silent_since),
                    frames: MAX_UNICAST_SOLICIT,
                    retransmit_ms: FRAME_GAP_MS,
                };
                prober.start((ip, owner), probe);
            }
        } else {
            // This reply answers someone else's request, so the routers would have received it even
            // without the agent. Empty the snapshot, so that no row is restored from it.
            entry.replies.rows_before = Some(BTreeMap::new());
            return;
        }

        if !matches!(entry.state, State::Reachable { .. }) {
            prober.stop((ip, Mac::BROADCAST));
            entry.state = State::Reachable {
                since: now,
                check_rows_at: now.after(ROW_CHECK_INTERVAL_MS),
            };
        }
    }

    /// Handles a probe timeout. Returns `true` if the outcome is deferred until the requests to all
    /// hosts complete.
    pub(super) fn on_timeout(
        &mut self,
        (ip, mac): Target,
        prober: &mut Prober,
        node: &impl Node,
        output: &mut Output,
        now: Millis,
    ) -> bool {
        let Some(entry) = self.entry_probing((ip, mac)) else {
            return false;
        };
        if mem::take(&mut entry.is_verifying_owner) {
            // The owner has stopped answering, so the MAC that replied last takes over.
            entry.replies.keep_last_reply();
            self.correct_rows(ip, node, output, now);
            return false;
        }

        // After unanswered unicast probes, fall back to requests to all hosts.
        entry.has_timed_out = true;
        if mac == entry.replies.old_mac
            || (mac == entry.replies.probed_mac && entry.was_two_way(node))
        {
            entry.state = State::Incomplete;
            entry
                .replies
                .rows_before
                .get_or_insert_with(|| node.row_macs(ip));
            let requests = Probe {
                class: entry.probe.class,
                rank: Rank::Started(entry.silent_since),
                frames: MAX_MULTICAST_SOLICIT,
                retransmit_ms: MULTICAST_RETRANSMIT_MS,
            };
            prober.start((ip, Mac::BROADCAST), requests);
        } else {
            self.finish(ip, node, output, now);
        }
        true
    }

    /// Runs the timers of all entries.
    pub(super) fn poll(
        &mut self,
        prober: &mut Prober,
        node: &impl Node,
        output: &mut Output,
        now: Millis,
    ) {
        // Handle the most urgent class first.
        let due: BTreeSet<_> = self
            .table
            .iter()
            .filter(|(_, entry)| entry.deadline().is_some_and(|at| at <= now))
            .map(|(ip, entry)| (entry.probe.class, *ip))
            .collect();
        for (_, ip) in due {
            let Some(entry) = self.table.get_mut(&ip) else {
                continue;
            };
            let is_finished = if let State::Reachable { since, .. } = entry.state {
                entry.state = State::Reachable {
                    since,
                    check_rows_at: now.after(ROW_CHECK_INTERVAL_MS),
                };
                let are_rows_correct =
                    !entry.is_verifying_owner && self.correct_rows(ip, node, output, now);
                let timeout_ms = if are_rows_correct {
                    LATE_REPLY_MS
                } else {
                    MAX_CORRECTION_MS
                };
                now.since(since) >= timeout_ms
            } else if entry.is_suspect(ip, node, now) {
                entry.state = State::Probe;
                prober.start((ip, entry.replies.probed_mac), entry.probe);
                false
            } else {
                true
            };
            if is_finished {
                self.finish(ip, node, output, now);
            }
        }
    }

    /// Decides the outcome of a probe that another part of the agent started, using the replies to
    /// our requests to all hosts. Those requests also reach hosts that ignore unicast. Returns
    /// `true` if the outcome was added to `output` or will be reported later.
    pub(super) fn reuse_broadcast_outcome(&self, (ip, mac): Target, output: &mut Output) -> bool {
        let Some(entry) = self
            .table
            .get(&ip)
            .filter(|entry| entry.has_timed_out && entry.replies.announcer.is_none())
        else {
            return false;
        };
        let can_reuse_outcome = mac == entry.replies.probed_mac
            && (entry.owner == Some(mac) || entry.replies.healed_at.is_none());
        if can_reuse_outcome && let Some(owner) = entry.owner {
            output.outcomes.push(probe_outcome((ip, mac), owner));
        }
        can_reuse_outcome
    }

    /// Cancels all probes. The history is kept so that replaced MACs are still retried later.
    pub(super) fn stop(&mut self) {
        self.table.clear();
    }

    /// Whether the neighbour has just replied with this MAC.
    pub(super) fn is_reachable(&self, (ip, mac): Target) -> bool {
        self.table
            .get(&ip)
            .is_some_and(|entry| entry.owner == Some(mac))
    }

    /// The neighbours that are being healed, or were healed after `since`.
    pub(super) fn addresses_under_repair(&self, since: Millis) -> impl Iterator<Item = IpAddr> {
        let in_progress = self.table.iter().filter(|(_, entry)| match entry.owner {
            Some(owner) => owner != entry.replies.old_mac,
            None => entry.failed_since.is_none(),
        });
        let healed = self.history.iter().filter(move |(_, last)| {
            last.at > since && matches!(last.kind, ResultKind::Recovered { replaced: Some(_) })
        });
        in_progress
            .map(|(ip, _)| *ip)
            .chain(healed.map(|((ip, _), _)| *ip))
    }

    /// The addresses whose replies are needed, each with its probed MAC.
    pub(super) fn awaited_replies(&self) -> impl Iterator<Item = Target> {
        self.table
            .iter()
            .filter(|(_, entry)| entry.replies.has_probe_started())
            .map(|(ip, entry)| (*ip, entry.replies.probed_mac))
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.table.values().filter_map(Entry::deadline).min()
    }
}

/// Returns the outcome of a probe to `mac`, given that `owner` answers for the address.
fn probe_outcome((ip, mac): Target, owner: Mac) -> Outcome {
    if mac == owner {
        Outcome::Reachable(ip, mac)
    } else {
        Outcome::Unreachable(ip, mac)
    }
}

impl Entry {
    /// Returns the destination MAC for frames sent in the current state.
    const fn target_mac(&self) -> Option<Mac> {
        match self.state {
            State::Probe => Some(self.replies.probed_mac),
            State::Incomplete => Some(Mac::BROADCAST),
            State::Reachable { .. } if self.is_verifying_owner => self.owner,
            State::Delay { .. } | State::Reachable { .. } => None,
        }
    }

    const fn deadline(&self) -> Option<Millis> {
        match self.state {
            State::Delay { until } => Some(until),
            State::Reachable { check_rows_at, .. } => Some(check_rows_at),
            State::Probe | State::Incomplete => None,
        }
    }

    /// Returns whether the probed MAC has ever sent return traffic.
    fn was_two_way(&self, node: &impl Node) -> bool {
        let (destination, _) = self.path;
        node.traffic((destination, self.replies.probed_mac)).answers > 0
    }

    /// Returns whether the path is still silent and in use, so that probing should continue.
    fn is_suspect(&self, ip: IpAddr, node: &impl Node, now: Millis) -> bool {
        let traffic = node.traffic(self.path);
        let is_queued_routine_probe =
            self.probe.class == Class::Routine && !self.replies.has_probe_started();
        let is_abandoned = is_queued_routine_probe && now.since(traffic.sent_at) > ROUTINE_IDLE_MS;
        !is_abandoned
            && traffic.is_still_silent(self.silent_since, now)
            && node.macs_in_use(ip).contains(&self.replies.old_mac)
    }
}
