//! Parses Kubernetes Node objects, including their OVN-Kubernetes annotations, and `UplinkState`
//! objects.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use serde_json::Value;

use super::{
    Gateway, Node, ObjectError, Problem, UplinkState,
    json_fields::{
        MAX_ENTRIES, describe_value, entries, name_at, ok_or_report, parse_address, parse_json,
        parse_list, parse_mac, parse_name, parse_prefix, parse_text, quote_truncated, unreadable,
    },
};
use crate::model::prefix::Prefix;

// Annotation keys, and the names by which error messages refer to fields.
const CHASSIS: &str = "k8s.ovn.org/node-chassis-id";
const GATEWAY: &str = "k8s.ovn.org/l3-gateway-config";
const DPU_HOST: &str = "k8s.ovn.org/primary-dpu-host-addr";
const MASQUERADE: &str = "k8s.ovn.org/node-masquerade-subnet";
const ADDRESSES: &str = "status.addresses";
const NETWORKS: &str = "ip-addresses of k8s.ovn.org/l3-gateway-config";
const MODE: &str = "mode of k8s.ovn.org/l3-gateway-config";
const EGRESS_IPS: [&str; 2] = [
    "k8s.ovn.org/bridge-egress-ips",
    "k8s.ovn.org/secondary-host-egress-ips",
];

impl Node {
    /// Parses a Node from an API response. `kind` and `apiVersion` are optional, since list items
    /// omit them. An invalid field doesn't prevent the others from being parsed.
    ///
    /// # Errors
    /// Fails if the object's name is missing.
    pub fn from_json(object: &Value) -> Result<(Arc<str>, Self), ObjectError> {
        let name = parse_name(object)?;
        let mut problems = Vec::new();
        let config = parse_json(annotation(object, GATEWAY), GATEWAY)
            .and_then(|config| config.ok_or(Problem::Missing(GATEWAY)));
        let next_hops = parse_next_hops(config.as_ref().ok(), &mut problems);
        let gateway = config.and_then(|config| parse_gateway(&config, &mut problems));
        let internal_ips = internal_ips(object, gateway.as_ref().ok(), &mut problems);

        let chassis = parse_chassis(object, gateway.as_ref().ok());
        let chassis = ok_or_report(chassis, &mut problems).flatten();

        let dpu_host =
            ok_or_report(parse_dpu_host(annotation(object, DPU_HOST)), &mut problems).flatten();
        let masquerade = parse_masquerade(annotation(object, MASQUERADE), &mut problems);
        let node = Self {
            chassis,
            internal_ips,
            gateway,
            next_hops,
            dpu_host,
            masquerade,
            problems,
        };
        Ok((name, node))
    }
}

impl UplinkState {
    /// Parses an `UplinkState` from an API response. `kind` and `apiVersion` are optional, since
    /// list items omit them. An invalid field doesn't prevent the others from being parsed.
    ///
    /// # Errors
    /// Fails if the object name, uplink name or node name is missing.
    pub fn from_json(object: &Value) -> Result<(Arc<str>, Self), ObjectError> {
        let name = parse_name(object)?;
        let missing = |field| ObjectError::Missing {
            name: Arc::clone(&name),
            field,
        };
        let uplink = name_at(object, "/spec/uplinkName");
        let node = name_at(object, "/spec/nodeName");
        let status_field = |field| object.pointer("/status")?.get(field);
        let mut problems = Vec::new();
        let next_hops = parse_list(
            status_field("defaultGateways"),
            "status.defaultGateways",
            &mut problems,
            parse_address,
        );
        let mut addresses = parse_list(
            status_field("ipAddresses"),
            "status.ipAddresses",
            &mut problems,
            parse_prefix,
        );
        addresses.sort();
        addresses.dedup();

        let bridge = object
            .pointer("/status/ovsBridge/name")
            .and_then(Value::as_str)
            .filter(|name| !name.is_empty());
        let state = Self {
            uplink: uplink.ok_or_else(|| missing("spec.uplinkName"))?,
            node: node.ok_or_else(|| missing("spec.nodeName"))?,
            bridge: bridge.map(Arc::from),
            mac: parse_mac(status_field("macAddress"), "status.macAddress"),
            addresses,
            next_hops: next_hops.into_iter().collect(),
            problems,
        };
        Ok((name, state))
    }
}

fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a Value> {
    object.pointer("/metadata/annotations")?.get(key)
}

/// Parses the chassis ID, which is only required on nodes with a gateway.
fn parse_chassis(object: &Value, gateway: Option<&Gateway>) -> Result<Option<Arc<str>>, Problem> {
    let chassis = parse_text(annotation(object, CHASSIS), CHASSIS)?.filter(|text| !text.is_empty());
    if chassis.is_none() && gateway.is_some() {
        return Err(Problem::Missing(CHASSIS));
    }
    Ok(chassis.map(Arc::from))
}

/// Returns the `InternalIP` addresses that also appear in `l3-gateway-config`. If `gateway` is
/// `None`, returns the first `MAX_ENTRIES` unfiltered.
///
/// Only gateway addresses are known to use the gateway's MAC. A node may list others, such as a VIP
/// that moves between nodes.
fn internal_ips(
    object: &Value,
    gateway: Option<&Gateway>,
    problems: &mut Vec<Problem>,
) -> BTreeSet<IpAddr> {
    let listed = entries(object.pointer("/status/addresses"), ADDRESSES, problems);
    let entries = listed.iter().filter(|entry| has_type(entry, "InternalIP"));
    let mut invalid = Vec::new();
    let status_ips: Vec<_> = entries
        .map(|entry| parse_address(entry.get("address").unwrap_or(&Value::Null), ADDRESSES))
        .filter_map(|parsed| ok_or_report(parsed, &mut invalid))
        .collect();
    if status_ips.is_empty() && invalid.is_empty() {
        problems.push(Problem::Missing("an InternalIP in status.addresses"));
    }
    problems.extend(invalid.into_iter().take(MAX_ENTRIES));

    let Some(Gateway { networks, .. }) = gateway else {
        return status_ips.into_iter().take(MAX_ENTRIES).collect();
    };
    let is_gateway_address = |ip: &IpAddr| networks.iter().any(|network| network.address == *ip);
    let (gateway_ips, others): (BTreeSet<_>, BTreeSet<_>) =
        status_ips.into_iter().partition(is_gateway_address);
    let egress_addresses = egress_ips(object);
    let is_in_gateway_subnet = |ip: &&IpAddr| networks.iter().any(|network| network.contains(**ip));
    // We don't know the MAC for the remaining addresses. Report any in the gateway's subnet, except
    // EgressIPs.
    let mut rejected_ips = others
        .difference(&egress_addresses)
        .filter(is_in_gateway_subnet);
    if let Some(first) = rejected_ips.next() {
        let more = match rejected_ips.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let problem = format!("{NETWORKS} does not include {first}{more} from {ADDRESSES}");
        problems.push(Problem::Other(problem));
    }
    // A mistyped `InternalIP` must not lose its address silently.
    let mistyped_ip = listed
        .iter()
        .filter(|entry| !ADDRESS_TYPES.iter().any(|kind| has_type(entry, kind)))
        .filter_map(|entry| parse_address(entry.get("address")?, ADDRESSES).ok())
        .find(|ip| is_gateway_address(ip) && !gateway_ips.contains(ip));
    if let Some(ip) = mistyped_ip {
        let problem = format!("{ip} has an unknown type in {ADDRESSES}: write InternalIP");
        problems.push(Problem::Other(problem));
    }
    gateway_ips
}

/// The types that Kubernetes defines for the entries of `status.addresses`.
const ADDRESS_TYPES: [&str; 5] = [
    "InternalIP",
    "ExternalIP",
    "InternalDNS",
    "ExternalDNS",
    "Hostname",
];

fn has_type(address: &Value, wanted: &str) -> bool {
    let kind = address.get("type").and_then(Value::as_str);
    kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case(wanted))
}

/// Returns the EgressIPs currently hosted on a node. Some clouds list these as node addresses.
fn egress_ips(object: &Value) -> BTreeSet<IpAddr> {
    EGRESS_IPS
        .iter()
        .filter_map(|key| {
            let text = annotation(object, key)?.as_str()?;
            serde_json::from_str::<Vec<IpAddr>>(text).ok()
        })
        .flatten()
        .collect()
}

