//! Classifies TLS failures according to what the user needs to fix.

use std::{io, path::PathBuf};

use tokio_rustls::rustls::{self, CertificateError, OtherError};

use super::paths::TlsFiles;

pub(super) type Cause = Box<dyn std::error::Error + Send + Sync>;

/// An error establishing a TLS connection.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A key or certificate file is unreadable or invalid, or the remote's host is not a valid
    /// server name.
    #[error("{problem}")]
    Unusable {
        /// A description of the problem, including the file or host involved.
        problem: String,
        /// The underlying error, if any.
        #[source]
        source: Option<Cause>,
    },
    /// The server's certificate is not signed by a configured CA.
    #[error("the server's certificate is not signed by a CA in {}", ca_cert.display())]
    UnknownAuthority {
        /// The path to the CA bundle.
        ca_cert: PathBuf,
        /// The error from rustls.
        #[source]
        source: rustls::Error,
    },
    /// The server or CA certificate has expired.
    #[error("the server's certificate or CA certificate has expired: renew it on the server")]
    Expired(#[source] rustls::Error),
    /// The server or CA certificate is not yet valid.
    #[error(
        "the server's certificate or CA certificate is not valid yet: are both clocks correct?"
    )]
    NotYetValid(#[source] rustls::Error),
    /// The server's certificate is for another host.
    #[error("the server's certificate is for {}, not for {host}", presented.join(", "))]
    WrongName {
        /// The host we connected to.
        host: String,
        /// The names in the certificate.
        presented: Vec<String>,
    },
    /// The server refused our certificate.
    #[error("the server refused our certificate: {reason}")]
    Refused {
        /// The meaning of the server's TLS alert.
        reason: &'static str,
    },
    /// The server closed the connection after the handshake, before its first message.
    #[error(
        "the server closed the connection after the TLS handshake: it may not accept our certificate"
    )]
    Dropped(#[source] Option<io::Error>),
    /// Any other handshake failure, usually because the server isn't using TLS.
    #[error("{}", describe(.0))]
    Handshake(#[source] rustls::Error),
    /// An I/O error interrupted the handshake.
    #[error("the connection broke during the TLS handshake")]
    Io(#[source] io::Error),
}

impl TlsError {
    pub(super) fn unusable(problem: String, source: Option<Cause>) -> Self {
        Self::Unusable { problem, source }
    }

    /// Classifies the error of a failed handshake with `host`.
    pub(super) fn from_handshake(source: io::Error, host: &str, files: &TlsFiles) -> Self {
        use CertificateError::{
            BadSignature, Expired, ExpiredContext, NotValidForNameContext, NotValidYet,
            NotValidYetContext, UnknownIssuer,
        };
        let error = match source.downcast() {
            Ok(error) => error,
            Err(source) => return Self::Io(source),
        };
        let rustls::Error::InvalidCertificate(certificate_error) = &error else {
            return Self::from_alert(error);
        };
        match certificate_error {
            NotValidForNameContext { presented, .. } => Self::WrongName {
                host: host.to_owned(),
                presented: presented.clone(),
            },
            Expired | ExpiredContext { .. } => Self::Expired(error),
            NotValidYet | NotValidYetContext { .. } => Self::NotYetValid(error),
            // A CA with the right name but a different key shows up as a bad signature.
            UnknownIssuer | BadSignature => Self::UnknownAuthority {
                ca_cert: files.ca_cert.clone(),
                source: error,
            },
            _ => Self::Handshake(error),
        }
    }

    /// Classifies an error that came before the server's first message. With TLS 1.3, the server
    /// checks our certificate only after our side of the handshake is complete.
    pub(crate) fn from_first_read(source: io::Error) -> Self {
        match source.downcast() {
            Ok(error) => Self::from_alert(error),
            Err(source) => Self::Dropped(Some(source)),
        }
    }

    /// Maps a server's alert about our certificate (RFC 8446, 6.2) to `Refused`, and any other
    /// error to `Handshake`.
    fn from_alert(error: rustls::Error) -> Self {
        use rustls::AlertDescription as Alert;
        let rustls::Error::AlertReceived(alert) = error else {
            return Self::Handshake(error);
        };
        let reason = match alert {
            Alert::CertificateExpired => "it has expired; renew it",
            Alert::UnknownCA => "it is from a CA that the server does not know",
            Alert::CertificateRequired | Alert::NoCertificate => "the server did not receive one",
            Alert::CertificateRevoked => "it was revoked",
            Alert::UnsupportedCertificate => "the server does not support its type",
            Alert::BadCertificate | Alert::CertificateUnknown | Alert::AccessDenied => {
                "it is not valid"
            }
            Alert::DecryptError => "its signature does not verify",
            _ => return Self::Handshake(error),
        };
        Self::Refused { reason }
    }
}

/// Returns the message to display for [`TlsError::Handshake`].
fn describe(error: &rustls::Error) -> &'static str {
    let webpki_error = match error {
        rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(other))) => {
            other.downcast_ref()
        }
        rustls::Error::InvalidCertificate(_) => None,
        _ => return "TLS failed; does the server speak TLS on this port?",
    };
    match webpki_error {
        Some(webpki::Error::EndEntityUsedAsCa) => {
            "an issuer of the server's certificate lacks CA:TRUE: have a CA sign that certificate"
        }
        Some(webpki::Error::CaUsedAsEndEntity) => {
            "the server's certificate has CA:TRUE: reissue it with CA:FALSE"
        }
        Some(webpki::Error::UnsupportedCertVersion) => {
            "the server's certificate is not X.509 version 3: reissue it"
        }
        _ => "the server's certificate was rejected",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn bad_certificate_is_not_reported_as_missing_tls() {
        let message = |fault: CertificateError| TlsError::Handshake(fault.into()).to_string();
        let fault = OtherError(Arc::new(webpki::Error::EndEntityUsedAsCa));
        assert!(message(CertificateError::Other(fault)).contains("lacks CA:TRUE"));
        assert_eq!(
            message(CertificateError::BadEncoding),
            "the server's certificate was rejected"
        );
    }
}
