//! Manages the northbound `Copp` and `Meter` rows that implement per-router ARP rate limits. See
//! ovn-nb(5).
//!
//! To limit a router, we copy its control-plane policy (its `Copp` row) and point ARP requests at a
//! dedicated meter.
//!
//! Both new rows record the chassis, the router and the original policy, so either one is enough to
//! undo the change.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_ovsdb::{
    snapshot::Snapshot,
    value::{Datum, Row, Uuid},
    wire::{
        condition::Clause,
        monitor::{MonitorRequest, TableRequest},
        operation::Operation,
    },
};

use super::{RATE, Routers};
use crate::model::{constants::ARP_RESOLVE, rows::monitored::Table};

const ROUTER: &str = Table::LogicalRouter.name();
const POLICY: &str = "Copp";
const METER: &str = "Meter";
/// The `external_ids` key that records which chassis owns a `Copp` or `Meter` row.
const CHASSIS_KEY: &str = "neighsteer-chassis";
const ROUTER_KEY: &str = "neighsteer-router";
const ORIGINAL_POLICY_KEY: &str = "neighsteer-former-copp";

/// The OVSDB monitor request for the northbound routers, `Copp` and `Meter` rows that
/// [`difference`] needs.
#[must_use]
pub fn request() -> MonitorRequest {
    let policy_columns = ["name", "meters", "external_ids"];
    MonitorRequest::new()
        .table(TableRequest::new(ROUTER, ["name", "copp"]))
        .table(TableRequest::new(POLICY, policy_columns))
        .table(TableRequest::new(METER, ["name", "external_ids"]))
}

/// A northbound transaction that adds or removes per-router ARP rate limits.
#[derive(Debug, Default)]
pub struct Difference {
    /// The operations to run. Empty if the limits are already up to date.
    pub operations: Vec<Operation>,
    /// How many limits the transaction removes.
    pub removed: usize,
}

/// Computes the next transaction needed so that only the `wanted` routers on `chassis` are
/// rate-limited.
///
/// Additions are deferred until all removals have committed, because a new limit has to copy the
/// router's restored policy. Routers with unmetered ARP requests are never limited.
pub fn difference(
    rows: &Snapshot,
    chassis: &str,
    wanted: &Routers,
    mut new_uuid: impl FnMut() -> Uuid,
) -> Difference {
    let is_ours = |row: &Row| is_owned_by(row, chassis);
    let our_rows = |table| rows.rows(table).filter(|(_, row)| is_ours(row));
    let mut additions = Vec::new();
    let mut removals = Vec::new();

    // Keep or add a limit for each wanted router. A limit's policy and meter share one name.
    let mut kept_names = BTreeSet::new();
    for (router, row) in rows.rows(ROUTER) {
        if !wanted.contains(&name(row)) {
            continue;
        }
        let router_policies = row.uuids("copp").unwrap_or_default();
        let current_policy = rows
            .rows(POLICY)
            .find(|(uuid, _)| router_policies.contains(uuid));
        match current_policy {
            // A policy that has lost its meter is removed below. The next call recreates both.
            Some((_, policy)) if is_ours(policy) => {
                let has_meter = our_rows(METER).any(|(_, meter)| name(meter) == name(policy));
                if has_meter {
                    kept_names.insert(name(policy));
                }
            }
            Some((original, policy)) if meters(policy).contains_key(ARP_RESOLVE) => {
                let new_policy = new_uuid();
                let new_band = new_uuid();
                additions.extend(limit_operations(
                    router, original, policy, chassis, new_policy, new_band,
                ));
            }
            // This router's requests do not use a shared meter.
            _ => {}
        }
    }

    // Delete our remaining rows, and restore each router's original policy.
    let mut removed_names = BTreeSet::new();
    for table in [POLICY, METER] {
        for (uuid, row) in our_rows(table).filter(|(_, row)| !kept_names.contains(&name(row))) {
            // `copp` is a weak reference, so it is empty if another client deleted our policy.
            let expected_policy = if table == POLICY { Some(uuid) } else { None };
            if let Some(restore) = restore_operation(rows, row, expected_policy) {
                removals.push(restore);
            }
            removals.push(Operation::delete(table).by_uuid(uuid).into());
            removed_names.insert(name(row));
        }
    }

    Difference {
        operations: if removals.is_empty() {
            additions
        } else {
            removals
        },
        removed: removed_names.len(),
    }
}

