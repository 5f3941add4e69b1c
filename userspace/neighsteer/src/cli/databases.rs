//! Database constants and helpers used when reading either a live node or a bundle.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use neighsteer_ovn::model::rows::monitored::Database;

use crate::agent::model::Model;

/// The timeout for connecting to one database.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// The databases in the order they must be read. Open_vSwitch is first because it provides the
/// chassis name and the southbound address.
pub(crate) const DATABASES: [Database; 3] = [
    Database::OpenVSwitch,
    Database::Northbound,
    Database::Southbound,
];

/// Looks up `external_ids:<key>` in the Open_vSwitch row.
pub(crate) fn external_id(model: &Model, key: &str) -> anyhow::Result<Arc<str>> {
    let root = model
        .rows()
        .open_vswitch
        .values()
        .next()
        .context("the Open_vSwitch database has no Open_vSwitch row")?;
    root.external_ids
        .get(key)
        .cloned()
        .with_context(|| format!("external_ids:{key} of the Open_vSwitch row is not set"))
}
