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
    /// The attempts for which an answer is expected, because the service has answered before. All
    /// zero if no attempt is unanswered.
    pub expected: ExpectedAnswers,
    /// When the MAC that last answered for this address went silent: the time of the first attempt
    /// after its last packet, in ns since boot. `None` if no attempt is unanswered, the address has
    /// never answered, or that MAC has sent traffic again.
    pub unanswered_since_ns: Option<u64>,
}

/// Returns the destinations of the TCP SYNs and echo requests sent on `interface`, answered or not.
/// The map is indexed by a hash of the address, so if two addresses collide, only one is returned.
/// The list is always empty with XDP.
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
    let current_entries = (0..).zip(attempts_map.iter()).filter_map(|(slot, entry)| {
        let attempts = entry.ok()?;
        let is_used = attempts.last_ns > 0;
        if !is_used || abi::attempts_slot(attempts.address) != slot {
            return None;
        }
        Some(attempts)
    });

    let destinations = current_entries.map(|attempts| {
        let mut destination = Destination {
            attempts,
            expected: ExpectedAnswers::default(),
            unanswered_since_ns: None,
        };
        let has_unanswered_attempts = attempts.count > 0;
        if has_unanswered_attempts {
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
            // The map holds 0 for a MAC that is not silent.
            destination.unanswered_since_ns =
                silent_since.filter(|ns| *ns > 0 && has_ever_answered);
        }
        destination
    });
    Ok(destinations.collect())
}
