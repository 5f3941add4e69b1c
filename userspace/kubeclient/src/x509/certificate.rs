//! One certificate, parsed as strictly as Go parses it.

use std::net::IpAddr;

use tokio_rustls::rustls::{crypto::WebPkiSupportedAlgorithms, pki_types::ServerName};

use super::{
    der::{Der, INTEGER, SEQUENCE, constructed, primitive, require},
    extensions::Extensions,
    key::PublicKey,
    names::{Name, distinguished_name, names_host},
    refusal::Refusal::{self, Malformed},
};

/// The encoded number of X.509's version 3, the first with extensions.
const VERSION_3: u64 = 2;

#[derive(Debug)]
pub(crate) struct Certificate<'a> {
    /// The whole certificate in DER.
    pub(super) encoded: &'a [u8],
    pub(super) issuer: &'a [u8],
    pub(super) subject: &'a [u8],
    pub(crate) key: PublicKey<'a>,
    pub(super) extensions: Extensions<'a>,
    version: u64,
    /// The first and the last second of the validity, since the epoch.
    validity: (i64, i64),
    signature: Signature<'a>,
}

/// An issuer's signature on a certificate.
#[derive(Debug)]
struct Signature<'a> {
    /// The encoded `TBSCertificate`.
    message: &'a [u8],
    /// The content of the `AlgorithmIdentifier`.
    algorithm: &'a [u8],
    /// Empty, and so never valid, if the signature does not fill its last byte.
    value: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub(crate) fn parse(encoded: &'a [u8]) -> Result<Self, Refusal> {
        let (signature, mut fields) = split(Der(encoded)).ok_or(Malformed("encoding"))?;
        let version = read_version(&mut fields).ok_or(Malformed("version"))?;
        fields.unsigned(INTEGER).ok_or(Malformed("serial number"))?;
        check_algorithm(&mut fields, signature.algorithm)
            .ok_or(Malformed("signature algorithm"))?;
        let issuer = distinguished_name(&mut fields).ok_or(Malformed("issuer"))?;
        let validity = fields.take(SEQUENCE);
        let validity = validity.and_then(|mut times| Some((times.time()?, times.time()?)));
        let subject = distinguished_name(&mut fields).ok_or(Malformed("subject"))?;
        let key = fields.encoded().and_then(PublicKey::parse);
        let extensions = list_of_extensions(fields, version).ok_or(Malformed("extensions"))?;
        Ok(Self {
            encoded,
            issuer,
            subject,
            key: key.ok_or(Malformed("public key"))?,
            extensions: Extensions::parse(extensions)?,
            version,
            validity: validity.ok_or(Malformed("validity"))?,
            signature,
        })
    }

    /// Whether a subject alternative name is this host's. The common name does not count.
    pub(crate) fn is_for(&self, host: &ServerName<'_>) -> bool {
        self.extensions
            .names
            .iter()
            .any(|name| match (*name, host) {
                (Name::Dns(pattern), ServerName::DnsName(host)) => {
                    names_host(pattern, host.as_ref())
                }
                (Name::Ip(bytes), ServerName::IpAddress(host)) => {
                    address(bytes) == Some(IpAddr::from(*host).to_canonical())
                }
                _ => false,
            })
    }

    /// The DNS names and IP addresses for which the certificate is valid, with control characters escaped.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let hosts = self.extensions.names.iter().filter_map(|name| match *name {
            Name::Dns(pattern) => Some(pattern.escape_default().to_string()),
            Name::Ip(bytes) => Some(address(bytes)?.to_string()),
            _ => None,
        });
        hosts.collect()
    }

    /// Checks that the certificate is valid at Unix time `now_s`, allows server authentication, and has no unknown
    /// critical extension. Go demands this of the whole chain, including the root.
    pub(super) fn check(&self, now_s: i64) -> Result<(), Refusal> {
        let (not_before, not_after) = self.validity;
        if self.extensions.has_unknown_critical {
            Err(Refusal::UnknownCriticalExtension)
        } else if now_s < not_before {
            Err(Refusal::NotValidYet(not_before))
        } else if now_s > not_after {
            Err(Refusal::Expired(not_after))
        } else if self.extensions.may_not_serve {
            Err(Refusal::NotForServers)
        } else {
            Ok(())
        }
    }

    /// Whether this certificate may sign others. Before version 3 a certificate cannot say so, and must be trusted itself.
    pub(super) const fn may_issue(&self, is_trusted: bool) -> bool {
        let is_old_root = is_trusted && self.version < VERSION_3;
        (self.extensions.is_authority || is_old_root) && !self.extensions.may_not_sign
    }

    /// Verifies that the key of `issuer` has signed this certificate.
    pub(super) fn verify_signature(
        &self,
        issuer: &Self,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<(), Refusal> {
        let signature = &self.signature;
        let named = algorithms.all.iter().copied();
        let named = named.filter(|known| known.signature_alg_id().as_ref() == signature.algorithm);
        issuer.key.verify(named, signature.message, signature.value)
    }
}

/// The signature of a certificate, and the fields that are signed.
fn split(mut certificate: Der<'_>) -> Option<(Signature<'_>, Der<'_>)> {
    let mut parts = certificate.take(SEQUENCE)?;
    require(certificate.is_empty())?;
    let signature = Signature {
        message: parts.encoded()?,
        algorithm: parts.take(SEQUENCE)?.0,
        value: match parts.bits()? {
            (bytes, 0) => bytes,
            _ => &[],
        },
    };
    let fields = Der(signature.message).take(SEQUENCE)?;
    Some((signature, fields))
}

fn read_version(fields: &mut Der<'_>) -> Option<u64> {
    if !fields.starts_with(constructed(0)) {
        return Some(0);
    }
    let mut field = fields.take(constructed(0))?;
    let version = field.number(INTEGER)?;
    (field.is_empty() && version <= VERSION_3).then_some(version)
}

/// Reads the signed copy of the signature's algorithm, which must equal the `outer` one.
fn check_algorithm(fields: &mut Der<'_>, outer: &[u8]) -> Option<()> {
    let mut algorithm = fields.take(SEQUENCE).filter(|inner| inner.0 == outer)?;
    algorithm.oid()?;
    require(algorithm.is_empty() || algorithm.any().is_some())
}

/// Finds the extensions among the fields that follow the public key.
fn list_of_extensions(mut fields: Der<'_>, version: u64) -> Option<Der<'_>> {
    if version > 0 {
        // The unique identifiers of the issuer and the subject.
        fields.take_or_empty(primitive(1))?;
        fields.take_or_empty(primitive(2))?;
    }
    if version == VERSION_3 && fields.starts_with(constructed(3)) {
        fields.take(constructed(3))?.take(SEQUENCE)
    } else {
        Some(Der(&[]))
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = ipv4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    Some(address.ok()?.to_canonical())
}
