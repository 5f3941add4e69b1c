//! Why there is no TLS connection.

use std::{io, path::PathBuf};

use tokio_rustls::rustls::{self, CertificateError};

use super::paths::TlsFiles;

pub(super) type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Why there is no TLS connection.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read or is not what it should be, or the remote's host can be in no certificate.
    #[error("{problem}")]
    Unusable {
        /// What is wrong, and with which file or host.
        problem: String,
        /// Why.
        #[source]
        source: Option<Cause>,
    },
    /// The server's certificate comes from another authority.
    #[error("the server's certificate is not from an authority of {}", ca_cert.display())]
    UnknownAuthority {
        /// The file of the authorities.
        ca_cert: PathBuf,
        /// As the library has it.
        #[source]
        source: rustls::Error,
    },
    /// The server's certificate, or its authority's, is over.
    #[error("the server's certificate or its authority's has expired: renew it on the server")]
    Expired(#[source] rustls::Error),
    /// The server's certificate, or its authority's, is not valid yet.
    #[error("the server's certificate or its authority's is not valid yet: are both clocks right?")]
    NotYetValid(#[source] rustls::Error),
    /// The server's certificate is another host's.
    #[error("the server's certificate is not for {host} but for {}", presented.join(", "))]
    WrongName {
        /// The host of the remote.
        host: String,
        /// The names that it is for.
        presented: Vec<String>,
    },
    /// The server does not take our certificate.
    #[error("the server refused our certificate: {reason}")]
    Refused {
        /// In the words of its alert.
        reason: &'static str,
    },
    /// The server left right after the handshake, before its first message.
    #[error(
        "the server closed the connection after the TLS handshake: it may not accept our certificate"
    )]
    Dropped(#[source] Option<io::Error>),
    /// The handshake failed otherwise; a server that speaks no TLS is the usual reason.
    #[error("TLS failed; does the server speak TLS on this port?")]
    Handshake(#[source] rustls::Error),
    /// The connection broke in the middle.
    #[error("the connection broke during the TLS handshake")]
    Io(#[source] io::Error),
}

impl TlsError {
    pub(super) fn unusable(problem: String, source: Option<Cause>) -> Self {
        Self::Unusable { problem, source }
    }

    /// What a failed handshake with `host` means.
    pub(super) fn of_handshake(source: io::Error, host: &str, files: &TlsFiles) -> Self {
        use CertificateError::{
            BadSignature, Expired, ExpiredContext, NotValidForNameContext, NotValidYet,
            NotValidYetContext, UnknownIssuer,
        };
        let error = match source.downcast() {
            Ok(error) => error,
            Err(source) => return Self::Io(source),
        };
        let rustls::Error::InvalidCertificate(certificate) = &error else {
            return Self::of_alert(error);
        };
        match certificate {
            NotValidForNameContext { presented, .. } => Self::WrongName {
                host: host.to_owned(),
                presented: presented.clone(),
            },
            Expired | ExpiredContext { .. } => Self::Expired(error),
            NotValidYet | NotValidYetContext { .. } => Self::NotYetValid(error),
            // One of the same name with another key looks like a bad signature.
            UnknownIssuer | BadSignature => Self::UnknownAuthority {
                ca_cert: files.ca_cert.clone(),
                source: error,
            },
            _ => Self::Handshake(error),
        }
    }

    /// What it means that a connection broke on which nothing was received yet: with TLS 1.3 the
    /// server judges our certificate when the handshake is over for us.
    pub(crate) fn of_first_read(source: io::Error) -> Self {
        match source.downcast() {
            Ok(error) => Self::of_alert(error),
            Err(source) => Self::Dropped(Some(source)),
        }
    }

    /// What an alert of the server says against our certificate (RFC 8446, 6.2), if it is one.
    fn of_alert(error: rustls::Error) -> Self {
        use rustls::AlertDescription as Alert;
        let rustls::Error::AlertReceived(alert) = error else {
            return Self::Handshake(error);
        };
        let reason = match alert {
            Alert::CertificateExpired => "it has expired; renew it",
            Alert::UnknownCA => "it is from an authority that the server does not know",
            Alert::CertificateRequired | Alert::NoCertificate => "the server got none",
            Alert::CertificateRevoked => "it was revoked",
            Alert::UnsupportedCertificate => "it is of a kind that the server does not support",
            Alert::BadCertificate | Alert::CertificateUnknown | Alert::AccessDenied => {
                "it is not valid"
            }
            Alert::DecryptError => "its signature does not verify",
            _ => return Self::Handshake(error),
        };
        Self::Refused { reason }
    }
}
