//! Reads from the cluster's EgressIP objects which node an address is assigned to.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use serde_json::{Value, value::RawValue};

/// The longest name of a Node or EgressIP object.
const MAX_NAME_LEN: usize = 253;

/// What the cluster says about an address that this node sends from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "state")]
pub enum Assignment {
    /// The agent does not read EgressIPs, has not read them yet, or the address is not an EgressIP.
    #[default]
    Unknown,
    /// The address is assigned to this node.
    ThisNode,
    /// The address is assigned to another node.
    OtherNode {
        /// The name of that node.
        node: Arc<str>,
    },
    /// The address is assigned to no node.
    NoNode,
    /// The API server has not answered, or has no Node object for this node.
    NoAnswer,
}

/// The result of one request for the cluster's EgressIPs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Assignments {
    /// Each address of an EgressIP, with the nodes that it is assigned to.
    Listed(BTreeMap<IpAddr, BTreeSet<Arc<str>>>),
    /// The cluster lacks the CRD, or the agent lacks the right.
    Unavailable,
    /// The request has failed.
    Failed,
}

impl Assignments {
    /// Parses a list of EgressIPs. Invalid addresses and node names assign nothing.
    ///
    /// # Errors
    /// If `json` is not a Kubernetes list.
    pub fn parse(json: &[u8]) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        struct List<'a> {
            #[serde(borrow)]
            items: Vec<&'a RawValue>,
        }

        let address = |value: &Value| value.as_str()?.parse::<IpAddr>().ok();
        let mut nodes_by_address = BTreeMap::<_, BTreeSet<_>>::new();
        for item in serde_json::from_slice::<List<'_>>(json)?.items {
            let object: Value = serde_json::from_str(item.get()).unwrap_or_default();
            let array = |path| {
                object
                    .pointer(path)
                    .and_then(Value::as_array)
                    .into_iter()
                    .flatten()
            };
            for ip in array("/spec/egressIPs").filter_map(address) {
                nodes_by_address.entry(ip).or_default();
            }
            for status in array("/status/items") {
                if let Some(ip) = status.get("egressIP").and_then(address) {
                    let node = status.get("node").and_then(node_name);
                    nodes_by_address.entry(ip).or_default().extend(node);
                }
            }
        }
        Ok(Self::Listed(nodes_by_address))
    }

    /// Returns the assignment of `ip`. `was_egress_ip` tells whether the gateway routers' rows
    /// show that it was an EgressIP even if its object is gone.
    #[must_use]
    pub fn get(&self, ip: IpAddr, own_node: Option<&str>, was_egress_ip: bool) -> Assignment {
        let nodes = match self {
            Self::Unavailable => return Assignment::Unknown,
            Self::Failed => return Assignment::NoAnswer,
            Self::Listed(nodes_by_address) => nodes_by_address.get(&ip),
        };
        match (nodes, own_node) {
            (None, _) if was_egress_ip => Assignment::NoNode,
            (None, _) => Assignment::Unknown,
            (Some(nodes), _) if nodes.is_empty() => Assignment::NoNode,
            (Some(_), None) => Assignment::NoAnswer,
            (Some(nodes), Some(own)) => match nodes.iter().find(|node| node.as_ref() != own) {
                Some(node) => Assignment::OtherNode {
                    node: Arc::clone(node),
                },
                None => Assignment::ThisNode,
            },
        }
    }
}

/// The CRD allows any text as a node's name, and the name ends up in logs.
fn node_name(value: &Value) -> Option<Arc<str>> {
    value
        .as_str()
        .filter(|name| is_object_name(name))
        .map(Arc::from)
}

pub(super) fn is_object_name(name: &str) -> bool {
    (1..=MAX_NAME_LEN).contains(&name.len())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn status_decides_and_bad_objects_hide_no_good_one() {
        let status = |ip, node| json!({"status": {"items": [{"egressIP": ip, "node": node}]}});
        let list = json!({"items": [
            7,
            {"spec": {"egressIPs": ["bad", "10.0.0.3"]}, "status": {"items": null}},
            status("FD00:0::1", "own"),
            status("10.0.0.2", "other"),
            status("10.0.0.4", "own"),
            status("10.0.0.4", "other"),
            status("10.0.0.5", "\u{1b}[2J"),
        ]});
        let assignments = Assignments::parse(list.to_string().as_bytes()).unwrap();
        let other = Assignment::OtherNode {
            node: "other".into(),
        };
        for (ip, own_node, was_egress_ip, expected) in [
            ("fd00::1", Some("own"), false, Assignment::ThisNode),
            ("fd00::1", None, false, Assignment::NoAnswer),
            ("10.0.0.2", Some("own"), true, other.clone()),
            ("10.0.0.3", Some("own"), false, Assignment::NoNode),
            ("10.0.0.4", Some("own"), true, other),
            ("10.0.0.5", Some("own"), false, Assignment::NoNode),
            ("10.0.0.9", Some("own"), true, Assignment::NoNode),
            ("10.0.0.9", Some("own"), false, Assignment::Unknown),
        ] {
            assert_eq!(
                assignments.get(ip.parse().unwrap(), own_node, was_egress_ip),
                expected,
                "{ip}"
            );
        }
    }

    #[test]
    fn response_that_is_no_list_is_an_error() {
        for text in ["", "{}", "<html>", r#"{"items": [{"#] {
            assert!(Assignments::parse(text.as_bytes()).is_err(), "{text}");
        }
    }
}
