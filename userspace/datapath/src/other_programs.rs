//! Finds out whether another tc program keeps packets from ours. A program does that if it runs earlier
//! and ends the chain, for example with `TCX_PASS`.

use std::{fmt, path::Path};

use aya::{
    maps::{MapData, PerCpuArray},
    programs::{ProgramInfo, SchedClassifier, TcAttachType},
};
use neighsteer_common::abi::{self, Direction};
use nix::net::if_::if_nametoindex;

use crate::{
    error::{DatapathError, cannot},
    hook::Mode,
    netlink::{self, filter},
    pins::Pins,
    read,
};

/// A program or tc filter that runs before ours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherProgram {
    /// The program's name, or the kind of a filter that is no program.
    pub(crate) name: String,
    /// What identifies it in the output of bpftool or tc.
    pub(crate) place: String,
}

impl fmt::Display for OtherProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.place)
    }
}

/// Lists what runs before our program at one of an interface's tc hooks. Returns `None` if ours is not
/// there, or if the list cannot be read: for TCX, that needs `CAP_SYS_ADMIN`.
#[must_use]
pub fn ahead(
    interface: &str,
    bpffs: &Path,
    mode: Mode,
    hook: Direction,
) -> Option<Vec<OtherProgram>> {
    let attach_type = match hook {
        Direction::Ingress => TcAttachType::Ingress,
        Direction::Egress => TcAttachType::Egress,
    };
    if mode == Mode::Clsact {
        return filter::ahead(if_nametoindex(interface).ok()?, attach_type);
    }
    let (_revision, programs) = SchedClassifier::query_tcx(interface, attach_type).ok()?;
    let ours = ProgramInfo::from_pin(Pins::new(bpffs, interface).program()).ok()?;
    let position = programs.iter().position(|it| it.id() == ours.id())?;
    let others = programs.iter().take(position).map(|program| OtherProgram {
        name: String::from_utf8_lossy(program.name()).into_owned(),
        place: format!("program ID {}", program.id()),
    });
    Some(others.collect())
}

/// Lists the programs that are known to run before ours at either tc hook, except other agents' programs,
/// which hide nothing.
#[must_use]
pub fn foreign_ahead(interface: &str, bpffs: &Path, mode: Mode) -> Vec<OtherProgram> {
    let hooks = [Direction::Ingress, Direction::Egress].into_iter();
    let programs = hooks.filter_map(|hook| ahead(interface, bpffs, mode, hook));
    programs
        .flatten()
        .filter(|it| it.name != abi::TC_INGRESS)
        .collect()
}

/// An uplink's packets in one direction, as the interface and our program count them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PacketCounts {
    /// All packets in the interface's statistics.
    pub interface: u64,
    /// The data packets on the program's slow path, which each flow takes several times a second.
    pub data: u64,
    /// The ARP and NDP frames that the program has seen.
    pub neighbour: u64,
}

/// Reads the [`PacketCounts`] of an uplink's current program.
pub struct PacketCounters {
    interface_index: u32,
    slow_packets: PerCpuArray<MapData, [u64; 4]>,
}

impl PacketCounters {
    /// Opens the program's map.
    ///
    /// # Errors
    /// If nothing is attached, or the map cannot be opened.
    pub fn open(interface: &str, index: u32, bpffs: &Path) -> Result<Self, DatapathError> {
        Ok(Self {
            interface_index: index,
            slow_packets: read::open(interface, bpffs, abi::SLOW_PACKETS, PerCpuArray::try_from)?,
        })
    }

    /// Whether the interface has an XDP program, which can take packets before tc.
    #[must_use]
    pub fn has_xdp_program(&self) -> bool {
        matches!(netlink::xdp(self.interface_index), Ok(Some(_)))
    }

    /// Returns the counts of arriving and of leaving packets. This can wait for the RTNL lock.
    ///
    /// # Errors
    /// If the interface is gone, or the map cannot be read.
    pub fn read(&self) -> Result<[PacketCounts; 2], DatapathError> {
        let [received, sent] = netlink::packet_counts(self.interface_index)
            .map_err(cannot("read the interface's statistics"))?;
        let per_cpu = self.slow_packets.get(&0, /* flags */ 0);
        let per_cpu = per_cpu.map_err(cannot("read the count of slow packets"))?;
        let sum = |index| per_cpu.iter().filter_map(|cpu| cpu.get(index)).sum::<u64>();
        let counts = |interface, index: usize| PacketCounts {
            interface,
            data: sum(index),
            neighbour: sum(2 + index),
        };
        Ok([counts(received, 0), counts(sent, 1)])
    }
}

impl fmt::Debug for PacketCounters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PacketCounters").finish_non_exhaustive()
    }
}
