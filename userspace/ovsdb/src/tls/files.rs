//! Keys and certificates out of PEM files.

use std::{fs, io, path::Path};

use neighsteer_common::plain_file::text;
use tokio_rustls::rustls::{
    RootCertStore,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
};

use super::error::{Cause, TlsError};

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    // A FIFO would keep the thread for ever.
    let read = || match fs::metadata(path)?.is_file() {
        // What is not text is reported as malformed PEM.
        true => fs::read(path).map(|bytes| match text::decode(&bytes) {
            Ok(text) => text.as_bytes().to_vec(),
            Err(_) => bytes.clone(),
        }),
        false => Err(io::Error::other("it is no ordinary file")),
    };
    read().map_err(|source| {
        let problem = format!("cannot read {}", path.display());
        TlsError::unusable(problem, Some(source.into()))
    })
}

/// The error of a file that was read, and is not what it should be.
fn unfit(path: &Path, problem: &str, source: Option<Cause>) -> TlsError {
    TlsError::unusable(format!("{} {problem}", path.display()), source)
}

fn malformed(path: &Path) -> impl FnOnce(pem::Error) -> TlsError {
    |source| unfit(path, "is not well-formed PEM", Some(source.into()))
}

/// The certificates of a file, in its order: at least one.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&read(path)?)
        .collect::<Result<_, _>>()
        .map_err(malformed(path))?;
    if certificates.is_empty() {
        return Err(unfit(path, "holds no certificate", None));
    }
    Ok(certificates)
}

/// The private key of a file.
pub(super) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(&read(path)?).map_err(|error| match error {
        pem::Error::NoItemsFound => unfit(path, "holds no private key, or an encrypted one", None),
        error => malformed(path)(error),
    })
}

/// The authorities of a file.
pub(super) fn authorities(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|source| {
            let problem = "holds a certificate that cannot be an authority";
            unfit(path, problem, Some(source.into()))
        })?;
    }
    Ok(roots)
}
