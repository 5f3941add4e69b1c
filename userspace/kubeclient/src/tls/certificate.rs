//! Builds a normalised copy of a certificate for webpki to verify.
//!
//! webpki enforces browser rules and is not configurable, so it rejects some real cluster
//! certificates that kubectl accepts. The copy omits the parts that webpki would object to. See
//! [`Certificate::process_extension`] for how extensions are changed.

use std::net::Ipv6Addr;

use der::{Any, Decode as _, Encode as _, Tag, TagNumber, Tagged as _};
use jiff::civil::{DateTime, date};
use tokio_rustls::rustls::pki_types::{CertificateDer, DnsName, ServerName};

// The DER-encoded OIDs of X.509 extensions (RFC 5280).
const KEY_USAGE: &[u8] = &[0x55, 29, 15];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 29, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 29, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 29, 30];
const CERTIFICATE_POLICIES: &[u8] = &[0x55, 29, 32];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 29, 37];

// The OIDs of extended key usages.
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const ANY_PURPOSE: &[u8] = &[0x55, 29, 37, 0];
/// The `keyCertSign` bit in the first byte of the key usage.
const KEY_CERT_SIGN: u8 = 0x04;
/// The DER INTEGER 2, which means X.509 version 3.
const VERSION_3: &[u8] = &[2, 1, 2];
/// Midnight on 1 January 1970, in the `UTCTime` format.
const UNIX_EPOCH_UTC_TIME: [u8; 13] = *b"700101000000Z";

// Context-specific tags in `TBSCertificate` and `GeneralName`.
const VERSION: Tag = constructed_tag(0);
const EXTENSIONS: Tag = constructed_tag(3);
const EMAIL: Tag = primitive_tag(1);
const DNS: Tag = primitive_tag(2);
const URI: Tag = primitive_tag(6);
const IP: Tag = primitive_tag(7);

/// A certificate's position in the chain.
#[derive(Clone, Copy)]
pub(super) enum Role<'a> {
    /// The certificate of the server with this name.
    Server(&'a ServerName<'a>),
    Issuer,
}

/// The normalised copy, and the properties of the original that we check ourselves.
#[derive(Debug)]
pub(super) struct Certificate {
    pub(super) normalised_der: CertificateDer<'static>,
    /// The `TBSCertificate` ("to be signed" part) of the original, which the issuer has signed.
    pub(super) original_tbs: Vec<u8>,
    /// The `TBSCertificate` of the copy.
    pub(super) normalised_tbs: Vec<u8>,
    pub(super) issuer: Any,
    pub(super) subject: Any,
    /// The first second of the validity period, as a Unix timestamp.
    pub(super) not_before: u64,
    /// The last second of the validity period, as a Unix timestamp.
    pub(super) not_after: u64,
    /// Whether the certificate has `CA:TRUE` or uses an X.509 version that predates extensions.
    pub(super) is_ca: bool,
    /// Whether the key usage allows `keyCertSign`.
    pub(super) allows_cert_signing: bool,
    /// Whether the extended key usage allows `serverAuth`.
    pub(super) allows_server_auth: bool,
}

