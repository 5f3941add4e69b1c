//! Probes a neighbour's old MAC, if another MAC appears in a frame that would have changed no follower's row without
//! steering. Rows move only if the old MAC does not answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{base::time::Millis, ids::Mac};

/// How many probes the old MAC gets.
const PROBES: u8 = 3;
/// The timeout of one probe, ms.
const TIMEOUT_MS: u64 = 80;
/// For how long after a request a reply counts as its answer, ms. Linux delays a proxy's reply by up to 800 ms.
const REPLY_MS: u64 = 2_000;
/// For how long a busy ovn-controller may still write the rejected MAC into the source's row, ms.
const REJECTED_MS: u64 = 30_000;
/// The most addresses with a running or recent probe. Further addresses follow the new MAC at once.
const MAX_ADDRESSES: usize = 4_096;

#[derive(Clone, Copy, Debug)]
struct Probe {
    old: Mac,
    new: Mac,
    sent: u8,
    /// When the next probe is due.
    due: Millis,
    /// When the old MAC answered.
    answered: Option<Millis>,
}

/// What is due for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Send a unicast ARP request or NS to this MAC.
    Send(Mac),
    /// No probe was answered, so the rows get this MAC.
    Move(Mac),
}

/// The running and recent probes of one bridge.
#[derive(Clone, Debug, Default)]
pub(super) struct OldMacProbes {
    probes: BTreeMap<IpAddr, Probe>,
    /// The timers of the running probes.
    timers: BTreeSet<(Millis, IpAddr)>,
    /// When a follower last resolved a known neighbour on demand.
    requested: BTreeMap<IpAddr, Millis>,
}

impl OldMacProbes {
    pub(super) fn expect_replies(&mut self, ip: IpAddr, now: Millis) {
        self.requested.insert(ip, now);
    }

    /// Whether a unicast reply may answer a request that only steering has caused.
    pub(super) fn expects_reply(&self, ip: IpAddr, now: Millis) -> bool {
        let probed = self.probes.get(&ip).map(|probe| probe.due);
        let requested = self.requested.get(&ip).copied();
        let is_recent = |at: Millis| now.since(at) < REPLY_MS;
        requested.is_some_and(|at| is_recent(at) || probed.is_some_and(is_recent))
    }

    /// Starts to probe `macs[0]`, because a frame has named `macs[1]`. Returns `false` if there are too many probes.
    pub(super) fn start(
        &mut self,
        ip: IpAddr,
        macs: [Mac; 2],
        is_reply: bool,
        now: Millis,
    ) -> bool {
        let [old, new] = macs;
        let is_full = self.probes.len() >= MAX_ADDRESSES;
        let due = match self.probes.get_mut(&ip) {
            None if is_full => return false,
            None => now,
            Some(probe) => match probe.answered {
                None => {
                    probe.new = new;
                    return true;
                }
                // One request may get several replies, and a frame is reported by eBPF and as a packet-in.
                Some(at)
                    if probe.new == new
                        && now.since(at) < if is_reply { REPLY_MS } else { TIMEOUT_MS } =>
                {
                    return true;
                }
                Some(_) => now.max(probe.due),
            },
        };
        self.probes.insert(
            ip,
            Probe {
                old,
                new,
                sent: 0,
                due,
                answered: None,
            },
        );
        self.timers.insert((due, ip));
        true
    }

    /// Records a frame that counts without a probe. Returns whether it ends a running probe in favour of the old MAC.
    pub(super) fn settle(&mut self, ip: IpAddr, mac: Mac, now: Millis) -> bool {
        let Some(probe) = self.probes.get_mut(&ip) else {
            return false;
        };
        let was_open = self.timers.remove(&(probe.due, ip));
        if mac != probe.old && was_open {
            // In a graceful handover, the former owner still answers our probe. That must not move the rows back.
            (probe.old, probe.new, probe.answered) = (mac, probe.old, Some(now));
            self.expect_replies(ip, now);
            return false;
        }
        if mac != probe.old {
            self.probes.remove(&ip);
            return false;
        }
        probe.answered.get_or_insert(now);
        was_open
    }

    /// Whether a probe of this address is running.
    pub(super) fn is_open(&self, ip: IpAddr) -> bool {
        self.probes
            .get(&ip)
            .is_some_and(|probe| probe.answered.is_none())
    }

    /// The MAC that a running or recent probe keeps out of the rows.
    pub(super) fn rejected(&self, ip: IpAddr) -> Option<Mac> {
        self.probes.get(&ip).map(|probe| probe.new)
    }

    pub(super) fn next(&self) -> Option<Millis> {
        self.timers.first().map(|(at, _)| *at)
    }

    pub(super) fn pop(&mut self, now: Millis) -> Option<(IpAddr, Step)> {
        self.next().filter(|at| *at <= now)?;
        let (_, ip) = self.timers.pop_first()?;
        let probe = self.probes.get_mut(&ip)?;
        if probe.sent == PROBES {
            return Some((ip, Step::Move(self.probes.remove(&ip)?.new)));
        }
        (probe.sent, probe.due) = (probe.sent + 1, now.after(TIMEOUT_MS));
        self.timers.insert((probe.due, ip));
        Some((ip, Step::Send(probe.old)))
    }

    pub(super) fn purge(&mut self, now: Millis) {
        self.probes
            .retain(|_, probe| probe.answered.is_none_or(|at| now.since(at) < REJECTED_MS));
        self.requested.retain(|_, at| now.since(*at) < 2 * REPLY_MS);
    }
}
