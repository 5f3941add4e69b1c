//! Identifies rows written by older releases, which did not mark them. The only record of these
//! rows is the port list in `state.json`. The current release marks a row as its own by writing
//! the MAC in upper case.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;

use super::{Owner, StaticRow};
use crate::model::{masquerade::Masquerade, topology::LocalRouter};

/// A binding that an older release may have written to every follower on a bridge.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a> {
    /// `None` if the row's port is gone.
    bridge: Option<&'a str>,
    ip: IpAddr,
    mac: Mac,
}

/// Assigns [`Owner::Earlier`] to unmarked rows written by an older release. A row qualifies if all
/// of the following hold:
///
/// * Its port is in `recorded`. Older releases deleted foreign rows from those ports while running.
/// * `is_gate_off` is true for the port's bridge. OVN-Kubernetes writes similar rows when its
///   `disable-udn-arp-ndp-flood` feature gate is on.
/// * It sets `override_dynamic_mac`, and has a non-masquerade address on the external network.
/// * Most recorded ports on the bridge have the same row, since it was written to every follower.
///
/// The caller must ensure that recorded ports missing from `local_routers` do not belong to any
/// router. Their bridge is unknown and their rows are unused.
pub fn claim_unmarked_rows(
    rows: &mut [StaticRow],
    recorded: &BTreeSet<Arc<str>>,
    local_routers: &[LocalRouter],
    masquerade: &Masquerade,
    is_gate_off: impl Fn(&str) -> bool,
) {
    let recorded_routers: BTreeMap<&str, &LocalRouter> = local_routers
        .iter()
        .filter(|local| recorded.contains(&local.port))
        .map(|local| (&*local.port, local))
        .collect();
    let mut ports_per_bridge = BTreeMap::<&str, usize>::new();
    for bridge in recorded_routers
        .values()
        .filter_map(|local| local.bridge.as_deref())
    {
        *ports_per_bridge.entry(bridge).or_default() += 1;
    }

    let is_on_link = |local: &LocalRouter, ip| {
        local
            .networks
            .iter()
            .any(|network| !network.is_host() && network.contains(ip))
    };
    let to_candidate = |row: &StaticRow| -> Option<Candidate<'_>> {
        let ip = row.ip?;
        let mac = row.mac?;
        let may_be_ours =
            row.override_dynamic_mac && !masquerade.contains(ip) && recorded.contains(&row.port);
        if !may_be_ours {
            return None;
        }
        let bridge = if let Some(local) = recorded_routers.get(&*row.port) {
            let bridge = local.bridge.as_deref()?;
            if !is_gate_off(bridge) || !is_on_link(local, ip) {
                return None;
            }
            Some(bridge)
        } else {
            // The row's port is gone, so accept an address on any router's external network.
            if !local_routers.iter().any(|local| is_on_link(local, ip)) {
                return None;
            }
            None
        };
        Some(Candidate { bridge, ip, mac })
    };

    // Include marked rows, since the agent may have stopped partway through replacing the unmarked
    // ones.
    let mut copies = BTreeMap::<_, usize>::new();
    for candidate in rows.iter().filter_map(to_candidate) {
        *copies.entry(candidate).or_default() += 1;
    }
    for row in rows.iter_mut().filter(|row| row.owner == Owner::Foreign) {
        let Some(candidate) = to_candidate(row) else {
            continue;
        };
        let port_count = candidate
            .bridge
            .and_then(|bridge| ports_per_bridge.get(bridge));
        // Require a majority of the bridge's ports, unless the bridge is unknown.
        if let Some(copy_count) = copies.get(&candidate)
            && port_count.is_none_or(|port_count| 2 * copy_count > *port_count)
        {
            row.owner = Owner::Earlier;
        }
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_ovsdb::value::Uuid;

    use super::*;
    use crate::{
        base::time::Millis,
        fixtures::{Network, Node},
        mirroring::statics::{Mode, StaticBindings},
        model::topology::local_routers,
    };

    #[derive(Clone, Copy, PartialEq, Eq)]
    enum FeatureGate {
        On,
        Off,
    }

    /// Returns whether each `(network, address)` row is claimed.
    /// Network "gone" is recorded but has no router; "new" has a router but is not recorded.
    fn claim_rows(rows: &[(&str, &str)], gate: FeatureGate) -> Vec<bool> {
        let port = |network| Arc::from(format!("rtoe-GR_{network}_node-1"));
        let node = Node::new(&[
            Network::default_network(),
            Network::user_defined("blue", 3),
            Network::user_defined("green", 4),
            Network::user_defined("new", 5),
        ]);
        let row = |(network, ip): &(&str, &str)| StaticRow {
            uuid: Uuid::random(),
            port: port((*network).to_owned()),
            ip: ip.parse().ok(),
            mac: Some(Mac([2, 0, 0, 0, 0, 1])),
            override_dynamic_mac: true,
            owner: Owner::Foreign,
        };
        let mut rows: Vec<_> = rows.iter().map(row).collect();
        let recorded = ["blue", "green", "gone"].map(|network| port(network.to_owned()));
        let masquerade = Masquerade::new(["172.18.128.0/17".parse().unwrap()]);
        let local_routers = local_routers(&node.rows());
        claim_unmarked_rows(
            &mut rows,
            &recorded.into(),
            &local_routers,
            &masquerade,
            |_| gate == FeatureGate::Off,
        );
        rows.iter().map(|row| row.owner == Owner::Earlier).collect()
    }

    #[test]
    fn shared_row_is_claimed_unless_feature_gate_is_on() {
        let rows = ["blue", "green", "gone", "new"].map(|network| (network, "172.18.0.4"));
        assert_eq!(
            claim_rows(&rows, FeatureGate::Off),
            [true, true, true, false]
        );
        assert_eq!(
            claim_rows(&rows, FeatureGate::On),
            [false, false, true, false]
        );
    }

    #[test]
    fn row_is_adopted_only_if_mac_is_unchanged() {
        let row = StaticRow {
            uuid: Uuid::random(),
            port: "rtoe-GR_blue_node-1".into(),
            ip: "172.18.0.4".parse().ok(),
            mac: Some(Mac([2, 0, 0, 0, 0, 1])),
            override_dynamic_mac: true,
            owner: Owner::Foreign,
        };
        let mut machine = StaticBindings::default();
        machine.set_mode(Mode::Withdraw, Millis(0));
        machine.upsert(&row, Millis(0));
        machine.adopt(row.uuid, Some(Mac([2, 0, 0, 0, 0, 2])));
        assert!(!machine.may_transact());
        machine.adopt(row.uuid, row.mac);
        assert_eq!(machine.owner(row.uuid), Some(Owner::Earlier));
        assert!(machine.may_transact());
    }

    #[test]
    fn masquerade_and_single_port_rows_are_never_claimed() {
        for ip in ["169.254.0.4", "100.254.0.4", "172.18.128.4"] {
            let rows = ["blue", "green", "gone"].map(|network| (network, ip));
            assert_eq!(claim_rows(&rows, FeatureGate::Off), [false; 3], "{ip}");
        }
        assert_eq!(
            claim_rows(&[("blue", "172.18.0.4")], FeatureGate::Off),
            [false]
        );
    }
}
