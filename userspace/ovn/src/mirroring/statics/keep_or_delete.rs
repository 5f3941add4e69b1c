//! Decides whether a port's static bindings for one address are kept, inserted, replaced, or
//! deleted as stale.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

use super::{
    Mode, Owner, Reason, RowWrite, StaticRow, Treatment as RouterState,
    address_claims::WantedBinding,
    known_ports::{Key, PortId},
    wanted::BridgeBindings,
};
use crate::mirroring::writer::{HasUuid, Table};

/// The reason for deleting a row when the port has another one for the same address.
const DUPLICATE_ROW: Reason = Reason::Double;

/// The parts of a `Static_MAC_Binding` row that the agent stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoredRow {
    pub(crate) uuid: Uuid,
    /// The row's MAC; `None` if it cannot be parsed.
    pub(crate) mac: Option<Mac>,
    pub(crate) owner: Owner,
}

impl StoredRow {
    fn is_ours_with_mac(&self, mac: Mac) -> bool {
        self.owner == Owner::Ours && self.mac == Some(mac)
    }
}

impl HasUuid for StoredRow {
    fn uuid(&self) -> Uuid {
        self.uuid
    }
}

impl From<&StaticRow> for StoredRow {
    fn from(row: &StaticRow) -> Self {
        Self {
            uuid: row.uuid,
            mac: row.mac,
            owner: row.owner,
        }
    }
}

/// Returns the desired state for `ip` on a bridge, or `None` if its rows should be deleted. Returns
/// [`WantedBinding::Keep`] if the bridge's nodes are unknown.
pub(super) fn wanted_on_bridge(
    bridge: Option<&BridgeBindings>,
    ip: IpAddr,
) -> Option<WantedBinding> {
    bridge.map_or(Some(WantedBinding::Keep), |bridge| {
        bridge.bindings.get(&ip).copied()
    })
}

/// The action to take on our rows for one port and address. It is never applied to the internal
/// addresses in OVN-Kubernetes' masquerade subnets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// Leave the rows as they are.
    Leave,
    /// Keep one of our rows with this MAC and delete the rest. If another program has a row, delete
    /// all of ours.
    Ensure {
        mac: Mac,
        /// Whether to insert a row if the port has none.
        insert: bool,
    },
    /// Delete all our rows, for this reason.
    Remove(Reason),
}

/// Selects the rule for one port and address. `wanted_binding` is the result of `wanted_on_bridge`,
/// and `nodes_known` is false until a Node object has been read.
pub(super) const fn choose_rule(
    router_state: RouterState,
    mode: Mode,
    wanted_binding: Option<WantedBinding>,
    nodes_known: bool,
) -> Rule {
    match (router_state, mode, wanted_binding) {
        // The router is no longer a follower.
        (RouterState::Leaving, ..) => Rule::Remove(Reason::Leaving),
        (RouterState::Gone | RouterState::Recreated, ..) => Rule::Remove(Reason::Gone),
        (RouterState::Paused, ..) => Rule::Leave,
        (_, Mode::Withdraw, _) => Rule::Remove(Reason::Withdrawn),
        // The default network's router is the source, so it learns the nodes' MACs itself.
        (RouterState::DefaultSource, ..) if nodes_known => Rule::Remove(Reason::DefaultSource),
        (RouterState::DefaultSource, ..) | (_, _, Some(WantedBinding::Keep)) => Rule::Leave,
        (_, _, None) => Rule::Remove(Reason::NoNode),
        (RouterState::Follower, Mode::Write, Some(WantedBinding::Binding(mac))) => {
            Rule::Ensure { mac, insert: true }
        }
        // Otherwise, correct existing rows without adding new ones.
        (_, _, Some(WantedBinding::Binding(mac))) => Rule::Ensure { mac, insert: false },
    }
}

/// Returns the writes needed to apply `rule` to the rows for one port and address.
pub(super) fn writes_for_rule<'a>(
    rule: Rule,
    rows: impl Iterator<Item = &'a StoredRow> + Clone,
) -> Vec<(RowWrite, Reason)> {
    let delete = |row: &StoredRow, reason| (RowWrite::Delete { uuid: row.uuid }, reason);
    let ours = rows.clone().filter(|row| row.owner != Owner::Foreign);
    let delete_all = |reason| ours.clone().map(|row| delete(row, reason)).collect();
    let (mac, may_insert) = match rule {
        Rule::Leave => return Vec::new(),
        Rule::Remove(reason) => return delete_all(reason),
        Rule::Ensure { mac, insert } => (mac, insert),
    };

    // Another program also has a row for this address. OVN could pick either one, so delete ours.
    if rows.clone().any(|row| row.owner == Owner::Foreign) {
        return delete_all(DUPLICATE_ROW);
    }

    // Keep the correct row, or replace an incorrect one. All further rows are duplicates.
    let correct_row = ours.clone().find(|row| row.is_ours_with_mac(mac));
    let Some(primary_row) = correct_row.or_else(|| ours.clone().next()) else {
        return if may_insert {
            vec![(RowWrite::Insert { mac }, Reason::Missing)]
        } else {
            Vec::new()
        };
    };
    let mut writes: Vec<_> = ours
        .clone()
        .filter(|row| row.uuid != primary_row.uuid)
        .map(|row| delete(row, DUPLICATE_ROW))
        .collect();
    if correct_row.is_none() {
        let reason = if primary_row.mac == Some(mac) {
            // The MAC is right, but an earlier release wrote the row without our ownership mark.
            Reason::Unmarked
        } else {
            Reason::WrongMac
        };
        writes.extend([
            delete(primary_row, reason),
            (RowWrite::Insert { mac }, reason),
        ]);
    }
    writes
}

/// Whether the monitored rows already contain the result of a write.
pub(super) fn is_applied(table: &Table<PortId, StoredRow>, key: Key, write: &RowWrite) -> bool {
    match write {
        RowWrite::Insert { mac } => table
            .rows_at(key.port, key.ip)
            .any(|row| row.is_ours_with_mac(*mac)),
        RowWrite::Delete { uuid } => table
            .find(*uuid)
            .is_none_or(|(port, ip, _)| (port, ip) != (key.port, key.ip)),
    }
}
