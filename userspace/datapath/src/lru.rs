//! Sizes the LRU maps for the machine's CPUs.
//!
//! A CPU that inserts into an LRU map reserves a batch of free entries, and never returns them. Once
//! all entries are reserved, the kernel evicts live entries, although the map may be nearly empty.
//! Since June 2025, Linux shrinks the batches so that half of the map remains. Vendors backport
//! that, so the version does not tell, and the maps are sized for the full batch on every kernel.

use aya::{maps::Map, util::online_cpus};
use neighsteer_common::abi;

/// The most entries that one CPU reserves: the kernel's `LOCAL_FREE_TARGET`.
const RESERVED_PER_CPU: usize = 128;

/// The name of each LRU map, and its size in the eBPF object.
const MAPS: [(&str, usize); 3] = [
    (abi::NEIGHBOURS, abi::NEIGHBOURS_MAX_ENTRIES),
    (abi::REQUESTS, abi::REQUESTS_MAX_ENTRIES),
    (abi::LAST_MACS, abi::NEIGHBOURS_MAX_ENTRIES),
];

/// Returns the name and size of each LRU map for an uplink of this machine.
pub(crate) fn sizes() -> [(&'static str, u32); 3] {
    // Virtual machines list hundreds of possible CPUs that never run, so count those online.
    let cpus = online_cpus().map_or_else(
        |(path, error)| {
            tracing::warn!(path, %error, "cannot count the CPUs; the LRU maps get their smallest size");
            0
        },
        |cpus| cpus.len(),
    );
    sizes_for(cpus)
}

/// Leaves half of the object's size for live entries while each of `cpus` holds a whole batch.
fn sizes_for(cpus: usize) -> [(&'static str, u32); 3] {
    MAPS.map(|(name, object_size)| {
        let size = object_size.max(object_size / 2 + cpus * RESERVED_PER_CPU);
        (name, u32::try_from(size).unwrap_or(u32::MAX))
    })
}

/// Whether `name` is an LRU map, and `entries` is more than its size in the eBPF object.
pub(crate) fn is_enlarged_size(name: &str, entries: u32) -> bool {
    MAPS.iter()
        .any(|(lru_name, object_size)| *lru_name == name && entries as usize > *object_size)
}

/// Whether `map` is an LRU map with more entries than the eBPF object defines for `name`.
pub(crate) fn is_enlarged(name: &str, map: &Map) -> bool {
    let Map::LruHashMap(data) = map else {
        return false;
    };
    data.info()
        .is_ok_and(|info| is_enlarged_size(name, info.max_entries()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use aya::maps::MapType;

    use super::*;
    use crate::load::OBJECT;

    #[test]
    fn sizes_grow_with_cpus() {
        // The sizes of `neighbours`, `requests` and `last_macs`.
        for (cpus, expected) in [
            (2, [16_384, 4_096, 16_384]),
            (16, [16_384, 4_096, 16_384]),
            (64, [16_384, 10_240, 16_384]),
            (128, [24_576, 18_432, 24_576]),
            (512, [73_728, 67_584, 73_728]),
        ] {
            assert_eq!(sizes_for(cpus).map(|(_, size)| size), expected, "{cpus}");
        }
    }

    #[test]
    fn every_lru_map_of_the_object_is_sized() {
        let lru_types = [MapType::LruHash as u32, MapType::LruPerCpuHash as u32];
        let object = aya_obj::Object::parse(OBJECT).unwrap();
        let in_object: BTreeSet<_> = object
            .maps
            .iter()
            .filter(|(_, map)| lru_types.contains(&map.map_type()))
            .map(|(name, map)| (name.as_str(), map.max_entries() as usize))
            .collect();
        assert_eq!(in_object, BTreeSet::from(MAPS));
    }
}
