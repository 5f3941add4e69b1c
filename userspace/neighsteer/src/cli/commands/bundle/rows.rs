//! Adds rows from the Open vSwitch, northbound and southbound databases to a bundle.

use std::{collections::BTreeSet, sync::Arc};

use neighsteer_diagnosis::node_checks::Meters;
use neighsteer_ovn::{
    mirroring::{
        mirror::{COLUMNS as MAC_BINDING_COLUMNS, TABLE as MAC_BINDING},
        statics::{COLUMNS as STATIC_MAC_BINDING_COLUMNS, TABLE as STATIC_MAC_BINDING},
    },
    model::{gateway::Northbound, rows::monitored::Database},
};
use neighsteer_ovsdb::cache::Change;
use tokio::time::sleep;

use super::add_part::{Content, add_part, describe_error};
use crate::{
    agent::{
        config::Connection,
        dpu::representors::{HostSide, read_and_rebuild},
        host_ports,
        model::Model,
    },
    cli::{
        bundle::{Bundle, parts},
        client::{live, source::Source},
        commands::bindings,
    },
};

/// Size limit for each binding table in a bundle, roughly 100,000 rows. When run in the pod, this
/// command shares the agent's memory limit.
const MAX_BINDINGS_BYTES: usize = 24 << 20;
/// Target number of rows per database request, to bound memory use.
const ROWS_PER_REQUEST: usize = 20_000;
/// The first request is small, since the number of rows per router port is not known yet.
const FIRST_BATCH_PORTS: usize = 2;
const MAX_BATCH_PORTS: usize = 100;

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
    let encode = |changes: Vec<Change>| parts::encode_rows(&changes).map_err(describe_error);
    // Returns the earlier error if a database has already failed, so that it is not queried again.
    let ensure_recorded =
        |bundle: &Bundle, database| match bundle.manifest.missing.get(parts::database(database)) {
            Some(reason) => Err(reason.clone()),
            None => Ok(()),
        };
    for database in crate::cli::databases::DATABASES {
        // The other two databases need the chassis name from `Open_vSwitch`.
        let changes = match ensure_recorded(bundle, Database::OpenVSwitch) {
            Ok(()) => live::fetch_all_chassis(connection, &model, database)
                .await
                .map_err(describe_error),
            Err(reason) => Err(reason),
        };
        model.apply(changes.as_deref().unwrap_or_default());
        add_part(bundle, parts::database(database), changes.and_then(encode));
    }
    let mut dpu_host = HostSide::from_config(&connection.host);
    if let Err(error) = read_and_rebuild(&mut model, dpu_host.as_mut()).await {
        tracing::warn!(%error, "cannot read the representors");
    }
    host_ports::read_missing(&mut model, &connection.ovs_run_directory).await;

    let northbound_result = ensure_recorded(bundle, Database::Northbound);
    let read_northbound = async |request| {
        northbound_result.clone()?;
        let changes = live::fetch(connection, &model, Database::Northbound, request).await;
        encode(changes.map_err(describe_error)?)
    };
    add_part(
        bundle,
        parts::ROUTING,
        read_northbound(Northbound::request()).await,
    );
    add_part(
        bundle,
        parts::METERS,
        read_northbound(Meters::request()).await,
    );

    // In these blocks, `?` fails only the one part of the bundle.
    let static_rows = async {
        northbound_result.clone()?;
        let omitted_ports = &mut bundle.manifest.static_bindings_left_out;
        read_router_rows(connection, &model, STATIC, omitted_ports).await
    }
    .await;
    add_part(bundle, parts::STATIC_BINDINGS, static_rows);

    let learnt_rows = async {
        northbound_result?;
        ensure_recorded(bundle, Database::Southbound)?;
        let omitted_ports = &mut bundle.manifest.bindings_left_out;
        read_router_rows(connection, &model, LEARNT, omitted_ports).await
    }
    .await;
    add_part(bundle, parts::BINDINGS, learnt_rows);
    model
}

/// If a follower's `MAC_Binding` row differs from the source's, waits 4 s and adds a second copy of
/// the rows to the bundle: the mirror's write may have been in flight.
pub(super) async fn record_again_if_unsynced(
    bundle: Bundle,
    connection: &Connection,
    model: &Model,
) -> Bundle {
    // `Source` needs shared ownership of the bundle for the duration of the comparison.
    let bundle = Arc::new(bundle);
    let differs = bindings::has_differences(&Source::from(Arc::clone(&bundle))).await;
    let mut bundle = Arc::unwrap_or_clone(bundle);
    if differs {
        sleep(bindings::IN_FLIGHT_TIMEOUT).await;
        let omitted_ports = &mut bundle.manifest.bindings_left_out;
        let later = read_router_rows(connection, model, LEARNT, omitted_ports).await;
        add_part(&mut bundle, parts::LATER_BINDINGS, later);
    }
    bundle
}

/// Reads and encodes one table's rows for all gateway routers, starting with the sources. If the
/// size limit would be exceeded, stops and adds the remaining external ports to `omitted_ports`.
async fn read_router_rows(
    connection: &Connection,
    model: &Model,
    table: BindingTable,
    omitted_ports: &mut BTreeSet<Arc<str>>,
) -> Content {
    let groups = model.topology().groups.iter();
    let followers = groups.clone().flat_map(|group| &group.followers);
    let routers = groups.map(|group| &group.source).chain(followers);
    let ports: Vec<_> = routers.map(|router| &router.external_port).collect();

    let mut bytes = Vec::new();
    let mut remaining_ports = &*ports;
    let mut batch_size = FIRST_BATCH_PORTS;
    while !remaining_ports.is_empty() {
        let (batch, rest) = remaining_ports.split_at(batch_size.min(remaining_ports.len()));
        let request = live::request_for_ports(
            table.name,
            table.columns.iter().copied(),
            batch.iter().copied(),
        );
        let changes = live::fetch(connection, model, table.database, request)
            .await
            .map_err(describe_error)?;
        let rows = parts::encode_rows(&changes).map_err(describe_error)?;
        if bytes.len() + rows.len() > MAX_BINDINGS_BYTES {
            omitted_ports.extend(remaining_ports.iter().copied().cloned());
            break;
        }
        bytes.extend(rows);
        // Size the next batch assuming that the remaining routers have a similar number of rows.
        let rows_per_port = changes.len().div_ceil(batch.len()).max(1);
        remaining_ports = rest;
        batch_size = (ROWS_PER_REQUEST / rows_per_port).clamp(1, MAX_BATCH_PORTS);
    }
    Ok(bytes)
}
