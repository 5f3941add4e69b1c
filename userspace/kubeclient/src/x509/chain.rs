//! Searches for a chain from a server's certificate to a trusted one.

use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;

use super::{certificate::Certificate, policies, refusal::Refusal};

/// Go's limit of the signatures that one search verifies.
const MAX_SIGNATURES: usize = 100;
/// Go's limit of the comparisons between names and one authority's constraints.
const MAX_COMPARISONS: usize = 250_000;

/// Verifies that `server` is among `roots`, or leads to one by `intermediates`, at `now_s` since the epoch.
/// The server's name is not checked.
pub(crate) fn verify_chain<'a>(
    server: &'a Certificate<'a>,
    intermediates: &'a [Certificate<'a>],
    roots: &'a [Certificate<'a>],
    algorithms: WebPkiSupportedAlgorithms,
    now_s: i64,
) -> Result<(), Refusal> {
    server.check(now_s)?;
    if roots.iter().any(|root| root.encoded == server.encoded) {
        return Ok(());
    }
    let mut search = Search {
        intermediates,
        roots,
        algorithms,
        now_s,
        signatures_left: MAX_SIGNATURES,
    };
    search.complete(&[server])
}

struct Search<'a> {
    intermediates: &'a [Certificate<'a>],
    roots: &'a [Certificate<'a>],
    algorithms: WebPkiSupportedAlgorithms,
    now_s: i64,
    signatures_left: usize,
}

impl<'a> Search<'a> {
    /// Tries each issuer of the last certificate in `chain`. If none leads to a root, the first refusal is returned.
    fn complete(&mut self, chain: &[&'a Certificate<'a>]) -> Result<(), Refusal> {
        let child = chain.last().ok_or(Refusal::UnknownIssuer)?;
        let roots = self.roots.iter().map(|root| (root, true));
        let intermediates = self.intermediates.iter().map(|issuer| (issuer, false));
        let mut refusal = None;
        for (issuer, is_trusted) in roots.chain(intermediates) {
            if issuer.subject != child.issuer || chain.iter().any(|link| is_reissue(link, issuer)) {
                continue;
            }
            self.signatures_left = self
                .signatures_left
                .checked_sub(1)
                .ok_or(Refusal::TooComplex)?;
            let result = child.verify_signature(issuer, self.algorithms);
            match result.and_then(|()| self.continue_with(chain, issuer, is_trusted)) {
                Ok(()) => return Ok(()),
                Err(reason) => refusal = refusal.or(Some(reason)),
            }
        }
        Err(refusal.unwrap_or(Refusal::UnknownIssuer))
    }

    /// Checks that `issuer`, which has signed the last certificate in `chain`, may issue that chain. Unless
    /// `is_trusted`, continues the search for a root.
    fn continue_with(
        &mut self,
        chain: &[&'a Certificate<'a>],
        issuer: &'a Certificate<'a>,
        is_trusted: bool,
    ) -> Result<(), Refusal> {
        if !issuer.may_issue(is_trusted) {
            return Err(Refusal::IssuerIsNoAuthority);
        }
        issuer.check(self.now_s)?;
        let intermediates = chain.len() as u64 - 1;
        if issuer
            .extensions
            .max_intermediates
            .is_some_and(|max| intermediates > max)
        {
            return Err(Refusal::PathTooLong);
        }
        check_names(chain, issuer)?;
        if !is_trusted {
            return self.complete(&[chain, &[issuer]].concat());
        }
        let policies = Vec::from_iter(chain.iter().map(|link| &link.extensions.policies));
        if policies::are_valid(&policies) {
            Ok(())
        } else {
            Err(Refusal::NoValidPolicy)
        }
    }
}

/// Whether two certificates have the same subject, key and alternative names. A chain may have only one of them.
fn is_reissue(one: &Certificate<'_>, other: &Certificate<'_>) -> bool {
    one.subject == other.subject
        && one.key == other.key
        && one.extensions.names == other.extensions.names
}

/// Compares all alternative names in `chain` with the constraints of `issuer`, not only the name that the client wants.
fn check_names(chain: &[&Certificate<'_>], issuer: &Certificate<'_>) -> Result<(), Refusal> {
    let constraints = &issuer.extensions.constraints;
    let mut names = chain.iter().flat_map(|link| &link.extensions.names);
    if constraints.count().saturating_mul(names.clone().count()) > MAX_COMPARISONS {
        Err(Refusal::TooComplex)
    } else if constraints.count() == 0 || names.all(|name| constraints.allows(*name)) {
        Ok(())
    } else {
        Err(Refusal::NameNotPermitted)
    }
}