impl Certificate {
    /// Parses a certificate and builds the normalised copy, or returns `None` if it is malformed.
    /// The copy is upgraded to version 3, with unique identifiers removed and dates clamped to 1970
    /// or later.
    pub(super) fn parse(original: &[u8], role: Role<'_>) -> Option<Self> {
        let [original_tbs, algorithm, signature] = decode_sequence(original)?.try_into().ok()?;
        let original_tbs = original_tbs.to_der().ok()?;
        let mut fields = decode_sequence(&original_tbs)?;
        let version = if fields.first()?.tag() == VERSION {
            Some(fields.remove(0))
        } else {
            None
        };
        let is_version_3 = version.is_some_and(|version| version.value() == VERSION_3);
        let extensions = match fields.pop_if(|last| is_version_3 && last.tag() == EXTENSIONS) {
            Some(field) => decode_sequence(field.value())?,
            None => Vec::new(),
        };

        // Drop the unique identifiers, which follow the six mandatory fields.
        fields.truncate(6);
        let [_serial, _algorithm, issuer, validity, subject, _key] = &mut *fields else {
            return None;
        };
        let [mut start, end] = children(validity)?.try_into().ok()?;
        // The extensions update the three flags below. The copy is filled in last.
        let mut certificate = Self {
            normalised_der: Vec::new().into(),
            original_tbs,
            normalised_tbs: Vec::new(),
            issuer: issuer.clone(),
            subject: subject.clone(),
            not_before: unix_seconds(&start)?,
            not_after: unix_seconds(&end)?,
            is_ca: !is_version_3,
            allows_cert_signing: true,
            allows_server_auth: true,
        };
        if certificate.not_before == 0 {
            start = Any::new(Tag::UtcTime, UNIX_EPOCH_UTC_TIME).ok()?;
        }
        *validity = encode_constructed(Tag::Sequence, &[start, end])?;

        let retained = certificate.process_extensions(extensions, role)?;

        // Reassemble the certificate with the original signature.
        fields.insert(0, Any::new(VERSION, VERSION_3).ok()?);
        fields.push(Any::new(EXTENSIONS, retained.to_der().ok()?).ok()?);
        certificate.normalised_tbs = fields.to_der().ok()?;
        let parts = vec![
            encode_constructed(Tag::Sequence, &fields)?,
            algorithm,
            signature,
        ];
        certificate.normalised_der = parts.to_der().ok()?.into();
        Some(certificate)
    }

    /// Processes each extension of the original, and returns the extensions for the copy.
    fn process_extensions(&mut self, extensions: Vec<Any>, role: Role<'_>) -> Option<Vec<Any>> {
        let mut retained = Vec::new();
        for extension in extensions {
            // Each extension is an OID, an optional critical flag and a value.
            let mut parts = children(&extension)?;
            let payload = parts.pop()?;
            let is_critical = parts.get(1).is_some_and(is_true);
            let id = parts.first()?.value();
            match self.process_extension(id, is_critical, payload.value(), role)? {
                ExtensionChange::Keep => retained.push(extension),
                ExtensionChange::Remove => {}
                ExtensionChange::Replace(items) => {
                    let new_payload = items.to_der().ok()?;
                    parts.push(Any::new(Tag::OctetString, new_payload).ok()?);
                    retained.push(encode_constructed(Tag::Sequence, &parts)?);
                }
            }
        }
        Some(retained)
    }

    /// Records what an extension permits and decides how to rewrite it in the copy.
    fn process_extension(
        &mut self,
        id: &[u8],
        is_critical: bool,
        value: &[u8],
        role: Role<'_>,
    ) -> Option<ExtensionChange> {
        Some(match (id, role) {
            // `openssl req -x509` writes CA:TRUE into a server's certificate.
            (BASIC_CONSTRAINTS, Role::Server(_)) => ExtensionChange::Remove,
            (BASIC_CONSTRAINTS, Role::Issuer) => {
                self.is_ca = decode_sequence(value)?.first().is_some_and(is_true);
                ExtensionChange::Keep
            }
            (KEY_USAGE, _) => {
                let bits = Any::from_der(value).ok()?;
                // Skip the byte that counts unused bits. An all-zero key usage restricts nothing.
                let bits = bits.value().get(1..)?;
                let is_unrestricted = bits.iter().all(|byte| *byte == 0);
                self.allows_cert_signing &= is_unrestricted || bits.first()? & KEY_CERT_SIGN != 0;
                ExtensionChange::Keep
            }
            (EXTENDED_KEY_USAGE, _) => {
                let purposes = decode_sequence(value)?;
                let has = |wanted| purposes.iter().any(|purpose| purpose.value() == wanted);
                if purposes.is_empty() || has(ANY_PURPOSE) {
                    return Some(ExtensionChange::Remove);
                }
                self.allows_server_auth &= has(SERVER_AUTH);
                ExtensionChange::Keep
            }
            // We accept any policy, but webpki rejects this extension if it is marked critical.
            (CERTIFICATE_POLICIES, _) => ExtensionChange::Remove,
            (SUBJECT_ALT_NAME, _) => {
                let names = decode_sequence(value)?.into_iter();
                ExtensionChange::Replace(
                    names
                        .filter_map(|name| normalize_alt_name(name, role))
                        .collect(),
                )
            }
            (NAME_CONSTRAINTS, _) => {
                ExtensionChange::Replace(filter_name_constraints(value, is_critical)?)
            }
            _ => ExtensionChange::Keep,
        })
    }
}

