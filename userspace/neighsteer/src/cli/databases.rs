//! Constants and lookups for the node's databases, shared by the readers of a live node and of a bundle.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;

use crate::{agent::model::Model, rows::Database};

/// The timeout for connecting to one database.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// The three databases in the order of reading: Open_vSwitch names the chassis and the southbound database's address.
pub(crate) const DATABASES: [Database; 3] = [
    Database::OpenVSwitch,
    Database::Northbound,
    Database::Southbound,
];

/// The value of `key` in the `external_ids` of the Open_vSwitch row.
pub(crate) fn id(model: &Model, key: &str) -> anyhow::Result<Arc<str>> {
    let root = model.rows().open_vswitch.values().next();
    let root = root.context("the Open_vSwitch database has no Open_vSwitch row")?;
    let id = root.external_ids.get(key).cloned();
    id.with_context(|| format!("external_ids:{key} of the Open_vSwitch row is not set"))
}