/// Parses the DPU host address, such as `{"ipv4":"10.1.1.10/24"}`. Returns `None` if the annotation
/// is absent.
fn parse_dpu_host(annotation: Option<&Value>) -> Result<Option<Prefix>, Problem> {
    let Some(value) = parse_json(annotation, DPU_HOST)? else {
        return Ok(None);
    };
    let host = value.get("ipv4").ok_or(Problem::Missing(
        "ipv4 of k8s.ovn.org/primary-dpu-host-addr",
    ))?;
    let host = parse_prefix(host, DPU_HOST)?;
    if host.address.is_ipv6() {
        let problem = format!("{} is not an IPv4 address", host.address);
        return Err(unreadable(DPU_HOST, problem));
    }
    Ok(Some(host))
}

/// Parses the masquerade subnets, such as `{"ipv4":"169.254.0.0/17","ipv6":"fd69::/112"}`. A family
/// may be missing.
fn parse_masquerade(annotation: Option<&Value>, problems: &mut Vec<Problem>) -> Vec<Prefix> {
    let value = ok_or_report(parse_json(annotation, MASQUERADE), problems).flatten();
    ["ipv4", "ipv6"]
        .map(|family| value.as_ref()?.get(family))
        .into_iter()
        .flatten()
        .filter(|subnet| *subnet != "")
        .filter_map(|subnet| ok_or_report(parse_prefix(subnet, MASQUERADE), problems))
        .collect()
}

/// Collects next hops from `k8s.ovn.org/l3-gateway-config` for up to `MAX_ENTRIES` networks.
fn parse_next_hops(config: Option<&Value>, problems: &mut Vec<Problem>) -> BTreeSet<IpAddr> {
    const NEXT_HOPS: &str = "next-hops of k8s.ovn.org/l3-gateway-config";
    let networks = config
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
        .map(|(_, network)| network)
        .filter(|network| network.is_object())
        .take(MAX_ENTRIES);
    let mut next_hops = BTreeSet::new();
    // Check the top-level object too, in case the annotation is not keyed by network.
    for network in config.into_iter().chain(networks) {
        let list = network.get("next-hops");
        next_hops.extend(parse_list(list, NEXT_HOPS, problems, parse_address));
        // ovnkube also writes `next-hop` when the list has a single entry. Older versions omit the
        // list.
        let single = network.get("next-hop");
        if let Some(entry) = single
            && let Ok(hop) = parse_address(entry, NEXT_HOPS)
        {
            next_hops.insert(hop);
        }
    }
    next_hops
}

/// Parses the default network's gateway. The annotation is normally keyed by network, but if
/// `default` is absent the top-level object is used. All scalars are encoded as strings.
fn parse_gateway(config: &Value, problems: &mut Vec<Problem>) -> Result<Gateway, Problem> {
    let config = config.get("default").unwrap_or(config);
    if !config.is_object() {
        let problem = format!("{} is not a JSON object", describe_value(config));
        return Err(unreadable(GATEWAY, problem));
    }
    match parse_text(config.get("mode"), MODE)? {
        None | Some("") => return Err(Problem::GatewayDisabled),
        Some("shared" | "local") => {}
        Some(other) => {
            let problem = format!("{} is neither shared nor local", quote_truncated(other));
            return Err(unreadable(MODE, problem));
        }
    }
    let mac = parse_mac(
        config.get("mac-address"),
        "mac-address of k8s.ovn.org/l3-gateway-config",
    )?;

    let mut networks = parse_list(config.get("ip-addresses"), NETWORKS, problems, parse_prefix);
    // ovnkube only writes `ip-address` when there is a single address. Older versions omit the
    // list.
    let single = config.get("ip-address").filter(|entry| !entry.is_null());
    if networks.is_empty()
        && let Some(entry) = single
        && let Some(network) = ok_or_report(parse_prefix(entry, NETWORKS), problems)
    {
        networks.push(network);
    }
    networks.sort();
    networks.dedup();
    if networks.is_empty() {
        return Err(Problem::Missing(
            "a valid address in ip-addresses of k8s.ovn.org/l3-gateway-config",
        ));
    }
    Ok(Gateway { mac, networks })
}
