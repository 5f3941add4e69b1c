//! Reads Kubernetes objects as `kubectl get` prints them, one by one or in lists.

use std::sync::Arc;

use serde_json::Value;

use super::{Node, ObjectError, UplinkState, json_fields::name};

/// The group and version of `UplinkState`.
pub const UPLINK_STATE_VERSION: &str = "k8s.ovn.org/v1alpha1";

/// The Kubernetes objects found in a series of documents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// Nodes by name, in the documents' order.
    pub nodes: Vec<(Arc<str>, Node)>,
    /// `UplinkState`s by name, in the documents' order.
    pub uplinks: Vec<(Arc<str>, UplinkState)>,
    /// Nodes and `UplinkState`s that lack a name or another identifying field, or whose kind is
    /// misspelled.
    pub bad: Vec<(Kind, ObjectError)>,
    /// How many objects are of other kinds.
    pub others: usize,
    /// How many documents, or items of lists, lack `kind` or `apiVersion`.
    pub not_objects: usize,
}

/// The kinds of Kubernetes objects that the agent reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// `Node` of `v1`.
    Node,
    /// `UplinkState` of [`UPLINK_STATE_VERSION`].
    UplinkState,
}

impl Kind {
    /// The kind that an object was meant to have, and the spelling that Kubernetes requires. Other groups
    /// have kinds named `Node` of their own.
    fn misspelled(version: &str, kind: &str) -> Option<(Self, &'static str)> {
        let is_core = !version.contains('/') || version.starts_with("core/");
        match kind.to_ascii_lowercase().as_str() {
            "node" | "nodes" if is_core => Some((
                Self::Node,
                "`apiVersion: v1` and `kind: Node` in this exact spelling",
            )),
            "uplinkstate" | "uplinkstates" => Some((
                Self::UplinkState,
                "`apiVersion: k8s.ovn.org/v1alpha1` and `kind: UplinkState` in this exact spelling",
            )),
            _ => None,
        }
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Node => "Node",
            Self::UplinkState => "UplinkState",
        })
    }
}

impl Manifest {
    /// Adds the objects of one document. An empty document is ignored. An array, as `jq .items`
    /// prints it, counts as a list.
    pub fn add(&mut self, document: &Value) {
        self.add_as(document, None);
    }

    /// Adds an object or a list. `item_kind` is the kind of a typed list's items, which need not name
    /// it themselves.
    fn add_as(&mut self, object: &Value, item_kind: Option<Kind>) {
        let field = |name| object.get(name).and_then(Value::as_str);
        match (field("apiVersion"), field("kind"), item_kind) {
            _ if object.is_null() => {}
            _ if object.is_array() => self.add_items(Some(object), item_kind),
            (Some("v1"), Some("List"), _) => self.add_items(object.get("items"), None),
            (Some("v1"), Some("NodeList"), _) => {
                self.add_items(object.get("items"), Some(Kind::Node))
            }
            (Some(UPLINK_STATE_VERSION), Some("UplinkStateList"), _) => {
                self.add_items(object.get("items"), Some(Kind::UplinkState));
            }
            (Some("v1"), Some("Node"), _) | (None, None, Some(Kind::Node)) => {
                match Node::read(object) {
                    Ok(node) => self.nodes.push(node),
                    Err(error) => self.bad.push((Kind::Node, error)),
                }
            }
            (Some(UPLINK_STATE_VERSION), Some("UplinkState"), _)
            | (None, None, Some(Kind::UplinkState)) => match UplinkState::read(object) {
                Ok(uplink) => self.uplinks.push(uplink),
                Err(error) => self.bad.push((Kind::UplinkState, error)),
            },
            (Some(version), Some(kind), _) => match Kind::misspelled(version, kind) {
                Some((kind, field)) => {
                    let error = name(object).map(|name| ObjectError::Missing { name, field });
                    self.bad.push((kind, error.unwrap_or_else(|error| error)));
                }
                None => self.others = self.others.saturating_add(1),
            },
            _ => self.not_objects = self.not_objects.saturating_add(1),
        }
    }

    fn add_items(&mut self, items: Option<&Value>, item_kind: Option<Kind>) {
        match items {
            Some(Value::Array(items)) => {
                for item in items {
                    self.add_as(item, item_kind);
                }
            }
            // A single item, whose YAML dash is missing.
            Some(item) => self.add_as(item, item_kind),
            None => {}
        }
    }
}
