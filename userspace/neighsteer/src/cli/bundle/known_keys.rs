//! Limits a bundle's rows to the keys that neighsteer reads. Any program can store a secret in a map
//! such as `external_ids`, under any key.

use neighsteer_ovn::model::constants::{
    AGE_THRESHOLD_OPTION, LOCALNET_PORT_KEY, NETWORK_KEY, SYSTEM_ID_KEY,
};
use neighsteer_ovsdb::value::{Atom, Datum};

/// Returns whether neighsteer reads this key of a map column.
fn is_read(column: &str, key: &str) -> bool {
    match column {
        "external_ids" => {
            // `ovn-bridge-mappings` can have the chassis as a suffix.
            key.starts_with("ovn-bridge-mappings")
                || matches!(
                    key,
                    SYSTEM_ID_KEY
                        | LOCALNET_PORT_KEY
                        | NETWORK_KEY
                        | "bridge-uplink"
                        | "host-k8s-nodename"
                        | "k8s-cluster-router"
                        | "k8s.ovn.org/name"
                        | "k8s.ovn.org/owner"
                        | "k8s.ovn.org/owner-type"
                        | "k8s.ovn.org/role"
                        | "k8s.ovn.org/topology"
                        | "logical-router"
                        | "ovn-bridge"
                        | "ovn-remote"
                        | "pod"
                )
        }
        "options" => matches!(
            key,
            AGE_THRESHOLD_OPTION
                | "always_learn_from_arp_request"
                | "chassis"
                | "network_name"
                | "northd_internal_version"
                | "peer"
                | "pkt_mark"
                | "router-port"
        ),
        "other_config" => matches!(
            key,
            "hw-offload" | "hwaddr" | "max-idle" | "max-revalidator"
        ),
        // OVN defines the keys of these columns: protocols, and a load balancer's addresses.
        "meters" | "vips" => true,
        _ => false,
    }
}

/// Returns a column's value without the keys that neighsteer does not read.
pub(super) fn without_unread_keys(column: &str, value: &Datum) -> Datum {
    let Datum::Map(pairs) = value else {
        return value.clone();
    };
    let is_kept = |key: &Atom| matches!(key, Atom::String(key) if is_read(column, key));
    Datum::Map(
        pairs
            .iter()
            .filter(|(key, _)| is_kept(key))
            .cloned()
            .collect(),
    )
}
