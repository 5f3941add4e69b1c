//! One-shot queries against the node's OVS and OVN databases, for commands that don't need to watch
//! for changes.

use std::{net::IpAddr, sync::Arc};

use anyhow::Context as _;
use neighsteer_openflow::unixctl::{UnixCtl, UnixCtlSession};
use neighsteer_ovn::{
    mirroring::{
        mirror::{BindingRow, COLUMNS as MAC_BINDING_COLUMNS, GroupMembers, TABLE as MAC_BINDING},
        statics::{COLUMNS as STATIC_MAC_BINDING_COLUMNS, StaticRow, TABLE as STATIC_MAC_BINDING},
    },
    model::{
        constants::SYSTEM_ID_KEY,
        gateway::Northbound,
        rows::{
            StringMap,
            monitored::{Database, Table, monitored as request},
        },
    },
};
use neighsteer_ovsdb::{
    cache::Change,
    options::Options,
    remote::Remote,
    snapshot::Snapshot,
    wire::{
        condition::Clause,
        monitor::{MonitorCondition, MonitorRequest, TableRequest},
    },
};

use crate::{
    agent::{
        config::{Connection, with_alternative_sockets},
        dpu::representors::{self, HostSide},
        host_ports,
        mode::{ModeError, NodeMode},
        model::Model,
    },
    cli::databases::{DATABASES, TIMEOUT, external_id},
};

/// Context for database errors that points the user to the flags for the database addresses.
const DATABASE_ERROR_CONTEXT: &str =
    "cannot read this node's databases (--ovs-db, --ovn-nb, --ovn-sb)";

/// Reads all three databases, and groups this chassis' gateway routers by bridge.
pub(crate) async fn model(connection: &Connection) -> anyhow::Result<Model> {
    model_up_to(Database::Southbound, connection)
        .await
        .context(DATABASE_ERROR_CONTEXT)
}

/// Like [`model`], but stops after reading `last` in [`DATABASES`]. Groups require the northbound
/// database, and router datapaths require the southbound database.
pub(crate) async fn model_up_to(last: Database, connection: &Connection) -> anyhow::Result<Model> {
    read_model(last, connection, |_| {}).await
}

/// Like [`model`], but includes routers on other chassis, which the topology lists as skipped.
pub(crate) async fn model_of_every_chassis(connection: &Connection) -> anyhow::Result<Model> {
    read_model(Database::Southbound, connection, include_all_routers)
        .await
        .context(DATABASE_ERROR_CONTEXT)
}

/// Fetches the rows that [`model_of_every_chassis`] needs from one database. `model` must already
/// contain the rows from the preceding [`DATABASES`].
pub(crate) async fn fetch_all_chassis(
    connection: &Connection,
    model: &Model,
    database: Database,
) -> anyhow::Result<Vec<Change>> {
    let mut request = chassis_request(model, database)?;
    include_all_routers(&mut request);
    fetch(connection, model, database, request).await
}

fn include_all_routers(request: &mut MonitorRequest) {
    for table in &mut request.tables {
        if &*table.table == Table::LogicalRouter.name() {
            table.condition = MonitorCondition::Every;
        }
    }
}

fn chassis_request(model: &Model, database: Database) -> anyhow::Result<MonitorRequest> {
    let chassis = match database {
        // This database provides the chassis name, and its request needs none.
        Database::OpenVSwitch => "".into(),
        _ => external_id(model, SYSTEM_ID_KEY)?,
    };
    Ok(request(database, &chassis))
}

async fn read_model(
    last: Database,
    connection: &Connection,
    adjust_request: impl Fn(&mut MonitorRequest),
) -> anyhow::Result<Model> {
    let mut model = Model::default();
    for database in DATABASES {
        let mut request = chassis_request(&model, database)?;
        adjust_request(&mut request);
        model.apply(&fetch(connection, &model, database, request).await?);
        if database == last {
            break;
        }
    }
    // On a DPU the host is behind a representor.
    representors::read_and_rebuild(&mut model, HostSide::from_config(&connection.host).as_mut())
        .await?;
    host_ports::read_missing(&mut model, &connection.ovs_run_directory).await;
    Ok(model)
}

/// Connects to the control socket of ovs-vswitchd.
pub(crate) async fn control(connection: &Connection) -> anyhow::Result<UnixCtlSession> {
    let socket = UnixCtl::for_vswitchd(&connection.ovs_run_directory)?;
    Ok(socket.connect().await?)
}

/// Fetches a consistent snapshot of the requested rows.
pub(crate) async fn fetch(
    connection: &Connection,
    model: &Model,
    database: Database,
    request: MonitorRequest,
) -> anyhow::Result<Vec<Change>> {
    if connection.host.mode == NodeMode::DpuHost {
        return Err(ModeError::NoDatabase.into());
    }
    let remotes = match (database, &connection.southbound) {
        (Database::OpenVSwitch, _) => connection.ovs.clone(),
        (Database::Northbound, _) => connection.northbound.clone(),
        (Database::Southbound, Some(remotes)) => remotes.clone(),
        (Database::Southbound, None) => {
            let advice = "external_ids:ovn-remote has no usable address for the southbound \
                 database: use --ovn-sb";
            let remotes = Remote::parse_list(&external_id(model, "ovn-remote").context(advice)?);
            with_alternative_sockets(remotes.context(advice)?, &connection.ovs_run_directory)
        }
    };
    let snapshot = Snapshot::fetch_with(Options {
        connect_timeout: TIMEOUT,
        tls: connection.tls.clone(),
        ..Options::new(remotes, database.name(), request)
    })
    .await?;
    let changes = snapshot.tables.into_iter().flat_map(|(table, rows)| {
        rows.into_iter().map(move |(uuid, row)| Change {
            table: Arc::clone(&table),
            uuid,
            old: None,
            new: Some(row),
        })
    });
    Ok(changes.collect())
}

