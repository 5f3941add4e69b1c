//! Verifies the API server's certificate with rustls and webpki.
//!
//! webpki builds the chain and checks signatures, dates, CA flags, path lengths, purposes and
//! names. It does not validate trust anchors or check `keyCertSign`, so we do that here.
//!
//! webpki rejects some certificates that kubectl accepts, so it is given normalised copies that
//! omit the parts it would object to.

use std::{net::IpAddr, time::Duration};

use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{
        AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName,
        SignatureVerificationAlgorithm, UnixTime,
    },
    server::ParsedCertificate,
};

use super::certificate::{Certificate, Role};

const NOT_A_CA: &str = "the certificate authority lacks CA:TRUE or keyCertSign: \
    reissue it, or set certificate-authority to the server's own certificate";

/// Verifies the certificate presented by the API server.
#[derive(Debug)]
pub struct Verifier {
    /// The trusted certificates in DER. `None` with `insecure-skip-tls-verify`, which accepts every
    /// server.
    pub roots: Option<Vec<Vec<u8>>>,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Returns the valid roots that are named as the issuer of a presented certificate.
    fn trust_anchors(
        &self,
        presented: &[&Certificate],
        now: UnixTime,
    ) -> Result<RootCertStore, Error> {
        let mut anchors = RootCertStore::empty();
        let mut first_root_error = None;
        let roots = self.roots.iter().flatten();
        for root in roots.filter_map(|der| Certificate::parse(der, Role::Issuer)) {
            let is_issuer = presented
                .iter()
                .any(|certificate| certificate.issuer == root.subject);
            if !is_issuer {
                continue;
            }
            let result = check_root(&root, now).and_then(|()| anchors.add(root.normalised_der));
            first_root_error = first_root_error.or(result.err());
        }
        // An unusable root matters only if no usable one remains.
        if let Some(error) = first_root_error
            && anchors.is_empty()
        {
            return Err(error);
        }
        Ok(anchors)
    }

    fn verify_chain(
        &self,
        server: &Certificate,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let parse_issuer = |der: &[u8]| {
            Certificate::parse(der, Role::Issuer).filter(|issuer| issuer.allows_cert_signing)
        };
        let intermediates: Vec<_> = intermediates
            .iter()
            .filter_map(|der| parse_issuer(der))
            .collect();
        let presented: Vec<_> = intermediates.iter().chain([server]).collect();

        let anchors = self.trust_anchors(&presented, now)?;

        // webpki sees the normalised copies, but the signatures cover the original bytes.
        let wrappers: Vec<_> = self
            .algorithms
            .all
            .iter()
            .map(|&algorithm| VerifyOriginal {
                algorithm,
                presented: &presented,
            })
            .collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            wrappers.iter().map(|algorithm| algorithm as _).collect();
        let normalised_intermediates: Vec<_> = intermediates
            .iter()
            .map(|issuer| issuer.normalised_der.clone())
            .collect();
        let server = ParsedCertificate::try_from(&server.normalised_der)?;
        verify_server_cert_signed_by_trust_anchor(
            &server,
            &anchors,
            &normalised_intermediates,
            now,
            &algorithms,
        )
    }
}

/// Checks that a trusted certificate may currently issue server certificates.
fn check_root(root: &Certificate, now: UnixTime) -> Result<(), Error> {
    if !root.is_ca || !root.allows_cert_signing {
        let error = Box::<dyn std::error::Error + Send + Sync>::from(NOT_A_CA);
        return Err(CertificateError::Other(OtherError(error.into())).into());
    }
    check_dates_and_purpose(root, now)
}

/// Checks the dates and the purpose of a trusted certificate.
fn check_dates_and_purpose(trusted: &Certificate, time: UnixTime) -> Result<(), Error> {
    let not_before = UnixTime::since_unix_epoch(Duration::from_secs(trusted.not_before));
    let not_after = UnixTime::since_unix_epoch(Duration::from_secs(trusted.not_after));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }
    if !trusted.allows_server_auth {
        return Err(CertificateError::InvalidPurpose.into());
    }
    Ok(())
}

fn parse(der: &[u8], role: Role<'_>) -> Result<Certificate, CertificateError> {
    Certificate::parse(der, role).ok_or(CertificateError::BadEncoding)
}

/// Wraps a signature algorithm so that it verifies the original bytes sent by the server rather
/// than the normalised copy.
#[derive(Debug)]
struct VerifyOriginal<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    presented: &'a [&'a Certificate],
}

impl SignatureVerificationAlgorithm for VerifyOriginal<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        // `message` is the "to be signed" (TBS) part of a normalised certificate.
        let original = self
            .presented
            .iter()
            .find(|certificate| certificate.normalised_tbs == message);
        let original_tbs = &original.ok_or(InvalidSignature)?.original_tbs;
        self.algorithm
            .verify_signature(key, original_tbs, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        original: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else {
            return Ok(ServerCertVerified::assertion());
        };
        let name = match name {
            ServerName::IpAddress(address) => IpAddr::from(*address).to_canonical().into(),
            name => name.clone(),
        };
        let server = parse(original, Role::Server(&name))?;
        // A server certificate that is itself trusted needs no chain.
        if roots.iter().any(|root| **root == **original) {
            check_dates_and_purpose(&server, now)?;
        } else {
            self.verify_chain(&server, intermediates, now)?;
        }
        verify_server_name(&ParsedCertificate::try_from(&server.normalised_der)?, &name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.roots.is_none() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        // The role is irrelevant here, since only the public key is used.
        let server = parse(server, Role::Issuer)?;
        crypto::verify_tls12_signature(message, &server.normalised_der, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.roots.is_none() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let server = parse(server, Role::Issuer)?;
        crypto::verify_tls13_signature(message, &server.normalised_der, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms.supported_schemes();
        // ring does not support P-521, but we can still offer it when verification is disabled.
        if self.roots.is_none() {
            schemes.push(SignatureScheme::ECDSA_NISTP521_SHA512);
        }
        schemes
    }
}
