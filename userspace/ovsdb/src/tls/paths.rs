//! Where the key and the certificates are.

use std::path::PathBuf;

/// The files of `ssl:` connections, PEM. They are read again for each connection, so that renewed
/// ones are taken up by the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// Our private key: PKCS #8, PKCS #1 or SEC 1, not encrypted.
    pub private_key: PathBuf,
    /// The certificate of that key, then any between it and the authority.
    pub certificate: PathBuf,
    /// Certificates of the authorities that a server's may come from.
    pub ca_cert: PathBuf,
}
