//! The extensions of a certificate. Go refuses a malformed extension that it knows, even one that it does not use.

use std::collections::BTreeSet;

use super::{
    constraints::NameConstraints,
    der::{Der, INTEGER, OCTET_STRING, SEQUENCE, constructed, primitive, require},
    names::{Name, URI},
    policies::Policies,
    refusal::Refusal,
};

const SUBJECT_KEY_ID: &[u8] = &[0x55, 29, 14];
const KEY_USAGE: &[u8] = &[0x55, 29, 15];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 29, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 29, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 29, 30];
const CRL_DISTRIBUTION_POINTS: &[u8] = &[0x55, 29, 31];
const CERTIFICATE_POLICIES: &[u8] = &[0x55, 29, 32];
const POLICY_MAPPINGS: &[u8] = &[0x55, 29, 33];
const AUTHORITY_KEY_ID: &[u8] = &[0x55, 29, 35];
const POLICY_CONSTRAINTS: &[u8] = &[0x55, 29, 36];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 29, 37];
const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 29, 54];
const AUTHORITY_INFO_ACCESS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 1];

const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const ANY_PURPOSE: &[u8] = &[0x55, 29, 37, 0];
/// keyCertSign, in the first byte of the key usage.
const SIGNS_CERTIFICATES: u8 = 0x04;

#[derive(Debug, Default)]
pub(super) struct Extensions<'a> {
    /// The subject alternative names.
    pub(super) names: Vec<Name<'a>>,
    pub(super) constraints: NameConstraints<'a>,
    pub(super) policies: Policies<'a>,
    pub(super) is_authority: bool,
    /// `pathLenConstraint`: the most intermediate certificates that may be below this one.
    pub(super) max_intermediates: Option<u64>,
    /// Whether there is a key usage with any bit set, but not `keyCertSign`.
    pub(super) may_not_sign: bool,
    /// Whether the extended key usage lists purposes, but neither `serverAuth` nor `anyExtendedKeyUsage`.
    pub(super) may_not_serve: bool,
    pub(super) has_unknown_critical: bool,
}

impl<'a> Extensions<'a> {
    /// Parses the content of the SEQUENCE of extensions.
    pub(super) fn parse(list: Der<'a>) -> Result<Self, Refusal> {
        let list = list.each(|list| {
            let mut fields = list.take(SEQUENCE)?;
            Some((fields.oid()?, fields.flag()?, fields.take(OCTET_STRING)?))
        });
        let (mut extensions, mut seen) = (Self::default(), BTreeSet::new());
        for (id, is_critical, value) in list.ok_or(Refusal::Malformed("extensions"))? {
            if !seen.insert(id) {
                return Err(Refusal::Malformed("list of extensions, with a duplicate"));
            }
            extensions.read(id, is_critical, value)?;
            extensions.has_unknown_critical |= is_critical && !extensions.may_be_critical(id);
        }
        Ok(extensions)
    }

    fn read(&mut self, id: &[u8], is_critical: bool, mut value: Der<'a>) -> Result<(), Refusal> {
        let (name, parsed) = match id {
            KEY_USAGE => ("keyUsage", self.read_key_usage(value)),
            SUBJECT_ALT_NAME => ("subjectAltName", self.read_names(value)),
            BASIC_CONSTRAINTS => ("basicConstraints", self.read_basic_constraints(value)),
            EXTENDED_KEY_USAGE => ("extendedKeyUsage", self.read_purposes(value)),
            NAME_CONSTRAINTS => {
                let parsed = NameConstraints::parse(value);
                (
                    "nameConstraints",
                    parsed.map(|parsed| self.constraints = parsed),
                )
            }
            CERTIFICATE_POLICIES => ("certificatePolicies", self.policies.read_asserted(value)),
            POLICY_MAPPINGS => ("policyMappings", self.policies.read_mappings(value)),
            POLICY_CONSTRAINTS => ("policyConstraints", self.policies.read_constraints(value)),
            INHIBIT_ANY_POLICY => ("inhibitAnyPolicy", self.policies.read_inhibit_any(value)),
            CRL_DISTRIBUTION_POINTS => ("crlDistributionPoints", check_distribution_points(value)),
            SUBJECT_KEY_ID | AUTHORITY_KEY_ID | AUTHORITY_INFO_ACCESS if is_critical => {
                ("extension, which may not be critical", None)
            }
            SUBJECT_KEY_ID => ("subjectKeyIdentifier", value.take(OCTET_STRING).map(drop)),
            AUTHORITY_KEY_ID => ("authorityKeyIdentifier", check_authority_key_id(value)),
            AUTHORITY_INFO_ACCESS => ("authorityInfoAccess", check_info_access(value)),
            _ => return Ok(()),
        };
        parsed.ok_or(Refusal::Malformed(name))
    }

    /// Whether the extension with OID `id` may be marked critical: every Go release from 1.23 on fully supports it.
    /// Call this after `read` has parsed the extension.
    fn may_be_critical(&self, id: &[u8]) -> bool {
        match id {
            KEY_USAGE | BASIC_CONSTRAINTS | EXTENDED_KEY_USAGE => true,
            CERTIFICATE_POLICIES | CRL_DISTRIBUTION_POINTS => true,
            SUBJECT_ALT_NAME => self.names.iter().any(|name| *name != Name::Other),
            NAME_CONSTRAINTS => !self.constraints.has_unknown_kind(),
            _ => false,
        }
    }

    fn read_key_usage(&mut self, mut value: Der<'a>) -> Option<()> {
        let (bits, _) = value.bits()?;
        let first = bits.first().copied().unwrap_or(0);
        self.may_not_sign = bits.iter().any(|byte| *byte != 0) && first & SIGNS_CERTIFICATES == 0;
        Some(())
    }

    fn read_names(&mut self, mut value: Der<'a>) -> Option<()> {
        self.names = value.take(SEQUENCE)?.each(Name::read)?;
        require(self.names.iter().all(|name| name.is_valid_for_subject()))
    }

    fn read_basic_constraints(&mut self, mut value: Der<'a>) -> Option<()> {
        let mut fields = value.take(SEQUENCE)?;
        self.is_authority = fields.flag()?;
        if fields.starts_with(INTEGER) {
            self.max_intermediates = Some(fields.number(INTEGER)?);
        }
        Some(())
    }

    fn read_purposes(&mut self, mut value: Der<'a>) -> Option<()> {
        let purposes = value.take(SEQUENCE)?.each(Der::oid)?;
        let may_serve = purposes.contains(&SERVER_AUTH) || purposes.contains(&ANY_PURPOSE);
        self.may_not_serve = !purposes.is_empty() && !may_serve;
        Some(())
    }
}

fn check_authority_key_id(mut value: Der<'_>) -> Option<()> {
    value.take(SEQUENCE)?.take_or_empty(primitive(0)).map(drop)
}

fn check_distribution_points(mut value: Der<'_>) -> Option<()> {
    let points = value.take(SEQUENCE)?.each(|points| {
        let mut point = points.take(SEQUENCE)?;
        if point.starts_with(constructed(0)) {
            let mut names = point.take(constructed(0))?.take(constructed(0))?;
            while names.starts_with(URI) {
                names.any()?;
            }
        }
        Some(())
    });
    points.map(drop)
}

fn check_info_access(mut value: Der<'_>) -> Option<()> {
    let descriptions = value.take(SEQUENCE)?.each(|descriptions| {
        let mut description = descriptions.take(SEQUENCE)?;
        description.oid()?;
        description.take_or_empty(URI)
    });
    descriptions.map(drop)
}
