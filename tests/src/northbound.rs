//! Helpers for populating a standalone northbound database with gateway routers, router ports and
//! static bindings, without running OVN.

use std::{sync::Arc, time::Duration};

use neighsteer_ovn::mirroring::statics::{
    COLUMNS as STATIC_MAC_BINDING_COLUMNS, TABLE as STATIC_MAC_BINDING,
};
use neighsteer_ovsdb::{
    client::Client,
    options::Options,
    remote::Remote,
    value::{Datum, Uuid},
    wire::{
        monitor::{MonitorCondition, MonitorRequest, TableRequest},
        operation::Operation,
    },
};

use crate::{mirroring::follower_port, southbound::wait_for_snapshot};

/// The gateway router for a user-defined network.
#[derive(Clone, Debug)]
pub struct Gateway {
    /// The row in `Logical_Router`. Deleting it also deletes the port.
    pub router: Uuid,
    /// The external port's row in `Logical_Router_Port`.
    pub port_row: Uuid,
    /// The external port's name.
    pub port: Arc<str>,
}

/// Returns client options that monitor only the static bindings matching `condition`.
#[must_use]
pub(crate) fn options(remotes: Vec<Remote>, condition: MonitorCondition) -> Options {
    let rows = TableRequest::new(STATIC_MAC_BINDING, STATIC_MAC_BINDING_COLUMNS).filter(condition);
    Options {
        transact_timeout: Duration::from_secs(60),
        ..Options::new(remotes, "OVN_Northbound", MonitorRequest::new().table(rows))
    }
}

/// Connects a write-only client.
///
/// # Errors
/// If the server does not respond.
pub async fn writer(remote: Remote) -> anyhow::Result<Client> {
    let no_rows = MonitorCondition::AnyOf(Vec::new());
    let (client, mut monitor, driver) = Client::connect(options(vec![remote], no_rows));
    tokio::spawn(driver.run());
    wait_for_snapshot(&mut monitor).await?;
    Ok(client)
}

/// Inserts `count` gateway routers, numbered from 1.
///
/// # Errors
/// If the transaction fails.
pub async fn create_gateways(client: &Client, count: usize) -> anyhow::Result<Vec<Gateway>> {
    let gateways: Vec<Gateway> = (1..=count)
        .map(|number| Gateway {
            router: Uuid::random(),
            port_row: Uuid::random(),
            port: follower_port(number).into(),
        })
        .collect();
    let inserts: Vec<Operation> = gateways.iter().flat_map(insert_gateway).collect();
    client.transact(&inserts).await?;
    Ok(gateways)
}

/// Builds the operations that insert a gateway router and its port.
#[must_use]
pub fn insert_gateway(gateway: &Gateway) -> [Operation; 2] {
    let port = Operation::insert("Logical_Router_Port")
        .uuid(gateway.port_row)
        .set("name", &*gateway.port)
        .set("mac", "02:00:00:00:00:02")
        .set("networks", Datum::set(["172.18.0.2/16"]));
    let router = Operation::insert("Logical_Router")
        .uuid(gateway.router)
        .set("name", &*gateway.port)
        .set("ports", Datum::set([gateway.port_row]));
    [port.into(), router.into()]
}

/// Builds an operation that deletes a gateway router along with its port.
#[must_use]
pub fn delete_gateway(gateway: &Gateway) -> Operation {
    Operation::delete("Logical_Router")
        .by_uuid(gateway.router)
        .into()
}

/// Builds an operation that inserts a static binding.
#[must_use]
pub fn insert_static_binding(
    port: &str,
    ip: &str,
    mac: &str,
    override_dynamic_mac: bool,
) -> Operation {
    Operation::insert(STATIC_MAC_BINDING)
        .set("logical_port", port)
        .set("ip", ip)
        .set("mac", mac)
        .set("override_dynamic_mac", override_dynamic_mac)
        .into()
}
