//! The syntax of the names in a certificate, and how a host name is compared with them.

use std::net::Ipv6Addr;

use super::der::{Der, SEQUENCE, SET, primitive, require};

pub(super) const URI: u8 = primitive(6);
const EMAIL: u8 = primitive(1);
const DNS: u8 = primitive(2);
const IP: u8 = primitive(7);

/// A `GeneralName`: a subject alternative name, or a name constraint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Name<'a> {
    Dns(&'a str),
    Email(&'a str),
    Uri(&'a str),
    /// An address, which in a constraint is followed by its mask.
    Ip(&'a [u8]),
    /// A kind that Go ignores, such as a directory name.
    Other,
}

impl<'a> Name<'a> {
    pub(super) fn read(der: &mut Der<'a>) -> Option<Self> {
        let (tag, content) = der.any()?;
        let text = || str::from_utf8(content).ok().filter(|text| text.is_ascii());
        Some(match tag {
            DNS => Self::Dns(text()?),
            EMAIL => Self::Email(text()?),
            URI => Self::Uri(text()?),
            IP => Self::Ip(content),
            _ => Self::Other,
        })
    }

    /// Whether Go parses this subject alternative name. Go examines DNS names and mailboxes only under name constraints.
    pub(super) fn is_valid_for_subject(self) -> bool {
        match self {
            Self::Uri(uri) => uri_host(uri).is_some(),
            Self::Ip(address) => [4, 16].contains(&address.len()),
            Self::Dns(_) | Self::Email(_) | Self::Other => true,
        }
    }
}

/// Reads the name of a subject or an issuer, and returns its content, by which Go compares names.
pub(super) fn distinguished_name<'a>(der: &mut Der<'a>) -> Option<&'a [u8]> {
    let name = der.take(SEQUENCE)?;
    name.each(|parts| {
        parts.take(SET)?.each(|attributes| {
            let mut attribute = attributes.take(SEQUENCE)?;
            attribute.oid()?;
            let (tag, value) = attribute.any()?;
            require(is_string(tag, value))
        })
    })?;
    Some(name.0)
}

fn is_string(tag: u8, value: &[u8]) -> bool {
    const UTF8: u8 = 12;
    const NUMERIC: u8 = 18;
    const PRINTABLE: u8 = 19;
    const TELETEX: u8 = 20;
    const IA5: u8 = 22;
    const BMP: u8 = 30;
    match tag {
        UTF8 => str::from_utf8(value).is_ok(),
        NUMERIC => value.iter().all(|byte| matches!(byte, b'0'..=b'9' | b' ')),
        PRINTABLE => has_only(value, " '()+,-./:=?*&"),
        TELETEX => true,
        IA5 => value.is_ascii(),
        BMP => {
            let (units, rest) = value.as_chunks();
            let is_reserved = |unit| matches!(unit, 0xd800..=0xdfff | 0xfdd0..=0xfdef | 0xfffe..);
            rest.is_empty()
                && !units
                    .iter()
                    .copied()
                    .map(u16::from_be_bytes)
                    .any(is_reserved)
        }
        _ => false,
    }
}

/// Whether `text` has only ASCII letters, digits, and the characters of `others`.
fn has_only(text: impl AsRef<[u8]>, others: &str) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || others.as_bytes().contains(byte);
    text.as_ref().iter().all(is_allowed)
}

/// Whether a domain is empty, or has only labels of visible ASCII characters.
pub(super) fn is_domain(domain: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
    domain.is_empty() || domain.split('.').all(is_label)
}

/// The local part and the domain of an e-mail address. A local part with quotes or escapes is refused.
pub(super) fn mailbox(address: &str) -> Option<(&str, &str)> {
    let (local, domain) = address.split_once('@')?;
    let is_atom = |atom: &str| !atom.is_empty() && has_only(atom, "!#$%&'*+-/=?^_`{|}~");
    (local.split('.').all(is_atom) && is_domain(domain)).then_some((local, domain))
}

/// The host of a URI without the port, empty if there is no host; `None` if Go refuses the URI.
pub(super) fn uri_host(uri: &str) -> Option<&str> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    require(
        has_valid_escapes(fragment) && !uri.contains(|letter: char| letter.is_ascii_control()),
    )?;
    let mut rest = uri.split('?').next()?;
    if let Some((scheme, after)) = rest
        .split_once(':')
        .filter(|(start, _)| !start.contains('/'))
    {
        require(scheme.as_bytes().first()?.is_ascii_alphabetic() && has_only(scheme, "+-."))?;
        if !after.starts_with('/') {
            return Some("");
        }
        rest = after;
    }
    require(has_valid_escapes(rest))?;
    let authority = rest.strip_prefix("//").unwrap_or("").split('/').next()?;
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    require(has_only(user, "-._:~!$&'()*+,;=%@") && is_domain(host))?;
    let with_port = host.rsplit_once(':').filter(|_| !host.ends_with(']'));
    let (host, port) = with_port.unwrap_or((host, ""));
    let is_valid = match host.strip_prefix('[') {
        Some(address) => address.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok(),
        None => has_only(host, "-._~!$&'()*+,;=<>\""),
    };
    (is_valid && port.bytes().all(|byte| byte.is_ascii_digit())).then_some(host)
}

fn has_valid_escapes(text: &str) -> bool {
    let starts_with_hex =
        |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    text.split('%').skip(1).all(starts_with_hex)
}

/// Whether a certificate's DNS name, which may begin with `*.`, names this host.
pub(super) fn names_host(pattern: &str, host: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && !label.starts_with('-') && has_only(label, "-_");
    // Go sends and compares a host without the dot at its end.
    let host = host.strip_suffix('.').unwrap_or(host);
    let is_parent = |domain: &str| {
        host.split_once('.')
            .is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain))
    };
    pattern.eq_ignore_ascii_case(host)
        || (pattern.strip_prefix("*.").is_some_and(is_parent) && host.split('.').all(is_label))
}
