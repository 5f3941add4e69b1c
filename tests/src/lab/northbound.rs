//! Populates the northbound database with the rows that OVN-Kubernetes creates for each network on
//! a node.
//!
//! The topology is simpler than in a cluster: the pods' switch connects directly to the gateway
//! router, without a cluster router or join switch. From the gateway router outwards, names,
//! external_ids, options and addresses match a real cluster.

use serde_json::{Value, json};

use super::database::{Database, map, named, set};
use super::error::Result;
use super::masquerade::{SUBNETS, subnets};
use super::network::{
    BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_IPV6, NODE_IPV4, NODE_IPV6, Network, PHYSICAL_NETWORK,
    POD_IPV4, POD_IPV6, POD_MAC,
};
use super::secondary_localnet::SecondaryLocalnet;
use super::static_rows;

/// The per-second limit that OVN-Kubernetes puts on packet-ins for resolving or learning
/// neighbours. It is shared by all routers on a node.
pub const COPP_RATE: u32 = 25;
/// The batch size for adding networks, kept small enough for the server to stay responsive.
const NETWORKS_PER_TRANSACTION: usize = 100;
/// The name of the control-plane policy that all routers share.
const POLICY: &str = "ovnkube-default";
/// The protocols that the policy rate-limits, each with its own meter. Note that `nd-na`, `nd-ns`
/// and `nd-ns-resolve` are not metered.
const METERED_PROTOCOLS: [&str; 9] = [
    "arp",
    "arp-resolve",
    "bfd",
    "event-elb",
    "icmp4-error",
    "icmp6-error",
    "reject",
    "svc-monitor",
    "tcp-reset",
];
/// The MAC of each router's pod-facing port.
const JOIN_MAC: &str = "0a:58:0a:64:00:01";

/// Settings shared by all routers in a lab.
#[derive(Debug, Clone)]
pub(crate) struct RouterOptions {
    pub(crate) chassis: String,
    /// `mac_binding_age_threshold` in seconds.
    pub(crate) age_threshold: u32,
    pub(crate) ipv6: bool,
    /// Whether the routers have the masquerade route and its static bindings.
    pub(crate) masquerade: bool,
    pub(crate) vlan: Option<u16>,
}

/// Adds the control-plane protection (CoPP) policy. It only applies to networks added afterwards.
pub(crate) fn add_copp_policy(northbound: &Database) -> Result<()> {
    let meters = METERED_PROTOCOLS.map(|name| (name, format!("{name}-rate-limiter")));
    let mut operations = vec![
        insert(
            "Meter_Band",
            "band",
            json!({"action": "drop", "rate": COPP_RATE}),
        ),
        insert(
            "Copp",
            "policy",
            json!({"name": POLICY, "meters": string_map(&meters)}),
        ),
    ];
    operations.extend(meters.map(|(_, name)| {
        let row = json!({"name": name, "unit": "pktps", "fair": true, "bands": named("band")});
        json!({"op": "insert", "table": "Meter", "row": row})
    }));
    northbound.transact(operations).map(drop)
}

/// Adds networks in batches of `NETWORKS_PER_TRANSACTION`.
pub(crate) fn add_networks(
    northbound: &Database,
    networks: &[Network],
    options: &RouterOptions,
) -> Result<()> {
    let policies = northbound.select("Copp", json!([["name", "==", POLICY]]), &["_uuid"])?;
    // Without a policy, the routers' optional `copp` column gets the empty set.
    let policy = policies
        .first()
        .map_or(set(&[]), |row| row["_uuid"].clone());
    for chunk in networks.chunks(NETWORKS_PER_TRANSACTION) {
        let operations = chunk
            .iter()
            .flat_map(|network| network_inserts(*network, options, &policy))
            .collect();
        northbound.transact(operations)?;
    }
    Ok(())
}

