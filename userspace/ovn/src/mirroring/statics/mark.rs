//! Marks the static bindings that neighsteer writes, so that they can be distinguished from other
//! programs' rows.
//!
//! `Static_MAC_Binding` lacks an `external_ids` column, so the mark is encoded in the row itself
//! and lasts as long as the row does:
//!
//! * The UUID has the form `xxxxxxxx-xxxx-8e65-a967-<MAC>`. The leading bytes are random because
//!   OVN uses them as the hash. ovsdb-server never generates version 8 UUIDs (RFC 9562).
//! * The MAC is in upper case. OVN-Kubernetes updates rows in place using lower case, so a row that
//!   it takes over loses the mark even if the MAC is unchanged.

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

/// The marker stored in bytes 6 to 9 of every UUID that we generate.
const TAG: [u8; 4] = [0x8e, 0x65, 0xa9, 0x67];
/// The number of random bytes before the tag.
const RANDOM_BYTES: usize = 6;

/// Who wrote a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// neighsteer: the row's UUID is from `marked_uuid`, and its MAC and `override_dynamic_mac` are
    /// unchanged.
    Ours,
    /// An earlier neighsteer release, which did not mark its rows: see
    /// [`claim_unmarked_rows`](super::claim_unmarked_rows).
    Earlier,
    /// Another program, or an unknown one. Such a row is never changed or deleted.
    Foreign,
}

/// A new UUID that marks a static binding as neighsteer's: six random bytes, a fixed tag, then
/// `mac`.
#[must_use]
pub(crate) fn marked_uuid(mac: Mac) -> Uuid {
    let mut bytes = Uuid::random().0.into_bytes();
    let tag_and_mac = TAG.into_iter().chain(mac.0);
    for (byte, marked) in bytes.iter_mut().skip(RANDOM_BYTES).zip(tag_and_mac) {
        *byte = marked;
    }
    Uuid(uuid::Uuid::from_bytes(bytes))
}

/// Recovers the `mac` value that neighsteer wrote from the row's UUID. Returns `None` if the UUID
/// is unmarked.
#[must_use]
pub fn marked_mac(uuid: Uuid) -> Option<String> {
    let (head, mac) = uuid.0.as_bytes().split_last_chunk()?;
    head.ends_with(&TAG).then(|| upper_case_mac(Mac(*mac)))
}

/// A MAC in upper case, as in our static bindings. OVN-Kubernetes writes lower case, so its updates
/// can be detected.
pub(super) fn upper_case_mac(mac: Mac) -> String {
    mac.to_string().to_ascii_uppercase()
}

/// Determines a row's owner. It is only ours if its UUID is marked and its values are unmodified.
pub(super) fn owner(uuid: Uuid, mac: Option<&str>, override_dynamic_mac: bool) -> Owner {
    match marked_mac(uuid) {
        Some(written_mac) if override_dynamic_mac && mac == Some(&written_mac) => Owner::Ours,
        _ => Owner::Foreign,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ownership_requires_marked_uuid_and_unmodified_values() {
        let uuid = marked_uuid(Mac([2, 0x42, 0xac, 0x12, 0, 4]));
        assert!(uuid.to_string().ends_with("-8e65-a967-0242ac120004"));
        let our_mac = Some("02:42:AC:12:00:04");
        assert_eq!(owner(uuid, our_mac, true), Owner::Ours);
        for (uuid, mac, override_dynamic_mac) in [
            (Uuid::random(), our_mac, true),
            (uuid, our_mac, false),
            (uuid, Some("02:42:ac:12:00:04"), true),
            (uuid, Some("02:42:AC:12:00:05"), true),
            (uuid, None, true),
        ] {
            assert_eq!(
                owner(uuid, mac, override_dynamic_mac),
                Owner::Foreign,
                "{mac:?}"
            );
        }
    }
}
