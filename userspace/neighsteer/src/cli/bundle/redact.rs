//! Redacts likely secrets from database rows before they are written to a bundle.

use neighsteer_ovsdb::value::{Atom, Datum};

/// Values in maps such as `external_ids` are redacted if their key contains any of these words.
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

/// Redacts secrets in a map. None of the recorded columns is meant to hold secrets, but any program
/// could store one there.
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
    // OVN's `requested-tnl-key` is a tunnel ID, not a secret.
    let key = key.to_ascii_lowercase().replace("tnl-key", "");
    // Also check the keys of any JSON embedded in the value.
    let lower = value.to_ascii_lowercase();
    let json_keys = lower
        .split("\":")
        .take(lower.matches("\":").count())
        .filter_map(|before| before.rsplit('"').next());
    // A URL with `user:password@` before its host contains credentials.
    let mut hosts = value
        .split("://")
        .skip(1)
        .filter_map(|after_scheme| after_scheme.split('/').next());
    let mut keys = json_keys.chain([key.as_str()]);
    keys.any(|key| SECRET_WORDS.iter().any(|word| key.contains(word)))
        || hosts.any(|host| host.contains('@'))
        || value.contains("PRIVATE KEY-----")
}

#[cfg(test)]
mod tests {
    use super::is_secret;

    #[test]
    fn detects_embedded_secrets_but_not_plain_names() {
        assert!(is_secret("proxy", "http://user:x@proxy.example:3128/"));
        assert!(is_secret("config", r#"{"a": 1, "Token": "x"}"#));
        assert!(is_secret("auth", "x"));
        assert!(!is_secret("k8s.ovn.org/network", "secret-auth"));
        assert!(!is_secret("config", r#"{"name": "token"}"#));
        assert!(!is_secret("page", "https://example.org/@me"));
    }
}
