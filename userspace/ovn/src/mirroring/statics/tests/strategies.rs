//! Tests the inputs to strategy selection: the northd version and the number of rows needed.

use super::{MAC_A, binding, target, wanted_bindings};
use crate::{
    fixtures as rows,
    mirroring::statics::{Treatment, WantedBinding, northd_version, rows_wanted},
    model::rows::{Rows, monitored::Table},
};

#[test]
fn northd_version_is_read_from_nb_global() {
    let mut database = Rows::default();
    assert_eq!(northd_version(&database), None);
    let options = rows::map(&[("northd_internal_version", "25.03.0-20.41.0-76.8")]);
    let root = rows::row(Table::NbGlobal, &[("options", options)]);
    database.apply(Table::NbGlobal, rows::uuid(1), Some(&root));
    assert_eq!(
        northd_version(&database).map(|version| &**version),
        Some("25.03.0-20.41.0-76.8")
    );
}

#[test]
fn row_estimate_covers_followers_and_held_ports() {
    let mut wanted = wanted_bindings([binding("172.18.0.4", MAC_A), binding("fd00::4", MAC_A)]);
    let bindings = &mut wanted.bridges.get_mut("breth0").unwrap().bindings;
    bindings.insert("172.18.0.5".parse().unwrap(), WantedBinding::Keep);
    let mut elsewhere = target("rtoe-GR_red", Treatment::Follower);
    elsewhere.bridge = Some("brup".into());
    let targets = [
        target("rtoe-GR_blue", Treatment::Follower),
        target("rtoe-GR_green", Treatment::Follower),
        target("rtoe-GR_held", Treatment::Held),
        target("rtoe-GR_node", Treatment::DefaultSource),
        elsewhere,
    ];
    // Two bound addresses on each of blue, green and held.
    assert_eq!(rows_wanted(&targets, &wanted), 6);
}
