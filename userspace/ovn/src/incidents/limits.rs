//! Tables that are full, and limits that cut off.

use super::{Cause, Diagnosis, Evidence, Rate};
use crate::text::names;

/// So many ARP and NDP frames a second are a flood. Busy networks have some hundred.
const FLOOD: u64 = 1_000;
/// The share of a table that may be in use, percent.
const FULL: u64 = 90;

/// A neighbour table of the host's kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KernelTable {
    /// `IPv4` or `IPv6`.
    pub family: &'static str,
    /// Its entries.
    pub entries: u64,
    /// How many it has room for (`gc_thresh3`).
    pub most: u64,
}

impl KernelTable {
    /// The table, where it is nearly full.
    #[must_use]
    pub fn issue(&self) -> Option<Diagnosis> {
        let (family, entries, most) = (self.family, self.entries, self.most);
        let gate = match family {
            "IPv4" => "net.ipv4.neigh.default.gc_thresh3",
            _ => "net.ipv6.neigh.default.gc_thresh3",
        };
        (entries * 100 >= most * FULL).then(|| Diagnosis {
            cause: Cause::KernelTableFull,
            bridge: None,
            subject: family.to_owned(),
            what: format!("the host's {family} neighbour table has {entries} of {most} entries"),
            effect: "neither this node nor its pods can reach new neighbours: all network namespaces share this table".to_owned(),
            advice: format!("raise {gate}"),
        })
    }
}

/// What a limit of ovn-controller has dropped lately (`Copp` and `Meter`, ovn-nb(5)).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeterDrops {
    /// The limit's name.
    pub meter: String,
    /// How many packets, in the last seconds.
    pub packets: u64,
}

impl MeterDrops {
    /// What is wrong, where the limit is one of ARP or NDP.
    #[must_use]
    pub fn issue(&self) -> Option<Diagnosis> {
        let Self { meter, packets } = self;
        let mut words = meter.split(|c: char| !c.is_ascii_alphanumeric());
        let is_ours = words.any(|word| ["arp", "nd", "ndp"].contains(&word));
        is_ours.then(|| Diagnosis {
            cause: Cause::RateLimit,
            bridge: None,
            subject: meter.clone(),
            what: format!(
                "the limit {meter} of ovn-controller dropped {packets} packets in the last seconds"
            ),
            effect: "gateway routers learn new neighbours late: first packets are lost".to_owned(),
            advice: "look who sends that much in `neighsteer top`; `ovn-nbctl meter-list` shows the limits".to_owned(),
        })
    }
}

impl Evidence<'_> {
    pub(super) fn flood(&self) -> Option<Diagnosis> {
        let Rate { frames, most } = self.book.rate();
        // Hosts are not to blame for replies to this node's own requests, such as OVN's probes.
        (frames.saturating_sub(self.book.solicited()) >= FLOOD).then(|| Diagnosis {
            what: match most.filter(|(_, most)| most * 2 >= frames) {
                Some((mac, most)) => format!("{mac} sends {most} ARP and NDP frames a second"),
                None => format!("many hosts, or one that forges addresses, send {frames} ARP and NDP frames a second"),
            },
            effect: "ovs-vswitchd and ovn-controller are busy with them: first packets of all networks are delayed".to_owned(),
            advice: "find the host by its switch port, and limit it there".to_owned(),
            ..self.issue(Cause::Flood, "uplink")
        })
    }

    pub(super) fn fan_out(&self) -> Option<Diagnosis> {
        let Evidence { group, missed, .. } = self;
        let (count, all) = (missed.len(), group.followers.len() + 1);
        let networks = names(missed.iter().map(|port| self.network(port)));
        (count > 0).then(|| Diagnosis {
            what: format!(
                "a frame for all gateway routers misses {count} of {all}, since Open vSwitch stops at 4,096 lookups: {networks}"
            ),
            effect: "these networks cannot reach new neighbours".to_owned(),
            advice: "steer this bridge"
                .to_owned(),
            ..self.issue(Cause::LookupLimit, "uplink")
        })
    }

    /// By which ports the bridge sends.
    pub(super) fn forwarding(&self, found: &mut Vec<Diagnosis>) {
        let (group, forwarding) = (self.group, self.forwarding);
        let bridge = &group.bridge;
        let (entries, most) = forwarding.size();
        let is_full = entries * 100 >= most * FULL && most > 0;
        if is_full {
            found.push(Diagnosis {
                what: format!("the forwarding table of {bridge} has {entries} of {most} entries"),
                effect: format!("{bridge} floods frames for hosts that have no entry to all ports"),
                advice: format!("look for forged MAC addresses in `neighsteer neighbors`, or raise other_config:mac-table-size of {bridge}"),
                ..self.issue(Cause::ForwardingTableFull, "forwarding table")
            });
        }
        // Until the bridge is steered, all gateway routers send with the node's own address.
        let others = forwarding
            .moving()
            .filter(|((_, mac), _)| *mac != group.bridge_mac);
        for ((_, mac), ports) in others {
            found.push(Diagnosis {
                what: format!("{mac} goes back and forth between the ports {}", names(ports)),
                effect: "frames for this host go now to one port, now to the other".to_owned(),
                advice: "look for a loop between these ports, or for a pod or host that sends with the address of another".to_owned(),
                ..self.issue(Cause::MacMoves, mac)
            });
        }
        // A full table forgets hosts that talk.
        for (_, mac) in forwarding.not_learnt().filter(|_| !is_full) {
            found.push(Diagnosis {
                what: format!("{mac} sends to {bridge}, which does not learn its port"),
                effect: format!("{bridge} floods frames for this host to all ports"),
                advice: "look for a flow that takes its frames without the action NORMAL: `neighsteer audit` names flows that differ".to_owned(),
                ..self.issue(Cause::NotLearnt, mac)
            });
        }
    }

    pub(super) fn mirror_full(&self) -> Option<Diagnosis> {
        let (left_out, most) = self.mirror?.left_out();
        (left_out > 0).then(|| Diagnosis {
            what: format!("{left_out} neighbours are not mirrored: there are more than {most}"),
            effect: "other networks than the default one resolve these neighbours themselves"
                .to_owned(),
            advice:
                "look for forged neighbours in `neighsteer neighbors`, or raise --mirror-neighbours"
                    .to_owned(),
            ..self.issue(Cause::MirrorFull, "mirror")
        })
    }
}
