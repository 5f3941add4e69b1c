//! Mutual TLS for database connections. As in Open vSwitch, both sides present certificates issued
//! by the same CA; see "Public Key Infrastructure Options" in ovsdb-server(1).

mod error;
mod files;
mod paths;
mod verify;

use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        self, ClientConfig, client::WebPkiServerVerifier, crypto::ring, pki_types::ServerName,
    },
};

pub use error::TlsError;
pub use paths::TlsFiles;
use verify::AuthorityVerifier;

/// Caps the number of threads reading TLS files. On a hung file system, every connection attempt
/// leaves a thread blocked.
static READER_THREADS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(16);

/// Performs the TLS handshake over `stream`, using `host` as the server name.
///
/// # Errors
/// Fails if a key or certificate file is unusable, or if either side rejects the handshake.
pub(crate) async fn connect(
    files: &TlsFiles,
    host: &str,
    stream: TcpStream,
) -> Result<TlsStream<TcpStream>, TlsError> {
    let name = ServerName::try_from(host.to_owned()).map_err(|_| {
        let problem = format!("{host:?} is neither a host name nor an address");
        TlsError::unusable(problem, None)
    })?;
    let paths = files.clone();
    let permit = READER_THREADS.acquire().await;
    let read = move || {
        // The thread holds the permit until it finishes, even if the caller gives up.
        let _permit = permit;
        load_config(&paths)
    };
    let config = tokio::task::spawn_blocking(read)
        .await
        .map_err(|source| TlsError::Io(source.into()))??;
    TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await
        .map_err(|source| TlsError::from_handshake(source, host, files))
}

/// Builds the client TLS configuration. This is cheaper than the handshake itself, so it isn't
/// cached.
fn load_config(paths: &TlsFiles) -> Result<ClientConfig, TlsError> {
    let chain = files::read_certificates(&paths.certificate)?;
    let key = files::read_private_key(&paths.private_key)?;
    let roots = files::read_ca_certificates(&paths.ca_cert)?;
    let provider = Arc::new(ring::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
        .build()
        .map_err(|error| TlsError::Handshake(rustls::Error::General(error.to_string())))?;
    ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Handshake)?
        // rustls requires `dangerous()` for any custom verifier. See `AuthorityVerifier` for what
        // ours checks.
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AuthorityVerifier(verifier)))
        .with_client_auth_cert(chain, key)
        .map_err(|source| {
            let key = paths.private_key.display();
            let certificate = paths.certificate.display();
            let problem =
                format!("key {key} and certificate {certificate} cannot be used together");
            TlsError::unusable(problem, Some(source.into()))
        })
}
