//! Keeps secrets out of the rows in a bundle.

use crate::ovsdb::{Atom, Datum};

/// If a key of a map such as `external_ids` contains one of these words, its value is not recorded.
const SECRET_WORDS: [&str; 8] = [
    "auth",
    "psk",
    "secret",
    "token",
    "passw",
    "passphrase",
    "credential",
    "key",
];
const REDACTED: &str = "(redacted)";

/// Redacts the secrets in a map. No column that is read is meant for secrets, but any program can put one into a map.
pub(super) fn without_secrets(value: &Datum) -> Datum {
    let Datum::Map(pairs) = value else {
        return value.clone();
    };
    let pairs = pairs.iter().map(|pair| match pair {
        (Atom::String(key), Atom::String(value)) if is_secret(key, value) => {
            (key.into(), REDACTED.into())
        }
        pair => pair.clone(),
    });
    Datum::Map(pairs.collect())
}

fn is_secret(key: &str, value: &str) -> bool {
    // OVN's `requested-tnl-key` is a number in a tunnel's header.
    let key = key.to_ascii_lowercase().replace("tnl-key", "");
    // The keys of JSON in a value count too.
    let lower = value.to_ascii_lowercase();
    let inner = lower.split("\":").zip(lower.split("\":").skip(1));
    let inner = inner.filter_map(|(before, _)| before.rsplit('"').next());
    let mut hosts = value
        .split("://")
        .skip(1)
        .filter_map(|after_scheme| after_scheme.split('/').next());
    let mut keys = inner.chain([key.as_str()]);
    keys.any(|key| SECRET_WORDS.iter().any(|word| key.contains(word)))
        || hosts.any(|host| host.contains('@'))
        || value.contains("PRIVATE KEY-----")
}

#[cfg(test)]
mod tests {
    use super::is_secret;

    #[test]
    fn a_secret_inside_a_value_is_found_and_a_name_is_none() {
        assert!(is_secret("proxy", "http://user:x@proxy.example:3128/"));
        assert!(is_secret("config", r#"{"a": 1, "Token": "x"}"#));
        assert!(is_secret("auth", "x"));
        assert!(!is_secret("k8s.ovn.org/network", "secret-auth"));
        assert!(!is_secret("config", r#"{"name": "token"}"#));
        assert!(!is_secret("page", "https://example.org/@me"));
    }
}