/// A request for the rows of `table` whose `logical_port` is one of `ports`.
pub(crate) fn request_for_ports<'a>(
    table: &str,
    columns: impl IntoIterator<Item = &'a str>,
    ports: impl Iterator<Item = &'a Arc<str>>,
) -> MonitorRequest {
    let clauses = ports.map(|port| Clause::equal("logical_port", &**port));
    let condition = MonitorCondition::AnyOf(clauses.collect());
    MonitorRequest::new().table(TableRequest::new(table, columns).filter(condition))
}

/// Reads the zone's routes, policies, pods and services.
pub(crate) async fn northbound(
    connection: &Connection,
    model: &Model,
) -> anyhow::Result<Northbound> {
    let mut northbound = Northbound::default();
    let changes = fetch(
        connection,
        model,
        Database::Northbound,
        Northbound::request(),
    )
    .await?;
    for change in changes {
        if let Some(row) = &change.new {
            northbound.insert(&change.table, change.uuid, row);
        }
    }
    Ok(northbound)
}

/// The VLAN ID (`tag`) of an Open vSwitch access port; `None` if the port has no tag.
pub(crate) async fn access_vlan(
    connection: &Connection,
    model: &Model,
    port: &str,
) -> anyhow::Result<Option<u16>> {
    let has_name = MonitorCondition::AnyOf(vec![Clause::equal("name", port)]);
    let request = MonitorRequest::new()
        .table(TableRequest::new(Table::Port.name(), ["tag"]).filter(has_name));
    let ports = fetch(connection, model, Database::OpenVSwitch, request).await?;
    let tag = ports
        .iter()
        .find_map(|port| port.new.as_ref()?.optional_integer("tag").ok()?);
    Ok(tag
        .and_then(|tag| u16::try_from(tag).ok())
        .filter(|tag| *tag != 0))
}

/// Reads the `Static_MAC_Binding` rows for the given ports.
pub(crate) async fn static_rows<'a>(
    connection: &Connection,
    model: &Model,
    ports: impl Iterator<Item = &'a Arc<str>>,
) -> anyhow::Result<Vec<StaticRow>> {
    let request = request_for_ports(STATIC_MAC_BINDING, STATIC_MAC_BINDING_COLUMNS, ports);
    let changes = fetch(connection, model, Database::Northbound, request).await?;
    let rows = changes
        .iter()
        .filter_map(|change| StaticRow::parse(change.uuid, change.new.as_ref()?).ok());
    Ok(rows.collect())
}

/// Reads the `MAC_Binding` rows for all routers in `groups`. Malformed rows are skipped, as are
/// IPv6 rows on a DPU.
pub(crate) async fn binding_rows<'a>(
    connection: &Connection,
    model: &Model,
    groups: impl IntoIterator<Item = &'a GroupMembers>,
) -> anyhow::Result<Vec<BindingRow>> {
    let ports = groups
        .into_iter()
        .flat_map(|group| group.source.iter().chain(&group.followers))
        .map(|member| &member.port);
    let request = request_for_ports(MAC_BINDING, MAC_BINDING_COLUMNS, ports);
    let changes = fetch(connection, model, Database::Southbound, request).await?;
    // Match the mirror, which ignores rows without an address, and ignores IPv6 on a DPU.
    let ipv4_only = connection.host.mode == NodeMode::Dpu;
    let rows = changes
        .iter()
        .filter_map(|change| BindingRow::parse(change.uuid, change.new.as_ref()?).ok());
    Ok(rows.filter(|row| !ipv4_only || row.ip.is_ipv4()).collect())
}

/// Reads every router's `MAC_Binding` rows for `address`, skipping malformed rows.
pub(crate) async fn binding_rows_for(
    connection: &Connection,
    model: &Model,
    address: IpAddr,
) -> anyhow::Result<Vec<BindingRow>> {
    let condition = MonitorCondition::AnyOf(vec![Clause::equal("ip", &*address.to_string())]);
    let table = TableRequest::new(MAC_BINDING, MAC_BINDING_COLUMNS).filter(condition);
    let request = MonitorRequest::new().table(table);
    let changes = fetch(connection, model, Database::Southbound, request).await?;
    let rows = changes
        .iter()
        .filter_map(|change| BindingRow::parse(change.uuid, change.new.as_ref()?).ok());
    Ok(rows.collect())
}

/// The `options` of `NB_Global`, and northd's copy of them in `SB_Global`.
pub(crate) struct ZoneOptions {
    pub(crate) northbound: StringMap,
    pub(crate) southbound: StringMap,
}

/// Reads the global options from both OVN databases.
pub(crate) async fn zone_options(
    connection: &Connection,
    model: &Model,
) -> anyhow::Result<ZoneOptions> {
    let read = async |database, table| {
        let request = MonitorRequest::new().table(TableRequest::new(table, ["options"]));
        let rows = fetch(connection, model, database, request).await?;
        let row = rows.first().and_then(|change| change.new.as_ref());
        let options = row.map(|row| row.string_map("options")).transpose()?;
        anyhow::Ok(options.unwrap_or_default())
    };
    Ok(ZoneOptions {
        northbound: read(Database::Northbound, "NB_Global").await?,
        southbound: read(Database::Southbound, "SB_Global").await?,
    })
}
