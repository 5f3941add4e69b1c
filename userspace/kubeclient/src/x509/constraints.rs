//! The extension `nameConstraints`, by which an authority limits the names of the certificates below it.

use std::{mem::discriminant, net::IpAddr};

use super::{
    der::{Der, SEQUENCE, constructed, require},
    names::{Name, is_domain, mailbox, uri_host},
};

#[derive(Debug, Default)]
pub(super) struct NameConstraints<'a> {
    permitted: Vec<Name<'a>>,
    excluded: Vec<Name<'a>>,
}

impl<'a> NameConstraints<'a> {
    pub(super) fn parse(mut value: Der<'a>) -> Option<Self> {
        let mut lists = value.take(SEQUENCE)?;
        let mut list = |number| {
            let subtrees = lists.take_or_empty(constructed(number))?;
            subtrees.each(|subtrees| Name::read(&mut subtrees.take(SEQUENCE)?).filter(is_valid))
        };
        let constraints = Self {
            permitted: list(0)?,
            excluded: list(1)?,
        };
        require(value.is_empty() && lists.is_empty() && constraints.count() > 0)?;
        Some(constraints)
    }

    /// The number of permitted and excluded subtrees.
    pub(super) const fn count(&self) -> usize {
        self.permitted.len() + self.excluded.len()
    }

    /// Whether a constraint is of a kind that Go ignores.
    pub(super) fn has_unknown_kind(&self) -> bool {
        self.permitted.contains(&Name::Other) || self.excluded.contains(&Name::Other)
    }

    /// Whether a certificate below this authority may have this subject alternative name.
    pub(super) fn allows(&self, name: Name<'_>) -> bool {
        let is_of_kind = |constraint: &&Name<'_>| discriminant(*constraint) == discriminant(&name);
        let mut permitted = self.permitted.iter().filter(is_of_kind).peekable();
        let mut excluded = self.excluded.iter().filter(is_of_kind).peekable();
        let is_constrained = permitted.peek().is_some() || excluded.peek().is_some();
        let is_comparable = match name {
            Name::Other => return true,
            Name::Dns(domain) => is_domain(domain),
            Name::Email(address) => mailbox(address).is_some(),
            Name::Uri(uri) => !is_constrained || uri_host(uri).is_some_and(is_host_name),
            Name::Ip(_) => true,
        };
        is_comparable
            && !excluded.any(|&subtree| is_within(name, subtree) || wildcard_covers(name, subtree))
            && (permitted.peek().is_none() || permitted.any(|&subtree| is_within(name, subtree)))
    }
}

fn is_host_name(host: &str) -> bool {
    !host.is_empty() && !host.starts_with('[') && host.parse::<IpAddr>().is_err()
}

fn is_valid(constraint: &Name<'_>) -> bool {
    let is_suffix = |domain: &str| is_domain(domain.strip_prefix('.').unwrap_or(domain));
    match *constraint {
        Name::Email(address) if address.contains('@') => mailbox(address).is_some(),
        Name::Dns(domain) | Name::Email(domain) => is_suffix(domain),
        Name::Uri(domain) => is_suffix(domain) && domain.parse::<IpAddr>().is_err(),
        Name::Ip(network) => {
            let mask = network.iter().skip(network.len() / 2);
            let mut after_ones = mask.skip_while(|byte| **byte == 0xff);
            let is_prefix = |byte: &u8| byte.leading_ones() + byte.trailing_zeros() == 8;
            [8, 32].contains(&network.len())
                && after_ones.next().is_none_or(is_prefix)
                && after_ones.all(|byte| *byte == 0)
        }
        Name::Other => true,
    }
}

fn is_within(name: Name<'_>, subtree: Name<'_>) -> bool {
    match (name, subtree) {
        (Name::Dns(domain), Name::Dns(suffix)) => is_in_domain(domain, suffix),
        (Name::Uri(uri), Name::Uri(suffix)) => {
            uri_host(uri).is_some_and(|host| is_in_domain(host, suffix))
        }
        (Name::Email(address), Name::Email(constraint)) => {
            mailbox(address).is_some_and(|(local, domain)| match mailbox(constraint) {
                Some(exact) => local == exact.0 && domain.eq_ignore_ascii_case(exact.1),
                None => is_in_domain(domain, constraint),
            })
        }
        (Name::Ip(address), Name::Ip(network)) => {
            let (prefix, mask) = network.split_at(network.len() / 2);
            let mut bytes = address.iter().zip(prefix).zip(mask);
            address.len() == prefix.len()
                && bytes.all(|((byte, wanted), mask)| (byte ^ wanted) & mask == 0)
        }
        _ => false,
    }
}

/// Whether `domain` is `suffix` or a subdomain of it, ignoring case. A `suffix` that begins with a dot matches only
/// subdomains, and an empty one matches every domain.
fn is_in_domain(domain: &str, suffix: &str) -> bool {
    let parent = suffix
        .strip_prefix('.')
        .unwrap_or(suffix)
        .to_ascii_lowercase();
    let domain = domain.to_ascii_lowercase();
    let is_subdomain = domain
        .strip_suffix(&parent)
        .is_some_and(|start| start.ends_with('.'));
    parent.is_empty() || is_subdomain || domain.eq_ignore_ascii_case(suffix)
}

/// Whether `name` is a wildcard that stands for the excluded domain, as `*.example` does for `api.example`.
fn wildcard_covers(name: Name<'_>, excluded: Name<'_>) -> bool {
    let (Name::Dns(pattern), Name::Dns(domain)) = (name, excluded) else {
        return false;
    };
    let parents = pattern.strip_prefix("*.").zip(domain.split_once('.'));
    parents.is_some_and(|(covered, (_, parent))| covered.eq_ignore_ascii_case(parent))
}
