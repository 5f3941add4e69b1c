//! The northbound rows that give a router a limit of its own (`Copp` and `Meter`, ovn-nb(5)).
//!
//! The router gets a copy of its control-plane policy in which ARP requests have another meter.
//! Both rows name the chassis, the router and the former policy, so that either one is enough to
//! remove the limit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{RATE, Routers};
use crate::{
    model::{constants::ARP_RESOLVE, rows::Table},
    ovsdb::{Clause, Datum, MonitorRequest, Operation, Row, Snapshot, TableRequest, Uuid},
};

const ROUTER: &str = Table::LogicalRouter.name();
const POLICY: &str = "Copp";
const METER: &str = "Meter";
/// The `external_ids` key that names the chassis whose agent owns a `Copp` or `Meter` row.
const CHASSIS: &str = "neighsteer-chassis";
const LIMITED: &str = "neighsteer-router";
const FORMER: &str = "neighsteer-former-copp";

/// The OVSDB monitor request for the northbound routers, `Copp` and `Meter` rows that [`difference`] needs.
#[must_use]
pub fn request() -> MonitorRequest {
    let policy = ["name", "meters", "external_ids"];
    MonitorRequest::new()
        .table(TableRequest::new(ROUTER, ["name", "copp"]))
        .table(TableRequest::new(POLICY, policy))
        .table(TableRequest::new(METER, ["name", "external_ids"]))
}

/// The next northbound transaction that adds or removes ARP rate limits of routers.
#[derive(Debug, Default)]
pub struct Difference {
    /// The transaction's operations; empty if the limits are as wanted.
    pub operations: Vec<Operation>,
    /// How many limits the transaction removes.
    pub removed: usize,
}

/// The next transaction towards a state in which exactly the `wanted` routers of a chassis have a
/// limit. Limits are removed first and added by a later transaction, because a new limit copies the
/// policy that its router gets back. A router whose ARP requests have no meter gets no limit.
pub fn difference(
    rows: &Snapshot,
    chassis: &str,
    wanted: &Routers,
    mut new_uuid: impl FnMut() -> Uuid,
) -> Difference {
    let is_ours = |row: &Row| external_id(row, CHASSIS).is_some_and(|owner| *owner == *chassis);
    let ours = |table| rows.rows(table).filter(|(_, row)| is_ours(row));
    let mut additions = Vec::new();
    let mut removals = Vec::new();

    // A policy of ours has the name of its meter.
    let mut kept = BTreeSet::new();
    for (router, row) in rows.rows(ROUTER) {
        if !wanted.contains(&name(row)) {
            continue;
        }
        let router_policies = row.uuids("copp").unwrap_or_default();
        match rows
            .rows(POLICY)
            .find(|(uuid, _)| router_policies.contains(uuid))
        {
            // A policy of ours without its meter is removed, and the next comparison recreates
            // both.
            Some((_, policy)) if is_ours(policy) => {
                let mut meters = ours(METER).map(|(_, meter)| name(meter));
                kept.extend(meters.find(|meter| *meter == name(policy)));
            }
            Some(former @ (_, policy)) if meters(policy).contains_key(ARP_RESOLVE) => {
                additions.extend(limit(router, former, chassis, [new_uuid(), new_uuid()]));
            }
            // This router's requests take nothing from a shared meter.
            _ => {}
        }
    }

    let mut removed = BTreeSet::new();
    for table in [POLICY, METER] {
        for (uuid, row) in ours(table).filter(|(_, row)| !kept.contains(&name(row))) {
            let former = external_id(row, FORMER)
                .and_then(|former| rows.rows(POLICY).find(|(_, policy)| name(policy) == former));
            let router = external_id(row, LIMITED).and_then(|uuid| uuid.parse().ok());
            if let (Some(router), Some((former, _))) = (router, former) {
                // The column is a weak reference: it is empty if another client has deleted our policy.
                let expected = if table == POLICY { Some(uuid) } else { None };
                let is_unchanged = Clause::equal("copp", Datum::set(expected));
                let router = Operation::update(ROUTER)
                    .by_uuid(router)
                    .filter(is_unchanged);
                removals.push(router.set("copp", former).into());
            }
            removals.push(Operation::delete(table).by_uuid(uuid).into());
            removed.insert(name(row));
        }
    }

    Difference {
        operations: if removals.is_empty() {
            additions
        } else {
            removals
        },
        removed: removed.len(),
    }
}

/// Builds the operations that give a router its own meter and a copy of its `former` policy.
fn limit(
    router: Uuid,
    (former, row): (Uuid, &Row),
    chassis: &str,
    [policy, band]: [Uuid; 2],
) -> [Operation; 4] {
    let name: Arc<str> = format!("neighsteer-{policy}").into();
    let mut meters = meters(row);
    meters.insert(ARP_RESOLVE.into(), Arc::clone(&name));
    let ids = [
        (CHASSIS, chassis.into()),
        (LIMITED, router.to_string().into()),
        (FORMER, self::name(row)),
    ];
    [
        Operation::insert("Meter_Band")
            .uuid(band)
            .set("action", "drop")
            .set("rate", i64::from(RATE))
            .into(),
        Operation::insert(METER)
            .set("name", &name)
            .set("unit", "pktps")
            .set("bands", band)
            .set("external_ids", Datum::map(ids.clone()))
            .into(),
        Operation::insert(POLICY)
            .uuid(policy)
            .set("name", name)
            .set("meters", Datum::map(meters))
            .set("external_ids", Datum::map(ids))
            .into(),
        // A policy that the router has got meanwhile stays.
        Operation::update(ROUTER)
            .by_uuid(router)
            .filter(Clause::equal("copp", former))
            .set("copp", policy)
            .into(),
    ]
}

/// The routers that use a `Copp` row written for `chassis`, and so have an ARP rate limit of their own.
#[must_use]
pub fn limited(rows: &Snapshot, chassis: &str) -> Routers {
    let policies = rows.rows(POLICY);
    let ours: BTreeSet<Uuid> = policies
        .filter(|(_, row)| external_id(row, CHASSIS).is_some_and(|owner| *owner == *chassis))
        .map(|(uuid, _)| uuid)
        .collect();
    let has_ours = |row: &Row| {
        let router_policies = row.uuids("copp").unwrap_or_default();
        router_policies.iter().any(|policy| ours.contains(policy))
    };
    rows.rows(ROUTER)
        .filter(|(_, row)| has_ours(row))
        .map(|(_, row)| name(row))
        .collect()
}

/// The meter names of a `Copp` row, by protocol.
fn meters(policy: &Row) -> BTreeMap<Arc<str>, Arc<str>> {
    policy.string_map("meters").unwrap_or_default()
}

fn name(row: &Row) -> Arc<str> {
    row.string("name").unwrap_or_default()
}

fn external_id(row: &Row, key: &str) -> Option<Arc<str>> {
    row.string_map("external_ids").ok()?.remove(key)
}
