//! Collects the addresses and MACs that nodes report, and resolves them into desired bindings while
//! detecting conflicts.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use serde::Serialize;

use super::warning::Warning;

/// The desired state of the followers' static bindings for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum WantedBinding {
    /// Every follower should have a row with this MAC.
    Binding(Mac),
    /// Leave existing rows unchanged. The address belongs to a node whose MAC is unknown,
    /// unconfirmed or disputed.
    Keep,
}

/// Maps each address on a bridge's network to the nodes and MACs that claim it in a Node or
/// `UplinkState` object.
#[derive(Debug, Default)]
pub(super) struct Claims(BTreeMap<IpAddr, Claim>);

#[derive(Debug, Default)]
struct Claim {
    /// The MACs that nodes report for the address; `None` for a node whose MAC is unknown.
    macs: BTreeSet<Option<Mac>>,
    claimants: BTreeSet<Arc<str>>,
}

impl Claims {
    /// Records that the node `claimant` reports an address, with its MAC if that is known.
    pub(super) fn add(&mut self, ip: IpAddr, mac: Option<Mac>, claimant: &Arc<str>) {
        let claim = self.0.entry(ip).or_default();
        claim.macs.insert(mac);
        claim.claimants.insert(Arc::clone(claimant));
    }

    /// Records that the local node, `claimant`, also reports `ip`, which freezes the static
    /// bindings for it. Does nothing unless another node has reported `ip`.
    pub(super) fn add_competing_local_claim(&mut self, ip: IpAddr, claimant: &Arc<str>) {
        if self.0.contains_key(&ip) {
            self.add(ip, None, claimant);
        }
    }

    /// Resolves the claims into bindings. Conflicting MACs produce a warning and leave the rows
    /// unchanged. Nodes that agree on the MAC do not conflict.
    pub(super) fn into_bindings(
        self,
        warnings: &mut BTreeSet<Warning>,
    ) -> BTreeMap<IpAddr, WantedBinding> {
        let bindings = self.0.into_iter().map(|(ip, claim)| {
            if claim.macs.len() > 1 {
                let nodes = claim.claimants.into_iter().collect();
                warnings.insert(Warning::Conflict { ip, nodes });
                return (ip, WantedBinding::Keep);
            }
            let mac_if_known = claim.macs.first().copied().flatten();
            (
                ip,
                mac_if_known.map_or(WantedBinding::Keep, WantedBinding::Binding),
            )
        });
        bindings.collect()
    }
}
