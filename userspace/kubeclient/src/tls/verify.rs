//! Has rustls verify a server by the rules of Go.

use std::{fmt, sync::Arc, time::Duration};

use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, PeerMisbehaved, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, ServerName, UnixTime},
};

use crate::x509::{Certificate, Refusal, verify_chain};

#[derive(Debug)]
pub(super) struct Verifier {
    /// The trusted certificates in DER. `None` with `insecure-skip-tls-verify`: a server's certificates must then only parse.
    pub(super) roots: Option<Vec<Vec<u8>>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Verifies the handshake's signature with at most `max_algorithms` of the algorithms for its scheme. Accepts any
    /// signature with `insecure-skip-tls-verify`.
    fn verify_handshake(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
        max_algorithms: usize,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.roots.is_some() {
            let mut schemes = self.algorithms.mapping.iter();
            let scheme = schemes.find(|(scheme, _)| *scheme == signature.scheme);
            let (_, algorithms) =
                scheme.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
            let algorithms = algorithms.iter().copied().take(max_algorithms);
            let key = Certificate::parse(server)?.key;
            key.verify(algorithms, message, signature.signature())?;
        }
        Ok(HandshakeSignatureValid::assertion())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // Go refuses a malformed certificate of the server even if no chain needs it, and skips a malformed root.
        let server = Certificate::parse(server)?;
        let intermediates = intermediates.iter().map(|der| Certificate::parse(der));
        let intermediates = intermediates.collect::<Result<Vec<_>, _>>()?;
        let Some(roots) = &self.roots else {
            return Ok(ServerCertVerified::assertion());
        };
        let roots = Vec::from_iter(roots.iter().filter_map(|der| Certificate::parse(der).ok()));
        let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        verify_chain(&server, &intermediates, &roots, self.algorithms, now_s)?;
        if server.is_for(name) {
            return Ok(ServerCertVerified::assertion());
        }
        Err(Error::from(CertificateError::NotValidForNameContext {
            expected: name.to_owned(),
            presented: server.hosts(),
        }))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_handshake(message, server, signature, usize::MAX)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        use SignatureScheme::{RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512};
        // TLS 1.3 forbids PKCS #1, and its schemes name the curve, which is that of their first algorithm.
        if [RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512].contains(&signature.scheme) {
            return Err(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into());
        }
        self.verify_handshake(message, server, signature, 1)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms.supported_schemes();
        // ring cannot verify P-521, which does not matter if nothing is verified.
        schemes.extend(
            self.roots
                .is_none()
                .then_some(SignatureScheme::ECDSA_NISTP521_SHA512),
        );
        schemes
    }
}

/// A reason for which rustls has no variant. rustls prints it with `Debug`.
#[derive(thiserror::Error)]
#[error("{0}")]
struct Reason(String);

impl fmt::Debug for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let at = |seconds: i64| {
            UnixTime::since_unix_epoch(Duration::from_secs(seconds.max(0).unsigned_abs()))
        };
        let other =
            |text: &str| CertificateError::Other(OtherError(Arc::new(Reason(text.to_owned()))));
        Self::InvalidCertificate(match refusal {
            Refusal::UnknownIssuer => CertificateError::UnknownIssuer,
            Refusal::BadSignature => CertificateError::BadSignature,
            Refusal::NotForServers => CertificateError::InvalidPurpose,
            Refusal::UnknownCriticalExtension => CertificateError::UnhandledCriticalExtension,
            Refusal::Expired(not_after) => CertificateError::ExpiredContext {
                time: UnixTime::now(),
                not_after: at(not_after),
            },
            Refusal::NotValidYet(not_before) => CertificateError::NotValidYetContext {
                time: UnixTime::now(),
                not_before: at(not_before),
            },
            Refusal::Malformed(field) => other(&format!("a certificate has a malformed {field}")),
            Refusal::UnsupportedAlgorithm => other("a signature's algorithm is not supported"),
            Refusal::IssuerIsNoAuthority => other("an issuer may not sign certificates"),
            Refusal::PathTooLong => other("the chain is longer than an issuer allows"),
            Refusal::NameNotPermitted => other("an issuer's name constraints forbid a name"),
            Refusal::NoValidPolicy => other("the chain has no valid certificate policy"),
            Refusal::TooComplex => other("the chain has too many issuers or name constraints"),
        })
    }
}
