//! The locks under which the agent writes to OVN's databases.

/// A lock of this chassis: `neighsteer_<what>_<chassis>`. A lock's name has letters, digits and `_`
/// only: any other byte of the chassis' name is `_` and two hexadecimal digits in it.
#[must_use]
pub fn lock_name(what: &str, chassis: &str) -> String {
    let mut name = format!("neighsteer_{what}_");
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
    fn each_chassis_has_a_lock_of_its_own() {
        assert_eq!(lock_name("mirror", "node1"), "neighsteer_mirror_node1");
        assert_eq!(lock_name("static", "a-b.c"), "neighsteer_static_a_2db_2ec");
        assert_ne!(lock_name("mirror", "a_2d"), lock_name("mirror", "a-"));
    }
}
