//! Turns TLS handshake failures into readable messages, since rustls formats many of them as raw
//! Rust values.

use std::{error::Error, io, iter::successors};

use tokio_rustls::rustls::{self, AlertDescription, CertificateError, OtherError};

/// The reason a TLS handshake was rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsRefusal {
    /// The client rejected the server's certificate.
    #[error("the server's certificate is refused: {0}")]
    ByClient(String),
    /// The server sent a fatal alert.
    #[error("the server refuses the TLS connection: {0}")]
    ByServer(String),
}

impl TlsRefusal {
    /// Searches an error's source chain for a rejected handshake.
    pub fn from_error(error: &(dyn Error + 'static)) -> Option<Self> {
        let mut causes = successors(Some(error), |&error| cause(error));
        match causes.find_map(|cause| cause.downcast_ref())? {
            rustls::Error::InvalidCertificate(reason) => Some(Self::ByClient(describe(reason))),
            rustls::Error::AlertReceived(alert) => Some(Self::ByServer(describe_alert(*alert))),
            _ => None,
        }
    }
}

/// Like [`Error::source`], but does not skip the error that an [`io::Error`] wraps.
fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped),
        None => error.source(),
    }
}

fn describe(reason: &CertificateError) -> String {
    let message = match reason {
        CertificateError::UnknownIssuer => "no trusted certificate authority has signed it",
        CertificateError::BadSignature => {
            "a signature is invalid: the trusted certificate authority may have the \
             issuer's name but a different key"
        }
        CertificateError::BadEncoding => "it is malformed",
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "it or one of its issuers lacks the extended key usage serverAuth"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "its chain has a key type or signature algorithm that is not supported"
        }
        CertificateError::Other(OtherError(other)) => match other.downcast_ref() {
            Some(reason) => return describe_chain(reason),
            None => return other.to_string(),
        },
        // rustls already has readable messages for name and date errors.
        _ => return reason.to_string(),
    };
    message.to_owned()
}

fn describe_chain(reason: &webpki::Error) -> String {
    let message = match reason {
        webpki::Error::EndEntityUsedAsCa => {
            "an issuer in its chain lacks CA:TRUE, and so may not sign certificates"
        }
        webpki::Error::PathLenConstraintViolated => {
            "its chain is longer than the pathlen of an issuer allows"
        }
        webpki::Error::NameConstraintViolation => {
            "it has a name that the name constraints of an issuer do not allow"
        }
        webpki::Error::UnsupportedCriticalExtension => {
            "its chain has a critical extension that is not supported"
        }
        _ => return format!("its chain fails the check {reason}"),
    };
    message.to_owned()
}

fn describe_alert(alert: AlertDescription) -> String {
    let message = match alert {
        AlertDescription::CertificateRequired => "it requires a client certificate",
        AlertDescription::CertificateExpired => "the client certificate has expired",
        AlertDescription::UnknownCA => "it does not trust the issuer of the client certificate",
        AlertDescription::BadCertificate => "it does not accept the client certificate",
        _ => return format!("it sent the alert {alert:?}"),
    };
    message.to_owned()
}
