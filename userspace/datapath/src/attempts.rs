//! Reads the maps that track whether this node's TCP SYNs and echo requests ("attempts") were
//! answered.

use std::path::Path;

use aya::maps::Array;
use neighsteer_common::abi::{self, Attempts, ExpectedAnswers};

use crate::{error::DatapathError, read::open};

/// An address that this node has sent TCP SYNs or echo requests to.
#[derive(Clone, Copy, Debug)]
pub struct Destination {
    /// All attempts since the last packet from the address.
    pub attempts: Attempts,
    /// Attempts to services that have answered before. All zero if nothing is outstanding.
    pub expected: ExpectedAnswers,
    /// Time of the first attempt since the last packet from [`Attempts::answered_by`], in ns since
    /// boot. `None` if nothing is outstanding, the address has never answered, or that MAC has
    /// since sent traffic.
    pub silent_ns: Option<u64>,
}

/// Returns the destinations of the TCP SYNs and echo requests sent on `interface`, answered or not.
/// Each hash slot holds only one address. Always empty with XDP.
///
/// # Errors
/// If nothing is attached, the attached program predates these maps, or they cannot be read.
pub fn destinations(interface: &str, bpffs: &Path) -> Result<Vec<Destination>, DatapathError> {
    let attempts_map: Array<_, Attempts> =
        open(interface, bpffs, abi::ATTEMPTS, TryFrom::try_from)?;
    let expected_map: Array<_, ExpectedAnswers> =
        open(interface, bpffs, abi::EXPECTED, TryFrom::try_from)?;
    let silent_map: Array<_, u64> = open(interface, bpffs, abi::SILENT, TryFrom::try_from)?;

    // Skip stale entries from earlier releases, which hashed IPv6 addresses to different slots.
    let occupied_slots = (0..).zip(attempts_map.iter()).filter_map(|(index, slot)| {
        slot.ok()
            .filter(|slot| slot.last_ns > 0 && abi::attempts_slot(slot.address) == index)
    });

    let destinations = occupied_slots.map(|attempts| {
        let mut destination = Destination {
            attempts,
            expected: ExpectedAnswers::default(),
            silent_ns: None,
        };
        if attempts.count > 0 {
            let slot = abi::attempts_slot(attempts.address);
            // Programs from earlier releases don't update this map, so the entry may be stale.
            let is_current =
                |entry: &ExpectedAnswers| entry.count == 0 || entry.first_ns >= attempts.first_ns;
            destination.expected = expected_map
                .get(&slot, 0)
                .ok()
                .filter(is_current)
                .unwrap_or_default();
            let has_ever_answered = attempts.answered_by != [0; 6];
            let silent_since = silent_map
                .get(&abi::silent_slot(attempts.answered_by), 0)
                .ok();
            destination.silent_ns = silent_since.filter(|ns| *ns > 0 && has_ever_answered);
        }
        destination
    });
    Ok(destinations.collect())
}