/// Removes a network's router and switches, their child rows, and its masquerade bindings.
pub(crate) fn remove_network(northbound: &Database, network: Network) -> Result<()> {
    let delete = |table: &str, name: String| {
        let conditions = json!([["name", "==", name]]);
        json!({"op": "delete", "table": table, "where": conditions})
    };
    let mut operations = vec![
        delete("Logical_Router", network.gateway_router()),
        delete("Logical_Switch", network.external_switch()),
        delete("Logical_Switch", network.pod_switch()),
    ];
    let bindings = SUBNETS
        .iter()
        .flat_map(|subnet| subnet.static_bindings(network));
    operations.extend(bindings.map(|neighbour| {
        json!({"op": "delete", "table": "Static_MAC_Binding",
            "where": [["logical_port", "==", network.external_port()], ["ip", "==", neighbour.ip]]})
    }));
    northbound.transact(operations).map(drop)
}

/// Adds a secondary localnet network, consisting of a switch with `port_count` pod ports and a
/// localnet port on the lab's physical network.
///
/// The additional pod ports are children of `pod_port`. Flooding to a child port takes just as many
/// resubmits, but the port does not need an interface.
pub(crate) fn add_secondary_localnet(
    northbound: &Database,
    names: &SecondaryLocalnet,
    port_count: u16,
    vlan: Option<u16>,
) -> Result<()> {
    let localnet = json!({
        "name": names.localnet_port(),
        "type": "localnet",
        "tag_request": optional_vlan_tag(vlan),
        "addresses": "unknown",
        "options": map([("network_name", PHYSICAL_NETWORK.to_owned())]),
    });
    let pod = json!({"name": names.pod_port(), "addresses": "unknown"});
    let mut members = vec![named("localnet"), named("pod")];
    let mut operations = vec![
        insert("Logical_Switch_Port", "localnet", localnet),
        insert("Logical_Switch_Port", "pod", pod),
    ];
    for number in 1..port_count {
        let name = format!("pod{number}");
        let [high, low] = number.to_be_bytes();
        let row = json!({"name": format!("{}{number}", names.pod_port()),
            "parent_name": names.pod_port(), "tag_request": number,
            "addresses": format!("0a:58:c0:a8:{high:02x}:{low:02x}")});
        operations.push(insert("Logical_Switch_Port", &name, row));
        members.push(named(&name));
    }
    let switch = json!({
        "name": names.switch(),
        "ports": set(&members),
        "external_ids": map([
            ("k8s.ovn.org/network", names.network()),
            ("k8s.ovn.org/role", "secondary".to_owned()),
            ("k8s.ovn.org/topology", "localnet".to_owned()),
        ]),
    });
    operations.push(json!({"op": "insert", "table": "Logical_Switch", "row": switch}));
    northbound.transact(operations).map(drop)
}

/// Sets the VLAN of each network's localnet port in one transaction.
pub(crate) fn set_gateway_vlan(
    northbound: &Database,
    networks: impl Iterator<Item = Network>,
    vlan: Option<u16>,
) -> Result<()> {
    // OVN-Kubernetes writes `tag_request`, and ovn-northd copies it to `tag`.
    let mut row = json!({"tag_request": optional_vlan_tag(vlan)});
    if vlan.is_none() {
        // An older ovn-northd, such as 25.03, keeps a tag whose request is gone.
        row["tag"] = optional_vlan_tag(None);
    }
    let updates = networks.map(|network| {
        json!({"op": "update", "table": "Logical_Switch_Port",
            "where": [["name", "==", network.localnet_port()]], "row": row})
    });
    northbound.transact(updates.collect()).map(drop)
}

/// Encodes an optional VLAN as an OVSDB set with zero or one element.
fn optional_vlan_tag(vlan: Option<u16>) -> Value {
    set(vlan.map(Value::from).as_slice())
}

/// Returns an insert operation. The same transaction can refer to its row as `named(uuid_name)`.
fn insert(table: &str, uuid_name: &str, row: Value) -> Value {
    json!({"op": "insert", "table": table, "uuid-name": uuid_name, "row": row})
}

/// Returns the `external_ids` that OVN-Kubernetes sets on a UDN's routers and switches.
fn udn_external_ids(network: Network) -> Vec<(&'static str, String)> {
    if network.is_default() {
        return Vec::new();
    }
    vec![
        ("k8s.ovn.org/network", network.name()),
        ("k8s.ovn.org/role", "primary".to_owned()),
        ("k8s.ovn.org/topology", "layer3".to_owned()),
    ]
}

