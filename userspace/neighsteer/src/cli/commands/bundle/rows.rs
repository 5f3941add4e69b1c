//! Adds rows from the Open vSwitch, northbound and southbound databases to a bundle.

use std::{collections::BTreeSet, sync::Arc};

use neighsteer_ovn::node_checks::Meters;
use tokio::time::sleep;

use super::add_part::{Content, add, reason};
use crate::{
    agent::{
        Connection,
        db::connect::{
            MAC_BINDING, MAC_BINDING_COLUMNS, STATIC_MAC_BINDING, STATIC_MAC_BINDING_COLUMNS,
        },
        dpu::representors::{HostSide, read_and_rebuild},
        model::Model,
    },
    cli::{
        bundle::{Bundle, parts},
        client::{live, source::Source},
        commands::bindings,
    },
    gateway::Northbound,
    ovsdb::Change,
    rows::Database,
};

/// Size limit for each binding table in a bundle, roughly 100,000 rows. When run in the pod, this
/// command shares the agent's memory limit.
const MAX_BINDINGS_BYTES: usize = 24 << 20;
/// Target number of rows per database request, to bound memory use.
const ROWS_PER_REQUEST: usize = 20_000;

/// A table of MAC bindings: its database, its name and its recorded columns.
struct BindingTable {
    database: Database,
    name: &'static str,
    columns: &'static [&'static str],
}

const LEARNT: BindingTable = BindingTable {
    database: Database::Southbound,
    name: MAC_BINDING,
    columns: &MAC_BINDING_COLUMNS,
};
const STATIC: BindingTable = BindingTable {
    database: Database::Northbound,
    name: STATIC_MAC_BINDING,
    columns: &STATIC_MAC_BINDING_COLUMNS,
};

/// Adds rows from all three databases to the bundle, and returns a model built from the ones that
/// responded.
pub(super) async fn record(bundle: &mut Bundle, connection: &Connection) -> Model {
    let mut model = Model::default();
    let encode = |changes: Vec<Change>| parts::encode_rows(&changes).map_err(reason);
    let read_result =
        |bundle: &Bundle, database| match bundle.manifest.missing.get(parts::database(database)) {
            Some(reason) => Err(reason.clone()),
            None => Ok(()),
        };
    for database in live::DATABASES {
        // The other two databases need the chassis name from `Open_vSwitch`.
        let changes = match read_result(bundle, Database::OpenVSwitch) {
            Ok(()) => live::fetch_all_chassis(connection, &model, database)
                .await
                .map_err(reason),
            Err(reason) => Err(reason),
        };
        model.apply(changes.as_deref().unwrap_or_default());
        add(bundle, parts::database(database), changes.and_then(encode));
    }
    let mut host = HostSide::of(&connection.host);
    if let Err(error) = read_and_rebuild(&mut model, host.as_mut()).await {
        tracing::warn!(%error, "cannot read the representors");
    }

    let northbound = read_result(bundle, Database::Northbound);
    let read_northbound = async |request| {
        northbound.clone()?;
        let changes = live::fetch(connection, &model, Database::Northbound, request).await;
        encode(changes.map_err(reason)?)
    };
    add(
        bundle,
        parts::ROUTING,
        read_northbound(Northbound::request()).await,
    );
    add(
        bundle,
        parts::METERS,
        read_northbound(Meters::request()).await,
    );

    let statics = async {
        northbound.clone()?;
        let left_out = &mut bundle.manifest.static_bindings_left_out;
        read_router_rows(connection, &model, STATIC, left_out).await
    }
    .await;
    add(bundle, parts::STATIC_BINDINGS, statics);

    let learnt = async {
        northbound.and(read_result(bundle, Database::Southbound))?;
        let left_out = &mut bundle.manifest.bindings_left_out;
        read_router_rows(connection, &model, LEARNT, left_out).await
    }
    .await;
    add(bundle, parts::BINDINGS, learnt);
    model
}

/// If a follower's `MAC_Binding` row differs from the source's, waits 4 s and adds a second copy of
/// the rows to the bundle: the mirror's write may have been in flight.
pub(super) async fn record_later(bundle: Bundle, connection: &Connection, model: &Model) -> Bundle {
    let bundle = Arc::new(bundle);
    let differs = bindings::has_differences(&Source::from(Arc::clone(&bundle))).await;
    let mut bundle = Arc::unwrap_or_clone(bundle);
    if differs {
        sleep(bindings::IN_FLIGHT_TIMEOUT).await;
        let left_out = &mut bundle.manifest.bindings_left_out;
        let later = read_router_rows(connection, model, LEARNT, left_out).await;
        add(&mut bundle, parts::LATER_BINDINGS, later);
    }
    bundle
}

/// Reads and encodes one table's rows for all gateway routers, starting with the sources. If the
/// size limit would be exceeded, stops and adds the remaining external ports to `left_out`.
async fn read_router_rows(
    connection: &Connection,
    model: &Model,
    table: BindingTable,
    left_out: &mut BTreeSet<Arc<str>>,
) -> Content {
    let groups = model.topology().groups.iter();
    let followers = groups.clone().flat_map(|group| &group.followers);
    let routers = groups.map(|group| &group.source).chain(followers);
    let ports: Vec<_> = routers.map(|router| &router.external_port).collect();

    let mut bytes = Vec::new();
    let mut rest = &*ports;
    let mut batch_size = 2;
    while let Some((batch, later)) = rest.split_at_checked(batch_size.min(rest.len()))
        && !batch.is_empty()
    {
        let request = live::request_for_ports(
            table.name,
            table.columns.iter().copied(),
            batch.iter().copied(),
        );
        let changes = live::fetch(connection, model, table.database, request)
            .await
            .map_err(reason)?;
        let rows = parts::encode_rows(&changes).map_err(reason)?;
        if bytes.len() + rows.len() > MAX_BINDINGS_BYTES {
            left_out.extend(rest.iter().copied().cloned());
            break;
        }
        bytes.extend(rows);
        // Size the next batch assuming that the remaining routers have a similar number of rows.
        let rows_per_port = changes.len().div_ceil(batch.len()).max(1);
        rest = later;
        batch_size = (ROWS_PER_REQUEST / rows_per_port).clamp(1, 100);
    }
    Ok(bytes)
}
