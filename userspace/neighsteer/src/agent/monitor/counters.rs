//! Reads the eBPF programs' maps and the kernel's neighbour tables. Blocks.

use std::{collections::BTreeMap, net::IpAddr, path::Path, sync::Arc};

use super::kernel;
use crate::{
    datapath::{self, Checks, Counter, DatapathError, Direction, Event, Sender, netlink, read},
    ids::Mac,
    incidents::{KernelTable, SenderCounts, VlanAddress},
    time::Millis,
};

/// The counters at one moment.
#[derive(Debug)]
pub struct Reading {
    pub(super) bridges: BTreeMap<Arc<str>, BridgeReading>,
    /// The clock of the senders' times.
    pub(super) now_ns: u64,
    pub(super) kernel: Vec<KernelTable>,
}

/// What was read of one bridge.
#[derive(Debug, Default)]
pub(super) struct BridgeReading {
    /// By interface, the uplink first.
    pub(super) interfaces: Vec<(Arc<str>, Counted)>,
    /// What the host's kernel believes of its neighbours there.
    pub(super) host: BTreeMap<IpAddr, Mac>,
}

/// What the program on an interface has counted.
#[derive(Debug, Default)]
pub(super) struct Counted {
    pub(super) senders: Vec<Sender>,
    pub(super) events: Vec<Event>,
    pub(super) counters: Vec<Counter>,
    pub(super) checks: Checks,
}

impl Counted {
    /// ARP and NDP frames that came in since the program was attached.
    pub(super) fn frames(&self) -> u64 {
        let counters = self.counters.iter();
        let incoming = counters.filter(|counter| counter.direction == Direction::Ingress);
        incoming.map(|counter| counter.packets).sum()
    }
}

/// An instant of the programs' clock.
pub(super) const fn at(ns: u64) -> Millis {
    Millis(ns / 1_000_000)
}

pub(super) fn claimed(sender: &Sender, port: Option<&Arc<str>>) -> SenderCounts {
    SenderCounts {
        place: VlanAddress {
            vlan: sender.vlan,
            address: sender.address,
        },
        mac: sender.mac,
        is_proxied: sender.is_proxied,
        port: port.cloned(),
        frames: [sender.asked, sender.answered, sender.announced],
        first: at(sender.first_seen_ns),
        last: at(sender.last_seen_ns),
        last_answer: (sender.last_answer_ns > 0).then(|| at(sender.last_answer_ns)),
    }
}

pub(super) fn read_all(bridges: BTreeMap<Arc<str>, Vec<Arc<str>>>, bpffs: &Path) -> Reading {
    let read = |interface: &str| {
        Ok::<_, DatapathError>(Counted {
            senders: datapath::senders(interface, bpffs)?,
            events: datapath::events(interface, bpffs)?,
            counters: datapath::counters(interface, bpffs)?,
            checks: datapath::checks(interface, bpffs)?,
        })
    };
    // These may wait long for RTNL. They come first, so that `now_ns` is the time of the counters.
    let hosts = bridges.keys().map(|bridge| {
        netlink::neighbours(bridge).unwrap_or_else(|error| {
            tracing::debug!(%bridge, %error, "the host's neighbours are not read");
            BTreeMap::new()
        })
    });
    let hosts: Vec<_> = hosts.collect();
    let now_ns = read::now_ns();
    let bridges = bridges.into_iter().zip(hosts);
    let bridges = bridges.map(|((bridge, interfaces), host)| {
        let interfaces = interfaces.into_iter().filter_map(|it| {
            // `status` says why nothing is attached.
            let counted = read(&it).inspect_err(
                |error| tracing::debug!(interface = %it, %error, "neighbours not read"),
            );
            Some((it, counted.ok()?))
        });
        let reading = BridgeReading {
            interfaces: interfaces.collect(),
            host,
        };
        (bridge, reading)
    });
    Reading {
        bridges: bridges.collect(),
        now_ns,
        kernel: kernel::tables(),
    }
}