fn string_map(pairs: &[(&str, String)]) -> Value {
    let pairs: Vec<_> = pairs
        .iter()
        .map(|(key, value)| json!([key, value]))
        .collect();
    json!(["map", pairs])
}

/// The addresses in a router's SNAT rule and default route for one IP family.
struct FamilyAddresses {
    pod_subnet: &'static str,
    snat: String,
    default_route: &'static str,
    gateway: String,
}

/// Returns the operations that insert a network's router and switches.
fn network_inserts(network: Network, options: &RouterOptions, policy: &Value) -> Vec<Value> {
    let id = network.0;
    let mut operations = Vec::new();
    let mut nat_rules = Vec::new();
    let mut routes = Vec::new();

    // An SNAT rule and a default route for each IP family.
    let mut families = vec![FamilyAddresses {
        pod_subnet: "10.100.0.0/16",
        snat: network.snat_ipv4().to_string(),
        default_route: "0.0.0.0/0",
        gateway: GATEWAY_IPV4.to_string(),
    }];
    if options.ipv6 {
        families.push(FamilyAddresses {
            pod_subnet: "fd10::/64",
            snat: network.snat_ipv6().to_string(),
            default_route: "::/0",
            gateway: GATEWAY_IPV6.to_string(),
        });
    }
    for (family_index, addresses) in families.into_iter().enumerate() {
        let FamilyAddresses {
            pod_subnet,
            snat,
            default_route,
            gateway,
        } = addresses;
        let name = format!("nat{id}_{family_index}");
        nat_rules.push(named(&name));
        let row = json!({"type": "snat", "logical_ip": pod_subnet, "external_ip": snat});
        operations.push(insert("NAT", &name, row));
        let name = format!("route{id}_{family_index}");
        routes.push(named(&name));
        let row = json!({"ip_prefix": default_route, "nexthop": gateway,
            "output_port": network.external_port()});
        operations.push(insert("Logical_Router_Static_Route", &name, row));
    }

    if options.masquerade {
        for (family_index, subnet) in subnets(options.ipv6).enumerate() {
            let name = format!("masquerade{id}_{family_index}");
            let port = network.external_port();
            let next_hop = subnet.next_hop.ip;
            routes.push(named(&name));
            let row = json!({"ip_prefix": subnet.prefix, "nexthop": next_hop, "output_port": port,
                "external_ids": map([("k8s.ovn.org/node-masquerade-subnet", String::new())])});
            operations.push(insert("Logical_Router_Static_Route", &name, row));
            operations.extend(
                subnet
                    .static_bindings(network)
                    .map(|neighbour| static_rows::insert(&port, neighbour.ip, neighbour.mac)),
            );
        }
    }

    // The router, with its external port and its pod-facing ("join") port.
    let external = format!("external{id}");
    operations.push(insert(
        "Logical_Router_Port",
        &external,
        external_port(network, options),
    ));
    let join = format!("join{id}");
    let mut join_networks = vec![json!("10.100.0.1/16")];
    if options.ipv6 {
        join_networks.push(json!("fd10::1/64"));
    }
    let row =
        json!({"name": network.join_port(), "mac": JOIN_MAC, "networks": set(&join_networks)});
    operations.push(insert("Logical_Router_Port", &join, row));

    let router = json!({
        "name": network.gateway_router(),
        "ports": set(&[named(&external), named(&join)]),
        "nat": set(&nat_rules),
        "copp": policy,
        "static_routes": set(&routes),
        "options": router_options(network, options),
        "external_ids": router_external_ids(network, options),
    });
    operations.push(json!({"op": "insert", "table": "Logical_Router", "row": router}));
    operations.extend(switch_inserts(network, options.vlan));
    operations
}

