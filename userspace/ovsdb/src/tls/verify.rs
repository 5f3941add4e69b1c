//! Verifies a server's certificate and name.

use std::{net::IpAddr, sync::Arc};

use der::{AnyRef, Decode as _, Tag, Tagged as _};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
};

/// Always requires a certificate signed by a configured CA, but is lenient about its names:
/// `ovs-pki` writes the certificate's role (`server`) instead of the host, and Open vSwitch checks
/// no name. A name mismatch is an error only if the certificate has comparable names:
///
/// * for a server reached by IP address, addresses among the alternative names;
/// * for a server reached by host name, host names among the alternative names;
/// * without any alternative name, a common name that is an address or a host name with a dot.
#[derive(Debug)]
pub(super) struct AuthorityVerifier(pub(super) Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AuthorityVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified =
            self.0
                .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        match verified {
            // rustls checks the name last, so the rest of the certificate is valid.
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                expected,
                ..
            })) => {
                let presented = conflicting_names(end_entity, server_name)
                    .ok_or(CertificateError::BadEncoding)?;
                if presented.is_empty() {
                    return Ok(ServerCertVerified::assertion());
                }
                Err(Error::InvalidCertificate(
                    CertificateError::NotValidForNameContext {
                        expected,
                        presented,
                    },
                ))
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// For a certificate whose alternative names do not match `server_name`: the names that make this
/// an error, by the rules of [`AuthorityVerifier`]. If there is none, the certificate is accepted.
/// `None` if the names cannot be read.
fn conflicting_names(certificate: &[u8], server_name: &ServerName<'_>) -> Option<Vec<String>> {
    const DNS: u32 = 2;
    const IP: u32 = 7;
    let fields = children(*children(AnyRef::from_der(certificate).ok()?)?.first()?)?;
    // webpki has accepted the certificate, so it has version 3 and no unique identifiers.
    let subject = *fields.get(5)?;
    let names = match fields.get(7) {
        Some(extensions) => alternative_names(*extensions)?,
        None => Vec::new(),
    };
    if names.is_empty() {
        let name =
            common_name(subject).filter(|name| names_a_host(name) && !is_named(server_name, name));
        return Some(name.into_iter().collect());
    }
    let names = names
        .iter()
        .filter_map(|name| match (server_name, name.tag().number().0) {
            (ServerName::IpAddress(_), IP) => {
                let ipv4 = <[u8; 4]>::try_from(name.value()).map(IpAddr::from);
                let address =
                    ipv4.or_else(|_| <[u8; 16]>::try_from(name.value()).map(IpAddr::from));
                Some(address.map_or_else(|_| "an invalid address".to_owned(), |ip| ip.to_string()))
            }
            (ServerName::DnsName(_), DNS) => String::from_utf8(name.value().to_vec())
                .ok()
                .filter(|name| could_be_a_host_name(name)),
            _ => None,
        });
    Some(names.collect())
}

fn could_be_a_host_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte))
}

fn names_a_host(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok() || (name.contains('.') && could_be_a_host_name(name))
}

fn is_named(server: &ServerName<'_>, name: &str) -> bool {
    match server {
        ServerName::IpAddress(address) => name.parse() == Ok(IpAddr::from(*address)),
        server => server.to_str().eq_ignore_ascii_case(name),
    }
}

fn alternative_names(extensions: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    const SUBJECT_ALT_NAME: [u8; 3] = [0x55, 29, 17];
    for extension in children(*children(extensions)?.first()?)? {
        let parts = children(extension)?;
        if parts.first()?.value() == SUBJECT_ALT_NAME {
            return Vec::from_der(parts.last()?.value()).ok();
        }
    }
    Some(Vec::new())
}

/// The first common name of a certificate's subject.
fn common_name(subject: AnyRef<'_>) -> Option<String> {
    const COMMON_NAME: [u8; 3] = [0x55, 4, 3];
    let mut attributes = children(subject)?
        .into_iter()
        .filter_map(children)
        .flatten();
    attributes.find_map(|attribute| match *children(attribute)? {
        [kind, text] if kind.value() == COMMON_NAME => {
            String::from_utf8(text.value().to_vec()).ok()
        }
        _ => None,
    })
}

fn children(parent: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    AnyRef::new(Tag::Sequence, parent.value())
        .ok()?
        .decode_as()
        .ok()
}