enum ExtensionChange {
    Keep,
    Remove,
    /// The value becomes a SEQUENCE of these items.
    Replace(Vec<Any>),
}

/// Normalises a subject alternative name so that webpki can match it. Returns `None` if it does not
/// identify a host.
fn normalize_alt_name(name: Any, role: Role<'_>) -> Option<Any> {
    if name.tag() == IP {
        // Convert an IPv4-mapped IPv6 address to plain IPv4.
        let octets = <[u8; 16]>::try_from(name.value()).ok();
        return match octets.and_then(|octets| Ipv6Addr::from(octets).to_ipv4_mapped()) {
            Some(address) => Any::new(IP, address.octets()).ok(),
            None => Some(name),
        };
    }
    if name.tag() != DNS {
        return None;
    }

    let dns_name = str::from_utf8(name.value()).ok()?;
    let wildcard_domain = dns_name.strip_prefix("*.");
    // Drop the name if it is not a valid DNS name.
    DnsName::try_from(wildcard_domain.unwrap_or(dns_name)).ok()?;
    // webpki rejects wildcards directly under a single label, such as `*.svc`, so expand them here.
    let single_label_domain = wildcard_domain.filter(|domain| !domain.contains('.'));
    match (single_label_domain, role) {
        (None, _) => Some(name),
        (Some(domain), Role::Server(ServerName::DnsName(server))) => {
            let (label, _) = server.as_ref().split_once('.')?;
            Any::new(DNS, format!("{label}.{domain}").into_bytes()).ok()
        }
        (Some(_), _) => None,
    }
}

/// Filters the permitted and excluded subtrees, dropping constraints that don't restrict host names
/// or addresses. webpki rejects any chain with a directory name constraint, even a non-critical
/// one.
fn filter_name_constraints(value: &[u8], is_critical: bool) -> Option<Vec<Any>> {
    let mut lists = Vec::new();
    for subtrees in decode_sequence(value)? {
        let mut retained = Vec::new();
        for subtree in children(&subtrees)? {
            let kind = children(&subtree)?.first()?.tag();
            let restricts_hosts = [DNS, IP].contains(&kind);
            let can_be_ignored = !is_critical || [EMAIL, URI].contains(&kind);
            if restricts_hosts || !can_be_ignored {
                retained.push(subtree);
            }
        }
        if !retained.is_empty() {
            lists.push(encode_constructed(subtrees.tag(), &retained)?);
        }
    }
    Some(lists)
}

/// Converts a time to Unix seconds. Times before the epoch, which the `der` crate rejects, are
/// clamped to 0.
fn unix_seconds(time: &Any) -> Option<u64> {
    // `UTCTime` has a two-digit year, where 50 to 99 mean 19xx.
    let century = match (time.tag(), time.value().first()?) {
        (Tag::GeneralizedTime, _) => "",
        (Tag::UtcTime, b'5'..) => "19",
        (Tag::UtcTime, _) => "20",
        _ => return None,
    };
    let time = DateTime::strptime("%Y%m%d%H%M%SZ", [century.as_bytes(), time.value()].concat());
    let since = time.ok()?.duration_since(date(1970, 1, 1).into());
    Some(since.as_secs().try_into().unwrap_or(0))
}

const fn constructed_tag(number: u32) -> Tag {
    Tag::ContextSpecific {
        constructed: true,
        number: TagNumber(number),
    }
}

const fn primitive_tag(number: u32) -> Tag {
    Tag::ContextSpecific {
        constructed: false,
        number: TagNumber(number),
    }
}

fn is_true(element: &Any) -> bool {
    element.decode_as() == Ok(true)
}

/// The items of an encoded SEQUENCE.
fn decode_sequence(encoded: &[u8]) -> Option<Vec<Any>> {
    Vec::from_der(encoded).ok()
}

/// The elements inside a constructed value, whatever its tag.
fn children(parent: &Any) -> Option<Vec<Any>> {
    Any::new(Tag::Sequence, parent.value())
        .ok()?
        .decode_as()
        .ok()
}

fn encode_constructed(tag: Tag, children: &[Any]) -> Option<Any> {
    let children = children.iter().map(|child| child.to_der().ok());
    Any::new(tag, children.collect::<Option<Vec<_>>>()?.concat()).ok()
}