fn external_port(network: Network, options: &RouterOptions) -> Value {
    // OVN's `networks` column holds the port's addresses in CIDR notation.
    let mut networks = vec![json!(format!("{NODE_IPV4}/16"))];
    if options.ipv6 {
        networks.push(json!(format!("{NODE_IPV6}/64")));
    }
    let external_ids = if network.is_default() {
        vec![("gateway-physical-ip", "yes".to_owned())]
    } else {
        networks.push(json!(format!("{}/32", network.snat_ipv4())));
        if options.ipv6 {
            networks.push(json!(format!("{}/128", network.snat_ipv6())));
        }
        // Unlike the router, the port does not carry `k8s.ovn.org/role`.
        vec![
            ("k8s.ovn.org/network", network.name()),
            ("k8s.ovn.org/topology", "layer3".to_owned()),
        ]
    };
    json!({
        "name": network.external_port(),
        "mac": BRIDGE_MAC.to_string(),
        "networks": set(&networks),
        "external_ids": string_map(&external_ids),
    })
}

fn router_options(network: Network, options: &RouterOptions) -> Value {
    let mut entries = vec![
        ("chassis", options.chassis.clone()),
        ("always_learn_from_arp_request", "false".to_owned()),
        ("dynamic_neigh_routers", "false".to_owned()),
        (
            "mac_binding_age_threshold",
            options.age_threshold.to_string(),
        ),
    ];
    if network.is_default() {
        entries.push(("snat-ct-zone", "0".to_owned()));
    } else {
        entries.push(("disable_garp_rarp", "true".to_owned()));
    }
    string_map(&entries)
}

fn router_external_ids(network: Network, options: &RouterOptions) -> Value {
    let mut entries = udn_external_ids(network);
    entries.push(("physical_ip", NODE_IPV4.to_string()));
    let mut addresses = vec![NODE_IPV4.to_string()];
    if options.ipv6 {
        addresses.push(NODE_IPV6.to_string());
    }
    if !network.is_default() {
        addresses.push(network.snat_ipv4().to_string());
        if options.ipv6 {
            addresses.push(network.snat_ipv6().to_string());
        }
    }
    entries.push(("physical_ips", addresses.join(",")));
    string_map(&entries)
}

/// Returns the operations that insert the external switch and the pod switch. In port names, `etor`
/// means "external to router" and `jtor` means "join to router".
fn switch_inserts(network: Network, vlan: Option<u16>) -> Vec<Value> {
    let id = network.0;
    let localnet = format!("localnet{id}");
    let external_to_router = format!("etor{id}");
    let join_to_router = format!("jtor{id}");
    let pod = format!("pod{id}");
    let mut external_options = vec![("router-port", network.external_port())];
    if network.is_default() {
        external_options.push(("nat-addresses", "router".to_owned()));
        external_options.push(("exclude-lb-vips-from-garp", "true".to_owned()));
    }
    let port = |uuid_name: &str, row: Value| insert("Logical_Switch_Port", uuid_name, row);
    let switch = |name: String, ports: [Value; 2]| {
        let external_ids = string_map(&udn_external_ids(network));
        json!({"op": "insert", "table": "Logical_Switch",
            "row": {"name": name, "ports": set(&ports), "external_ids": external_ids}})
    };
    vec![
        port(
            &localnet,
            json!({"name": network.localnet_port(), "type": "localnet", "addresses": "unknown",
                "tag_request": optional_vlan_tag(vlan),
                "options": map([("network_name", PHYSICAL_NETWORK.to_owned())])}),
        ),
        port(
            &external_to_router,
            json!({"name": format!("etor-{}", network.gateway_router()), "type": "router",
                "addresses": BRIDGE_MAC.to_string(), "options": string_map(&external_options)}),
        ),
        port(
            &join_to_router,
            json!({"name": format!("jtor-{}", network.gateway_router()), "type": "router",
                "addresses": "router", "options": map([("router-port", network.join_port())])}),
        ),
        port(
            &pod,
            json!({"name": network.pod_port(),
                "addresses": format!("{POD_MAC} {POD_IPV4} {POD_IPV6}")}),
        ),
        switch(
            network.external_switch(),
            [named(&localnet), named(&external_to_router)],
        ),
        switch(network.pod_switch(), [named(&join_to_router), named(&pod)]),
    ]
}
