//! Sentences for a refused TLS handshake. rustls prints many of its reasons as Rust values.

use std::{error::Error, io, iter::successors};

use tokio_rustls::rustls::{self, AlertDescription, CertificateError, OtherError};

/// Why one side has refused a TLS connection.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsRefusal {
    /// This client refuses the server's certificate, for this reason.
    #[error("the server's certificate is refused: {0}")]
    ByClient(String),
    /// The server has sent a fatal alert, with this meaning.
    #[error("the server refuses the TLS connection: {0}")]
    ByServer(String),
}

impl TlsRefusal {
    /// The refusal among an error's causes, if any.
    pub fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        let mut causes = successors(Some(error), |&error| cause(error));
        match causes.find_map(|cause| cause.downcast_ref())? {
            rustls::Error::InvalidCertificate(fault) => Some(Self::ByClient(describe(fault))),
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

fn describe(fault: &CertificateError) -> String {
    let sentence = match fault {
        CertificateError::UnknownIssuer => "no trusted certificate authority has signed it",
        CertificateError::BadSignature => {
            "a signature does not verify, so the trusted certificate authority may have the \
             issuer's name but another key"
        }
        CertificateError::BadEncoding => "it is malformed",
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its extended key usage, or that of an issuer, lacks serverAuth"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "its chain has a key type or signature algorithm that is not supported"
        }
        CertificateError::Other(OtherError(other)) => match other.downcast_ref() {
            Some(fault) => return describe_chain(fault),
            None => return other.to_string(),
        },
        // rustls has sentences for wrong names and dates.
        _ => return fault.to_string(),
    };
    sentence.to_owned()
}

fn describe_chain(fault: &webpki::Error) -> String {
    let sentence = match fault {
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
        _ => return format!("its chain fails the check {fault}"),
    };
    sentence.to_owned()
}

fn describe_alert(alert: AlertDescription) -> String {
    let sentence = match alert {
        AlertDescription::CertificateRequired => "it requires a client certificate",
        AlertDescription::CertificateExpired => "the client certificate has expired",
        AlertDescription::UnknownCA => "it does not trust the issuer of the client certificate",
        AlertDescription::BadCertificate => "it does not accept the client certificate",
        _ => return format!("it has sent the alert {alert:?}"),
    };
    sentence.to_owned()
}
