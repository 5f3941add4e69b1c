//! Builds the rustls configuration from the trusted certificate authorities and the client
//! certificate.

mod certificate;
mod refusal;
#[cfg(test)]
mod tests;
mod verify;

use std::{fs, io, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::Uri;
use kube::{
    Config,
    client::{ConfigExt as _, RustlsTlsError},
    config::AuthInfo,
};
use secrecy::ExposeSecret as _;
use tokio_rustls::{
    TlsConnector,
    rustls::{
        self, ClientConfig,
        pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
        sign::{CertifiedKey, SingleCertAndKey},
    },
};

pub use self::{refusal::TlsRefusal, verify::Verifier};
use crate::{error::Error, proxy::host};

pub(crate) struct Tls {
    pub(crate) connector: TlsConnector,
    /// The kubeconfig's `tls-server-name`.
    name: Option<ServerName<'static>>,
}

impl Tls {
    pub(crate) fn new(mut config: Config) -> Result<Self, Error> {
        let name = config
            .tls_server_name
            .take()
            .map(ServerName::try_from)
            .transpose()
            .map_err(|_| {
                Error::Setting("tls-server-name is not a valid host name or IP address")
            })?;

        let should_verify = !config.accept_invalid_certs;
        let roots = config.root_cert.take();
        let roots = if should_verify {
            roots.or_else(system_roots)
        } else {
            None
        };
        let uses_our_verifier = roots.is_some() || !should_verify;
        if uses_our_verifier {
            // Stop kube from loading CAs itself. This means that after a CA rotation, requests fail
            // until the caller creates a new client.
            config.root_cert = Some(Vec::new());
            config.root_cert_file = None;
        }

        let mut tls = config_with_client_certificate(config)?;
        if uses_our_verifier {
            let algorithms = tls.crypto_provider().signature_verification_algorithms;
            let verifier = Arc::new(Verifier { roots, algorithms });
            tls.dangerous().set_certificate_verifier(verifier);
        }
        let connector = Arc::new(tls).into();
        Ok(Self { connector, name })
    }

    /// Returns the name to verify the peer's certificate against.
    pub(crate) fn name(&self, peer: &Uri) -> io::Result<ServerName<'static>> {
        match &self.name {
            Some(name) => Ok(name.clone()),
            None => ServerName::try_from(host(peer).to_owned()).map_err(io::Error::other),
        }
    }
}

#[cfg(target_os = "linux")]
fn system_roots() -> Option<Vec<Vec<u8>>> {
    let roots = rustls_native_certs::load_native_certs().certs;
    Some(roots.iter().map(|der| der.to_vec()).collect())
}

/// Always `None`, so that the operating system verifies the certificate, as it does for Go on macOS
/// and Windows.
#[cfg(not(target_os = "linux"))]
fn system_roots() -> Option<Vec<Vec<u8>>> {
    None
}

/// Builds a TLS configuration that includes the client certificate. Also supports X.509 v1, which
/// rustls normally rejects even though `openssl x509 -req` produces it and the API server accepts
/// it.
fn config_with_client_certificate(mut config: Config) -> Result<ClientConfig, Error> {
    let certificate_error = match config.rustls_client_config() {
        Err(
            error @ kube::Error::RustlsTls(RustlsTlsError::InvalidPrivateKey(
                rustls::Error::InvalidCertificate(_),
            )),
        ) => error,
        result => return Ok(result?),
    };
    // rustls rejected the client certificate. Build the configuration without it, and then install
    // it through a resolver, which does not parse it.
    let user = std::mem::take(&mut config.auth_info);
    let mut tls = config.rustls_client_config()?;
    let identity = load_identity(&user, &tls).ok_or(certificate_error)?;
    tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    Ok(tls)
}

/// Loads the user's client certificate chain and private key.
fn load_identity(user: &AuthInfo, tls: &ClientConfig) -> Option<CertifiedKey> {
    let load = |data: Option<&str>, file: &Option<String>| match data {
        Some(data) => STANDARD.decode(data).ok(),
        None => fs::read(file.as_ref()?).ok(),
    };
    let chain_pem = load(
        user.client_certificate_data.as_deref(),
        &user.client_certificate,
    )?;
    let chain: Vec<_> = CertificateDer::pem_slice_iter(&chain_pem)
        .flatten()
        .collect();

    let key_data = user.client_key_data.as_ref().map(|key| key.expose_secret());
    let key = PrivateKeyDer::from_pem_slice(&load(key_data, &user.client_key)?).ok()?;
    let signing_key = tls
        .crypto_provider()
        .key_provider
        .load_private_key(key)
        .ok()?;
    Some(CertifiedKey::new(chain, signing_key))
}
