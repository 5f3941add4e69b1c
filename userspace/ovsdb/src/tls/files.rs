//! Reads keys and certificates from PEM files.

use std::path::Path;

use neighsteer_common::plain_file;
use tokio_rustls::rustls::{
    RootCertStore,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
};

use super::error::{Cause, TlsError};

/// The maximum size of a PEM file. A system's whole bundle of authorities has about 200 kB.
const MAX_PEM_BYTES: u64 = 16 << 20;

fn read_pem(path: &Path) -> Result<Vec<u8>, TlsError> {
    let text = plain_file::read_text(path, MAX_PEM_BYTES);
    text.map(String::into_bytes).map_err(|source| {
        let problem = format!("cannot read {}", path.display());
        TlsError::unusable(problem, Some(source.into()))
    })
}

/// Returns the error for a file that is readable but has invalid content.
fn invalid_content(path: &Path, problem: &str, source: Option<Cause>) -> TlsError {
    TlsError::unusable(format!("{} {problem}", path.display()), source)
}

fn malformed(path: &Path) -> impl FnOnce(pem::Error) -> TlsError {
    |source| invalid_content(path, "is not well-formed PEM", Some(source.into()))
}

/// Loads all certificates from a PEM file, in order. Fails if there aren't any.
pub(super) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&read_pem(path)?)
        .collect::<Result<_, _>>()
        .map_err(malformed(path))?;
    if certificates.is_empty() {
        return Err(invalid_content(path, "contains no certificate", None));
    }
    Ok(certificates)
}

/// Loads the first private key from a PEM file.
pub(super) fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(&read_pem(path)?).map_err(|error| match error {
        pem::Error::NoItemsFound => {
            invalid_content(path, "contains no private key, or an encrypted one", None)
        }
        error => malformed(path)(error),
    })
}

/// Loads the CA certificates in a PEM file as trust anchors.
pub(super) fn read_ca_certificates(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in read_certificates(path)? {
        roots.add(certificate).map_err(|source| {
            let problem = "contains a certificate that cannot be a CA";
            invalid_content(path, problem, Some(source.into()))
        })?;
    }
    Ok(roots)
}
