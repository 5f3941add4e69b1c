//! Keys and certificates out of PEM files.

use std::{fs, io, path::Path};

use tokio_rustls::rustls::{
    RootCertStore,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
};

use super::TlsError;

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    // A FIFO would keep the thread for ever.
    let read = || match fs::metadata(path)?.is_file() {
        true => fs::read(path),
        false => Err(io::Error::other("it is no ordinary file")),
    };
    read().map_err(|source| TlsError::File {
        path: path.to_owned(),
        source,
    })
}

fn malformed(path: &Path) -> impl FnOnce(pem::Error) -> TlsError {
    |source| TlsError::Pem {
        path: path.to_owned(),
        source,
    }
}

/// The certificates of a file, in its order: at least one.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&read(path)?)
        .collect::<Result<_, _>>()
        .map_err(malformed(path))?;
    if certificates.is_empty() {
        return Err(TlsError::Without {
            path: path.to_owned(),
            wanted: "certificate",
        });
    }
    Ok(certificates)
}

/// The private key of a file.
pub(super) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    match PrivateKeyDer::from_pem_slice(&read(path)?) {
        Err(pem::Error::NoItemsFound) => Err(TlsError::Without {
            path: path.to_owned(),
            wanted: "private key, or an encrypted one",
        }),
        key => key.map_err(malformed(path)),
    }
}

/// The authorities of a file.
pub(super) fn authorities(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots
            .add(certificate)
            .map_err(|source| TlsError::Authority {
                path: path.to_owned(),
                source,
            })?;
    }
    Ok(roots)
}
