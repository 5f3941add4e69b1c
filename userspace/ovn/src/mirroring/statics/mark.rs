//! The mark by which a row shows that neighsteer wrote it.
//!
//! `Static_MAC_Binding` has no `external_ids`, so the mark is in the row itself, and lasts as long as the row:
//!
//! * its UUID is `xxxxxxxx-xxxx-8e65-a967-<MAC>`. The first bytes are random, because OVN hashes a UUID by them.
//!   Version 8 (RFC 9562) is one that ovsdb-server never generates;
//! * its MAC is in upper case. OVN-Kubernetes updates a row in place and writes lower case, so a row that it
//!   takes over loses the mark even if the MAC stays the same.

use crate::{ids::Mac, ovsdb::Uuid};

/// Bytes 6 to 9 of the UUID of each static binding that neighsteer inserts. They mark the row as ours.
const TAG: [u8; 4] = [0x8e, 0x65, 0xa9, 0x67];

/// Who wrote a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// neighsteer: the row's UUID is from `marked_uuid`, and its MAC and `override_dynamic_mac` are unchanged.
    Ours,
    /// An earlier neighsteer release, which did not mark its rows: see [`claim_earlier`](super::claim_earlier).
    Earlier,
    /// Another program, or an unknown one. Such a row is never changed or deleted.
    Foreign,
}

/// A new UUID that marks a static binding as neighsteer's: six random bytes, a fixed tag, then `mac`.
#[must_use]
pub fn marked_uuid(mac: Mac) -> Uuid {
    let mut bytes = Uuid::random().0.into_bytes();
    for (byte, marked) in bytes.iter_mut().skip(6).zip(TAG.into_iter().chain(mac.0)) {
        *byte = marked;
    }
    Uuid(uuid::Uuid::from_bytes(bytes))
}

/// The column `mac` as neighsteer wrote it to the row with this UUID; `None` if it did not insert that row.
#[must_use]
pub fn marked_mac(uuid: Uuid) -> Option<String> {
    let (head, mac) = uuid.0.as_bytes().split_last_chunk()?;
    head.ends_with(&TAG).then(|| spelling(Mac(*mac)))
}

/// A MAC in upper case, as in our static bindings. OVN-Kubernetes writes lower case, so its updates can be detected.
pub(super) fn spelling(mac: Mac) -> String {
    mac.to_string().to_ascii_uppercase()
}

/// The owner of a row with these values: ours only if its UUID has the mark and nobody has changed
/// it.
pub(super) fn owner(uuid: Uuid, mac: Option<&str>, overrides: bool) -> Owner {
    match marked_mac(uuid) {
        Some(ours) if overrides && mac == Some(&ours) => Owner::Ours,
        _ => Owner::Foreign,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_ours_only_with_our_uuid_and_the_values_that_we_wrote() {
        let uuid = marked_uuid(Mac([2, 0x42, 0xac, 0x12, 0, 4]));
        assert!(uuid.to_string().ends_with("-8e65-a967-0242ac120004"));
        let ours = Some("02:42:AC:12:00:04");
        assert_eq!(owner(uuid, ours, true), Owner::Ours);
        for (uuid, mac, overrides) in [
            (Uuid::random(), ours, true),
            (uuid, ours, false),
            (uuid, Some("02:42:ac:12:00:04"), true),
            (uuid, Some("02:42:AC:12:00:05"), true),
            (uuid, None, true),
        ] {
            assert_eq!(owner(uuid, mac, overrides), Owner::Foreign, "{mac:?}");
        }
    }
}
