//! Builds a normalised copy of a certificate for webpki to verify.
//!
//! webpki enforces browser rules and is not configurable, so it rejects some real cluster
//! certificates that kubectl accepts. The copy omits the parts that webpki would object to. See
//! [`Certificate::relax`] for how extensions are changed.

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

const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const ANY_PURPOSE: &[u8] = &[0x55, 29, 37, 0];
const KEY_CERT_SIGN: u8 = 0x04;
const VERSION_3: &[u8] = &[2, 1, 2];

const VERSION: Tag = tag(0, true);
const EXTENSIONS: Tag = tag(3, true);
const EMAIL: Tag = tag(1, false);
const DNS: Tag = tag(2, false);
const URI: Tag = tag(6, false);
const IP: Tag = tag(7, false);

#[derive(Clone, Copy)]
pub(super) enum Role<'a> {
    /// The certificate of the server with this name.
    Server(&'a ServerName<'a>),
    Issuer,
}

#[derive(Debug)]
pub(super) struct Certificate {
    pub(super) copy: CertificateDer<'static>,
    /// The `TBSCertificate` of the original, which the issuer has signed.
    pub(super) signed: Vec<u8>,
    /// The `TBSCertificate` of the copy.
    pub(super) signed_in_copy: Vec<u8>,
    pub(super) issuer: Any,
    pub(super) subject: Any,
    /// The first second of the validity period, as a Unix timestamp.
    pub(super) not_before: u64,
    /// The last second of the validity period, as a Unix timestamp.
    pub(super) not_after: u64,
    /// Whether the certificate has `CA:TRUE` or uses an X.509 version that predates extensions.
    pub(super) is_authority: bool,
    /// Whether the key usage allows `keyCertSign`.
    pub(super) may_sign: bool,
    /// Whether the extended key usage allows `serverAuth`.
    pub(super) may_serve: bool,
}

impl Certificate {
    /// Parses a certificate and builds the normalised copy, or returns `None` if it is malformed.
    /// The copy is upgraded to version 3, with unique identifiers removed and dates clamped to 1970
    /// or later.
    pub(super) fn parse(original: &[u8], role: Role<'_>) -> Option<Self> {
        let [signed, algorithm, signature] = decode_sequence(original)?.try_into().ok()?;
        let signed = signed.to_der().ok()?;
        let mut fields = decode_sequence(&signed)?;
        let version = if fields.first()?.tag() == VERSION {
            Some(fields.remove(0))
        } else {
            None
        };
        let has_extensions = version.is_some_and(|version| version.value() == VERSION_3);
        let extensions = match fields.pop_if(|last| has_extensions && last.tag() == EXTENSIONS) {
            Some(field) => decode_sequence(field.value())?,
            None => Vec::new(),
        };

        // Drop the unique identifiers, which follow the six mandatory fields.
        fields.truncate(6);
        let [_serial, _algorithm, issuer, validity, subject, _key] = &mut *fields else {
            return None;
        };
        let [mut start, end] = children(validity)?.try_into().ok()?;
        let mut certificate = Self {
            copy: Vec::new().into(),
            signed,
            signed_in_copy: Vec::new(),
            issuer: issuer.clone(),
            subject: subject.clone(),
            not_before: unix_seconds(&start)?,
            not_after: unix_seconds(&end)?,
            is_authority: !has_extensions,
            may_sign: true,
            may_serve: true,
        };
        if certificate.not_before == 0 {
            start = Any::new(Tag::UtcTime, *b"700101000000Z").ok()?;
        }
        *validity = encode_constructed(Tag::Sequence, &[start, end])?;

        let mut retained = Vec::new();
        for extension in extensions {
            let mut parts = children(&extension)?;
            let value = parts.pop()?;
            let is_critical = parts.get(1).is_some_and(is_true);
            match certificate.relax(parts.first()?.value(), is_critical, value.value(), role)? {
                Change::Keep => retained.push(extension),
                Change::Remove => {}
                Change::Replace(items) => {
                    parts.push(Any::new(Tag::OctetString, items.to_der().ok()?).ok()?);
                    retained.push(encode_constructed(Tag::Sequence, &parts)?);
                }
            }
        }

        fields.insert(0, Any::new(VERSION, VERSION_3).ok()?);
        fields.push(Any::new(EXTENSIONS, retained.to_der().ok()?).ok()?);
        certificate.signed_in_copy = fields.to_der().ok()?;
        let copy = vec![
            encode_constructed(Tag::Sequence, &fields)?,
            algorithm,
            signature,
        ];
        certificate.copy = copy.to_der().ok()?.into();
        Some(certificate)
    }

    /// Records what an extension permits and decides how to rewrite it in the copy.
    fn relax(
        &mut self,
        id: &[u8],
        is_critical: bool,
        value: &[u8],
        role: Role<'_>,
    ) -> Option<Change> {
        Some(match (id, role) {
            // `openssl req -x509` writes CA:TRUE into a server's certificate.
            (BASIC_CONSTRAINTS, Role::Server(_)) => Change::Remove,
            (BASIC_CONSTRAINTS, Role::Issuer) => {
                self.is_authority = decode_sequence(value)?.first().is_some_and(is_true);
                Change::Keep
            }
            (KEY_USAGE, _) => {
                let bits = Any::from_der(value).ok()?;
                let bits = bits.value().get(1..)?;
                self.may_sign &=
                    bits.iter().all(|byte| *byte == 0) || bits.first()? & KEY_CERT_SIGN != 0;
                Change::Keep
            }
            (EXTENDED_KEY_USAGE, _) => {
                let purposes = decode_sequence(value)?;
                let has = |wanted| purposes.iter().any(|purpose| purpose.value() == wanted);
                if purposes.is_empty() || has(ANY_PURPOSE) {
                    return Some(Change::Remove);
                }
                self.may_serve &= has(SERVER_AUTH);
                Change::Keep
            }
            // We accept any policy, but webpki rejects this extension if it is marked critical.
            (CERTIFICATE_POLICIES, _) => Change::Remove,
            (SUBJECT_ALT_NAME, _) => {
                let names = decode_sequence(value)?.into_iter();
                Change::Replace(
                    names
                        .filter_map(|name| normalize_alt_name(name, role))
                        .collect(),
                )
            }
            (NAME_CONSTRAINTS, _) => Change::Replace(filter_name_constraints(value, is_critical)?),
            _ => Change::Keep,
        })
    }
}

enum Change {
    Keep,
    Remove,
    /// The value becomes a SEQUENCE of these items.
    Replace(Vec<Any>),
}

/// Normalises a subject alternative name so that webpki can match it. Returns `None` if it does not
/// identify a host.
fn normalize_alt_name(name: Any, role: Role<'_>) -> Option<Any> {
    if name.tag() == IP {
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
    let domain = dns_name.strip_prefix("*.");
    DnsName::try_from(domain.unwrap_or(dns_name)).ok()?;
    // webpki rejects wildcards directly under a single label, such as `*.svc`, so expand them here.
    match (domain.filter(|domain| !domain.contains('.')), role) {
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
            if [DNS, IP].contains(&kind) || (is_critical && ![EMAIL, URI].contains(&kind)) {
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

const fn tag(number: u32, constructed: bool) -> Tag {
    let number = TagNumber(number);
    Tag::ContextSpecific {
        constructed,
        number,
    }
}

fn is_true(element: &Any) -> bool {
    element.decode_as() == Ok(true)
}

/// The items of an encoded SEQUENCE.
fn decode_sequence(encoded: &[u8]) -> Option<Vec<Any>> {
    Vec::from_der(encoded).ok()
}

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