/// Builds the update that gives a router back the original policy recorded in `our_row`. It only
/// takes effect if the router still has `expected_policy`. Returns `None` if the record is invalid
/// or the original policy no longer exists.
fn restore_operation(
    rows: &Snapshot,
    our_row: &Row,
    expected_policy: Option<Uuid>,
) -> Option<Operation> {
    let original_name = external_id(our_row, ORIGINAL_POLICY_KEY)?;
    let (original, _) = rows
        .rows(POLICY)
        .find(|(_, policy)| name(policy) == original_name)?;
    let router: Uuid = external_id(our_row, ROUTER_KEY)?.parse().ok()?;
    let is_unchanged = Clause::equal("copp", Datum::set(expected_policy));
    let restore = Operation::update(ROUTER)
        .by_uuid(router)
        .filter(is_unchanged)
        .set("copp", original);
    Some(restore.into())
}

/// Builds the operations that switch a router to a dedicated meter and a copy of its `original`
/// policy.
fn limit_operations(
    router: Uuid,
    original: Uuid,
    original_row: &Row,
    chassis: &str,
    new_policy: Uuid,
    new_band: Uuid,
) -> [Operation; 4] {
    let new_name: Arc<str> = format!("neighsteer-{new_policy}").into();
    let mut meters = meters(original_row);
    meters.insert(ARP_RESOLVE.into(), Arc::clone(&new_name));
    let ids = [
        (CHASSIS_KEY, chassis.into()),
        (ROUTER_KEY, router.to_string().into()),
        (ORIGINAL_POLICY_KEY, name(original_row)),
    ];
    [
        Operation::insert("Meter_Band")
            .uuid(new_band)
            .set("action", "drop")
            .set("rate", i64::from(RATE))
            .into(),
        Operation::insert(METER)
            .set("name", &new_name)
            .set("unit", "pktps")
            .set("bands", new_band)
            .set("external_ids", Datum::map(ids.clone()))
            .into(),
        Operation::insert(POLICY)
            .uuid(new_policy)
            .set("name", new_name)
            .set("meters", Datum::map(meters))
            .set("external_ids", Datum::map(ids))
            .into(),
        // Leave the router unchanged if its policy was replaced concurrently.
        Operation::update(ROUTER)
            .by_uuid(router)
            .filter(Clause::equal("copp", original))
            .set("copp", new_policy)
            .into(),
    ]
}

/// Returns the routers that are currently rate-limited, i.e. that use a `Copp` row owned by
/// `chassis`.
#[must_use]
pub fn limited(rows: &Snapshot, chassis: &str) -> Routers {
    let ours: BTreeSet<Uuid> = rows
        .rows(POLICY)
        .filter(|(_, row)| is_owned_by(row, chassis))
        .map(|(uuid, _)| uuid)
        .collect();
    let uses_our_policy = |row: &Row| {
        row.uuids("copp")
            .unwrap_or_default()
            .iter()
            .any(|policy| ours.contains(policy))
    };
    rows.rows(ROUTER)
        .filter(|(_, row)| uses_our_policy(row))
        .map(|(_, row)| name(row))
        .collect()
}

/// Returns a `Copp` row's meter names, keyed by protocol.
fn meters(policy: &Row) -> BTreeMap<Arc<str>, Arc<str>> {
    policy.string_map("meters").unwrap_or_default()
}

fn is_owned_by(row: &Row, chassis: &str) -> bool {
    external_id(row, CHASSIS_KEY).as_deref() == Some(chassis)
}

fn name(row: &Row) -> Arc<str> {
    row.string("name").unwrap_or_default()
}

fn external_id(row: &Row, key: &str) -> Option<Arc<str>> {
    row.string_map("external_ids").ok()?.remove(key)
}
