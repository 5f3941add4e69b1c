//! Builds the names of the per-chassis OVSDB locks that guard the agent's writes.

/// Returns the lock name `neighsteer_<purpose>_<chassis>`. Lock names may only contain letters,
/// digits and `_`, so non-alphanumeric bytes in `chassis` are escaped as `_` followed by two hex
/// digits.
#[must_use]
pub fn lock_name(purpose: &str, chassis: &str) -> String {
    let mut name = format!("neighsteer_{purpose}_");
    for byte in chassis.bytes() {
        if byte.is_ascii_alphanumeric() {
            name.push(char::from(byte));
        } else {
            name.push_str(&format!("_{byte:02x}"));
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_names_are_unique_per_chassis() {
        assert_eq!(lock_name("mirror", "node1"), "neighsteer_mirror_node1");
        assert_eq!(lock_name("static", "a-b.c"), "neighsteer_static_a_2db_2ec");
        assert_ne!(lock_name("mirror", "a_2d"), lock_name("mirror", "a-"));
    }
}
