//! TLS to a database server, as Open vSwitch does it: both sides show certificates of one
//! authority (ovsdb-server(1), "Public Key Infrastructure Options").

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

/// Limits the threads that read TLS files: if a file system hangs, each connection attempt leaves
/// one blocked.
static READERS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(16);

/// Runs the TLS handshake with the server at the other end of `stream`, which was reached as `host`.
///
/// # Errors
/// If a file cannot be used, or one side refuses the other.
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
    let permit = READERS.acquire().await;
    let read = move || {
        let _permit = permit;
        config(&paths)
    };
    let config = tokio::task::spawn_blocking(read)
        .await
        .map_err(|source| TlsError::Io(source.into()))??;
    TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await
        .map_err(|source| TlsError::of_handshake(source, host, files))
}

/// Builds the client's TLS configuration from the files. It is not cached: a handshake costs more.
fn config(paths: &TlsFiles) -> Result<ClientConfig, TlsError> {
    let chain = files::certificates(&paths.certificate)?;
    let key = files::private_key(&paths.private_key)?;
    let roots = files::authorities(&paths.ca_cert)?;
    let provider = Arc::new(ring::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
        .build()
        .map_err(|error| TlsError::Handshake(rustls::Error::General(error.to_string())))?;
    ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Handshake)?
        // rustls calls any custom verifier dangerous. `AuthorityVerifier` says what ours checks.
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
