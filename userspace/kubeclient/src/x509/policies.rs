//! Certificate policies (RFC 5280, section 6.1), which Go validates from release 1.24 on.

use std::collections::BTreeSet;

use super::der::{Der, INTEGER, SEQUENCE, primitive, require};

const ANY_POLICY: &[u8] = b"\x55\x1d\x20\x00";

/// One certificate's `certificatePolicies`, `policyConstraints`, `policyMappings` and `inhibitAnyPolicy`.
#[derive(Debug, Default)]
pub(super) struct Policies<'a> {
    asserted: BTreeSet<&'a [u8]>,
    /// `requireExplicitPolicy`: the number of further certificates after which the chain needs a valid policy.
    required_after: Option<u64>,
    /// The OIDs on both sides of `policyMappings`.
    mapped: Vec<&'a [u8]>,
    inhibits_any: bool,
}

impl<'a> Policies<'a> {
    pub(super) fn read_asserted(&mut self, mut value: Der<'a>) -> Option<()> {
        let policies = value.take(SEQUENCE)?;
        let policies = policies.each(|policies| policies.take(SEQUENCE)?.long_oid())?;
        require(
            policies
                .into_iter()
                .all(|policy| self.asserted.insert(policy)),
        )
    }

    pub(super) fn read_constraints(&mut self, mut value: Der<'a>) -> Option<()> {
        let mut fields = value.take(SEQUENCE)?;
        if fields.starts_with(primitive(0)) {
            self.required_after = Some(fields.number(primitive(0))?);
        }
        require(!fields.starts_with(primitive(1)) || fields.number(primitive(1)).is_some())
    }

    pub(super) fn read_mappings(&mut self, mut value: Der<'a>) -> Option<()> {
        let pairs = value.take(SEQUENCE)?.each(|pairs| {
            let mut pair = pairs.take(SEQUENCE)?;
            Some([pair.long_oid()?, pair.long_oid()?])
        });
        self.mapped = pairs?.concat();
        Some(())
    }

    pub(super) fn read_inhibit_any(&mut self, mut value: Der<'a>) -> Option<()> {
        self.inhibits_any = true;
        value.number(INTEGER).map(drop)
    }
}

/// Whether the policies of a chain are valid. `chain` begins with the server's certificate and lacks the trusted one.
///
/// If an explicit policy is required, all certificates must share one. Mappings are not followed, so a mapped policy does not count.
pub(super) fn are_valid(chain: &[&Policies<'_>]) -> bool {
    let mut below = (0..).zip(chain);
    let is_required =
        below.any(|(below, policies)| policies.required_after.is_some_and(|after| after <= below));
    let issuers = || chain.iter().skip(1);
    let is_mapped = |policy: &[u8]| issuers().any(|issuer| issuer.mapped.contains(&policy));
    let any_counts = !issuers().any(|issuer| issuer.inhibits_any);
    let has = |policies: &Policies<'_>, policy: &[u8]| {
        if policies.asserted.contains(ANY_POLICY) && any_counts {
            return true;
        }
        policy != ANY_POLICY && policies.asserted.contains(policy)
    };
    let is_shared =
        |policy: &&[u8]| chain.iter().all(|policies| has(policies, policy)) && !is_mapped(policy);
    let mut asserted = chain.iter().flat_map(|policies| &policies.asserted);
    !is_mapped(ANY_POLICY) && (!is_required || asserted.any(is_shared))
}
