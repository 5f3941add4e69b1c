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

/// A verifier that always requires a trusted CA but is lenient about names, because `ovs-pki` puts
/// the role (`server`) in the certificate instead of the host and Open vSwitch doesn't check names
/// at all. A name mismatch is only an error if:
///
/// * we connected by IP address and the subject alternative names (SANs) include IP addresses;
/// * we connected by host name and the SANs include host names; or
/// * there are no SANs and the common name is an IP address or a dotted host name.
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
        let result =
            self.0
                .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        match result {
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
            result => result,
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

/// Returns the names that conflict with `server_name` under the [`AuthorityVerifier`] rules, given
/// a certificate that failed the standard name check. An empty list means that the certificate is
/// acceptable. Returns `None` if the names cannot be parsed.
fn conflicting_names(certificate: &[u8], server_name: &ServerName<'_>) -> Option<Vec<String>> {
    // The tags of `dNSName` and `iPAddress` in a `GeneralName` (RFC 5280, 4.2.1.6).
    const DNS_TAG: u32 = 2;
    const IP_TAG: u32 = 7;
    // webpki only accepts v3 certificates without unique identifiers, so these indexes are fixed.
    const SUBJECT_INDEX: usize = 5;
    const EXTENSIONS_INDEX: usize = 7;

    // A certificate's first element is the part that the CA signed (`TBSCertificate`).
    let certificate = AnyRef::from_der(certificate).ok()?;
    let signed_part = *der_children(certificate)?.first()?;
    let fields = der_children(signed_part)?;
    let subject = *fields.get(SUBJECT_INDEX)?;
    let alt_names = match fields.get(EXTENSIONS_INDEX) {
        Some(extensions) => alternative_names(*extensions)?,
        None => Vec::new(),
    };

    // Without SANs, only the common name can conflict.
    if alt_names.is_empty() {
        let name = common_name(subject)
            .filter(|name| is_ip_or_dotted_name(name) && !matches_server_name(server_name, name));
        return Some(name.into_iter().collect());
    }

    // Only SANs of the same type as `server_name` can conflict with it.
    let conflicts = alt_names.iter().filter_map(|name| {
        let tag = name.tag().number().value();
        match (server_name, tag) {
            (ServerName::IpAddress(_), IP_TAG) => Some(format_address(name.value())),
            (ServerName::DnsName(_), DNS_TAG) => String::from_utf8(name.value().to_vec())
                .ok()
                .filter(|text| has_host_name_syntax(text)),
            _ => None,
        }
    });
    Some(conflicts.collect())
}

/// Formats the bytes of an `iPAddress` SAN for an error message.
fn format_address(bytes: &[u8]) -> String {
    if let Ok(ipv4) = <[u8; 4]>::try_from(bytes) {
        IpAddr::from(ipv4).to_string()
    } else if let Ok(ipv6) = <[u8; 16]>::try_from(bytes) {
        IpAddr::from(ipv6).to_string()
    } else {
        "an invalid address".to_owned()
    }
}

fn has_host_name_syntax(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte))
}

fn is_ip_or_dotted_name(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok() || (name.contains('.') && has_host_name_syntax(name))
}

fn matches_server_name(server: &ServerName<'_>, name: &str) -> bool {
    match server {
        ServerName::IpAddress(address) => name.parse() == Ok(IpAddr::from(*address)),
        server => server.to_str().eq_ignore_ascii_case(name),
    }
}

/// Returns the SANs in a certificate's extensions, or `None` if they are malformed.
fn alternative_names(extensions: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    // OID 2.5.29.17.
    const SUBJECT_ALT_NAME: [u8; 3] = [0x55, 29, 17];
    // The list is wrapped in an explicit tag. Each entry has its OID first and its value last.
    let extension_list = *der_children(extensions)?.first()?;
    for extension in der_children(extension_list)? {
        let parts = der_children(extension)?;
        if parts.first()?.value() == SUBJECT_ALT_NAME {
            return Vec::from_der(parts.last()?.value()).ok();
        }
    }
    Some(Vec::new())
}

/// Returns the first common name in `subject`.
fn common_name(subject: AnyRef<'_>) -> Option<String> {
    // OID 2.5.4.3.
    const COMMON_NAME: [u8; 3] = [0x55, 4, 3];
    // A subject is a sequence of sets of (OID, value) attributes.
    der_children(subject)?
        .into_iter()
        .filter_map(der_children)
        .flatten()
        .find_map(|attribute| match *der_children(attribute)? {
            [oid, text] if oid.value() == COMMON_NAME => {
                String::from_utf8(text.value().to_vec()).ok()
            }
            _ => None,
        })
}

/// Returns the elements of a DER container, whatever its tag.
fn der_children(parent: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    AnyRef::new(Tag::Sequence, parent.value())
        .ok()?
        .decode_as()
        .ok()
}
