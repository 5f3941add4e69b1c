//! Configures where the TLS key and certificates are loaded from.

use std::path::PathBuf;

/// The PEM files for `ssl:` connections. They are reloaded on every connection, so they can be
/// rotated without a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// Our private key: PKCS #8, PKCS #1 or SEC 1, not encrypted.
    pub private_key: PathBuf,
    /// Our certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// The CA certificates against which a server's certificate is verified.
    pub ca_cert: PathBuf,
}
