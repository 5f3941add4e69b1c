//! Which nodes report which addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use serde::Serialize;

use super::warning::Warning;
use crate::ids::Mac;

/// What the followers' static bindings for an address should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Wanted {
    /// A row with this MAC at every follower.
    Binding(Mac),
    /// A node has the address, but its MAC is unknown, unconfirmed or in conflict: rows stay as they are.
    Keep,
}

/// For each address on one bridge's network, the nodes whose Node or `UplinkState` object lists it, and their MACs.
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

    /// Records that this node, `claimant`, also reports `ip`, so that the static bindings for `ip` stay as they are. Does
    /// nothing unless another node has reported `ip`.
    pub(super) fn contest(&mut self, ip: IpAddr, claimant: &Arc<str>) {
        if self.0.contains_key(&ip) {
            self.add(ip, None, claimant);
        }
    }

    /// Turns the claims into bindings. An address with conflicting MACs gets a warning and keeps
    /// its rows; nodes that agree on the MAC do not conflict.
    pub(super) fn settle(self, warnings: &mut BTreeSet<Warning>) -> BTreeMap<IpAddr, Wanted> {
        let settled = self.0.into_iter().map(|(ip, claim)| {
            if claim.macs.len() > 1 {
                let nodes = claim.claimants.into_iter().collect();
                warnings.insert(Warning::Conflict { ip, nodes });
                return (ip, Wanted::Keep);
            }
            let only = claim.macs.first().copied().flatten();
            (ip, only.map_or(Wanted::Keep, Wanted::Binding))
        });
        settled.collect()
    }
}
