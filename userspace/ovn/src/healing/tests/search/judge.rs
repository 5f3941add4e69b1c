//! Judges each packet of a sender by the node without the agent, and by one Linux host that has the
//! same traffic. [`Exception`] lists all that the properties do not ask for.

use std::collections::BTreeMap;

use super::{
    super::{world::MONITOR_PERIOD_MS, *},
    history::{Address, Answers},
    past::{Destination, Past},
};
use crate::base::time::Millis;

/// How long a sender may lose packets that it would not lose without the agent.
const MAX_HARM_MS: u64 = 3_000;
/// How long healing takes to replace a MAC that has stopped replying, if the traffic shows that, if
/// only the periodic probe can, and otherwise. These are the times of `docs/limits.md`, with some
/// seconds for the probes.
const QUICK_RECOVERY_MS: u64 = 5_000;
const PERIODIC_RECOVERY_MS: u64 = 15_000;
const SLOW_RECOVERY_MS: u64 = 37_000;

/// A broken property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Safety,
    Reset,
    Recovery,
}

/// Why a packet may be lost, although the Linux host delivers it. `docs/limits.md` tells users
/// the main ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exception {
    // The packet goes to a wrong MAC that replies.
    /// The owner was silent, and the MAC had sent no frame. That looks like a silent move.
    OtherMacIsUnknown,
    /// The owner was silent during a check of one-way traffic. Linux probes at other times.
    OneWayTraffic,
    /// The MAC has replied to a request of OVN or the host to all hosts. That comes at other times
    /// without the agent, and OVN takes the last reply, where Linux takes the first ARP reply.
    RepliedToNode,
    /// The former owner is back before Linux would usually have left it, or before its successor serves.
    MacHasReturned,
    /// The owner has been gone for half a minute, and Linux asks all hosts only a moment later.
    OwnerIsGivenUp,
    /// Without steering, a check has run before the agent has read an announcement.
    AnnouncementIsUnread,
    /// No other MAC replied when the agent asked all hosts, and Linux has asked later.
    WasOnlyReplier,
    /// The move came before the agent's start, and the host has no entry that could tell of it.
    MovedBeforeStart,
    /// The MAC has announced the address, while the Linux host happened to have no entry.
    FalseAnnouncement,
    /// The new owner has stopped replying right after its claim, so static bindings have not followed.
    StaticBinding,
    /// The address has moved silently, and the former owner still replies. Others are right by chance.
    FormerOwnerReplies,
    /// A router without a row shares the MAC. Its own request would have been a race.
    SharedMacReplies,

    // The packet goes to a dead MAC, or to none.
    /// The owner replies to no request, and the sender did not have its MAC before.
    OwnerCannotBeResolved,
    /// The MAC answered no traffic, so only a routine check finds that it has died.
    HiddenDeath,
    /// Another MAC is known for the address, so healing waits as long as Linux usually does.
    OtherMacIsKnown,
    /// The same, and the MAC has replied to its one check in this silence. OVN's probe must find that
    /// it has died since.
    DiedAfterItsCheck,
}

/// How many packets were sent while a machine served, by what became of them.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    /// Those that the properties apply to.
    pub(super) judged: u64,
    pub(super) lost_by_linux: u64,
    pub(super) excused: BTreeMap<Exception, u64>,
}

/// One packet, and its fate in the three plays.
#[derive(Clone, Copy, Debug)]
pub(super) struct Packet {
    pub(super) at: Millis,
    pub(super) destination: Destination,
    /// The MAC of the owner, even if that does not serve now.
    pub(super) owner: Mac,
    pub(super) is_served: bool,
    pub(super) is_owner_busy: bool,
    pub(super) mac_without_agent: Option<Mac>,
    pub(super) mac_of_linux: Option<Mac>,
    /// Whether the agent runs, and the sender is behind a router.
    pub(super) is_owed_recovery: bool,
}

/// The record of one sender.
#[derive(Clone, Debug)]
pub(super) struct Judge {
    interval_ms: u64,
    /// Whether only the periodic probe of a next hop finds a dead MAC.
    is_periodic: bool,
    /// Whether the sender has started without a row, and whether no MAC that replies has had its packets
    /// since. It would still be asking all hosts then.
    had_no_row: bool,
    is_new: bool,
    /// The owner that has served the sender, until a packet goes elsewhere.
    connected_to: Option<Mac>,
    /// Whether a packet has arrived since the last change.
    has_reached_owner: bool,
    /// Whether all packets have been lost since a wrong MAC has replied to OVN or the host.
    has_followed_node: bool,
    /// When the last packet was lost.
    lost_at: Millis,
    /// Since when only the agent's node has lost the packets.
    harmed_since: Option<Millis>,
    /// Since when healing has owed the sender a recovery, and whether the traffic then showed the fault.
    owed_since: Millis,
    was_healthy: bool,
}

impl Judge {
    pub(super) const fn new(
        interval_ms: u64,
        is_periodic: bool,
        is_new: bool,
        now: Millis,
    ) -> Self {
        Self {
            interval_ms,
            is_periodic,
            had_no_row: is_new,
            is_new,
            connected_to: None,
            has_reached_owner: false,
            has_followed_node: false,
            lost_at: now,
            harmed_since: None,
            owed_since: now,
            was_healthy: false,
        }
    }

    /// Records that a machine, a sender or the agent has changed.
    pub(super) fn on_change(&mut self, owner: Mac, now: Millis) {
        self.was_healthy = now.since(self.lost_at) >= 1_500 + self.interval_ms;
        self.connected_to.take_if(|mac| *mac != owner);
        self.has_reached_owner = false;
        self.owed_since = now;
    }

