//! Reads which of this node's TCP SYNs and echo requests got a reply.

use std::path::Path;

use aya::maps::Array;
use neighsteer_common::abi::{self, Attempts, Expected};

use crate::{error::DatapathError, read::open};

/// An address that this node has sent attempts to: TCP SYNs or echo requests.
#[derive(Clone, Copy, Debug)]
pub struct Destination {
    /// All attempts since the last packet from the address.
    pub attempts: Attempts,
    /// The attempts to ports or an echo that have answered before; all zero if no attempt is unanswered.
    pub expected: Expected,
    /// Time of the first attempt since the last packet from the MAC [`Attempts::answered_by`], in ns since boot. `None`
    /// without unanswered attempts or an earlier answer, or if that MAC has sent since.
    pub silent_ns: Option<u64>,
}

/// The addresses that the eBPF program on `interface` has seen this node send TCP SYNs or echo requests to, answered or
/// not. Only one address for each hash slot is kept. Empty with XDP.
///
/// # Errors
/// If nothing is attached, the program is of a release without these maps, or they cannot be read.
pub fn destinations(interface: &str, bpffs: &Path) -> Result<Vec<Destination>, DatapathError> {
    let attempts: Array<_, Attempts> = open(interface, bpffs, abi::ATTEMPTS, TryFrom::try_from)?;
    let expected: Array<_, Expected> = open(interface, bpffs, abi::EXPECTED, TryFrom::try_from)?;
    let silent: Array<_, u64> = open(interface, bpffs, abi::SILENT, TryFrom::try_from)?;

    // An earlier release's program has left IPv6 addresses in other slots.
    let used = (0..).zip(attempts.iter()).filter_map(|(index, slot)| {
        slot.ok()
            .filter(|slot| slot.last_ns > 0 && abi::attempts_slot(slot.address) == index)
    });

    let destinations = used.map(|attempts| {
        let mut destination = Destination {
            attempts,
            expected: Expected::default(),
            silent_ns: None,
        };
        if attempts.count > 0 {
            let slot = abi::attempts_slot(attempts.address);
            // An earlier release's program leaves this map as it is, so it may be about older attempts.
            let is_current =
                |found: &Expected| found.count == 0 || found.first_ns >= attempts.first_ns;
            destination.expected = expected
                .get(&slot, 0)
                .ok()
                .filter(is_current)
                .unwrap_or_default();
            let since = silent.get(&abi::silent_slot(attempts.answered_by), 0).ok();
            destination.silent_ns = since.filter(|ns| *ns > 0 && attempts.answered_by != [0; 6]);
        }
        destination
    });
    Ok(destinations.collect())
}