    /// How long the sender has lost no packet, since the last change.
    pub(super) fn healthy_ms(&self, now: Millis) -> u64 {
        now.since(self.lost_at.max(self.owed_since))
    }

    /// The time in which healing replaces a MAC that has stopped replying, if it knows no other.
    fn recovery_ms(&self, to: Destination) -> u64 {
        // A path shows its silence only with its second packet.
        let wait_ms = 2 * (self.interval_ms - PACKET_INTERVAL_MS);
        wait_ms
            + if self.is_periodic {
                PERIODIC_RECOVERY_MS
            } else if self.was_healthy && to.shows_death {
                QUICK_RECOVERY_MS
            } else {
                SLOW_RECOVERY_MS
            }
    }

    /// Returns the exception for a packet that breaks a property.
    fn exception(&self, fault: Fault, packet: Packet, past: &Past) -> Option<Exception> {
        let to = packet.destination;
        let owed_ms = packet.at.since(self.owed_since);
        let was_owner_silent =
            packet.at.since(past.owner_silent_at) <= MAX_HARM_MS + self.interval_ms;
        // Without answers, only a second request to all hosts finds an owner that has moved meanwhile.
        let awaits_request =
            to.was_only_replier && past.moved_at.is_some() && owed_ms <= SLOW_RECOVERY_MS;
        let may_be_proxy = was_owner_silent || (awaits_request && !to.shows_death);
        let is_given_up = past.absence_ms >= 30_000;
        let is_unread = past.setup.mode == Mode::FanOut
            && past
                .moved_at
                .is_some_and(|at| packet.at.since(at) <= MONITOR_PERIOD_MS);
        let wait_ms = SLOW_RECOVERY_MS + self.recovery_ms(to).min(PERIODIC_RECOVERY_MS);

        Some(match (fault, to.replies) {
            _ if self.has_followed_node => Exception::RepliedToNode,
            (_, true) if may_be_proxy && !to.is_known => Exception::OtherMacIsUnknown,
            (_, true) if may_be_proxy && past.setup.answers == Answers::None => {
                Exception::OneWayTraffic
            }
            (_, true) if to.has_returned => Exception::MacHasReturned,
            (_, true) if is_given_up && (fault == Fault::Reset || to.was_only_replier) => {
                Exception::OwnerIsGivenUp
            }
            (Fault::Reset, _) if is_unread => Exception::AnnouncementIsUnread,
            (Fault::Reset, _) => return None,
            (Fault::Recovery, true) if to.was_only_replier => Exception::WasOnlyReplier,
            (_, true) if past.has_moved_unseen => Exception::MovedBeforeStart,
            (_, true) if to.is_announced => Exception::FalseAnnouncement,
            (_, true) if past.setup.address == Address::Node && past.was_owner_slow => {
                Exception::StaticBinding
            }
            (_, true) if to.has_lost_address_silently => Exception::FormerOwnerReplies,
            (_, true) if self.had_no_row => Exception::SharedMacReplies,
            _ if packet.is_owner_busy && (self.had_no_row || !self.has_reached_owner) => {
                Exception::OwnerCannotBeResolved
            }
            _ if to.replies || (self.is_new && !to.may_be_stalled) => return None,
            _ if !to.shows_death && owed_ms <= self.recovery_ms(to) => Exception::HiddenDeath,
            _ if to.is_other_mac_known && owed_ms <= wait_ms => Exception::OtherMacIsKnown,
            _ if to.is_other_mac_known && to.has_passed_check => Exception::DiedAfterItsCheck,
            _ => return None,
        })
    }

    /// Judges the next packet of the sender.
    pub(super) fn judge(
        &mut self,
        packet: Packet,
        past: &Past,
        tally: &mut Tally,
    ) -> Result<(), Fault> {
        let Packet { at, owner, .. } = packet;
        let to = packet.destination;
        let is_lost = |mac| !packet.is_served || mac != Some(owner);
        let left = self.connected_to.take_if(|mac| to.mac != Some(*mac));
        let has_left_owner = left == Some(owner);
        if !is_lost(to.mac) {
            self.connected_to = to.mac;
            self.has_reached_owner = true;
        }
        self.is_new &= !to.replies;
        self.has_followed_node |= to.replies && to.has_replied_to_node;
        self.has_followed_node &= to.mac != Some(owner);
        let was_lost = at.since(self.lost_at) <= self.interval_ms;
        if is_lost(to.mac) {
            self.lost_at = at;
        }

        let is_judged = !is_lost(packet.mac_of_linux);
        let is_harmed = is_judged && is_lost(to.mac) && !is_lost(packet.mac_without_agent);
        let is_reset = has_left_owner
            && to.resets
            && [packet.mac_without_agent, packet.mac_of_linux] == [Some(owner); 2];
        let is_late = is_judged
            && is_lost(to.mac)
            && was_lost
            && packet.is_owed_recovery
            && at.since(self.owed_since) > self.recovery_ms(to);

        let harm = is_harmed.then(|| self.exception(Fault::Safety, packet, past));
        self.harmed_since = (harm == Some(None)).then(|| self.harmed_since.unwrap_or(at));
        if self
            .harmed_since
            .is_some_and(|it| at.since(it) > MAX_HARM_MS)
        {
            return Err(Fault::Safety);
        }
        let mut exception = harm.flatten();
        for (fault, is_broken) in [(Fault::Reset, is_reset), (Fault::Recovery, is_late)] {
            if is_broken {
                exception = Some(self.exception(fault, packet, past).ok_or(fault)?);
            }
        }
        match exception {
            Some(exception) => *tally.excused.entry(exception).or_default() += 1,
            None if is_judged => tally.judged += 1,
            None => tally.lost_by_linux += u64::from(packet.is_served),
        }
        Ok(())
    }
}
