//! Extracts Nodes and `UplinkState`s from `kubectl get` output, which may contain individual
//! objects or lists.

use std::sync::Arc;

use serde_json::Value;

use super::{Node, ObjectError, UplinkState, json_fields::parse_name};

/// The group and version of `UplinkState`.
pub(crate) const UPLINK_STATE_VERSION: &str = "k8s.ovn.org/v1alpha1";

/// The Kubernetes objects found in a series of documents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// Nodes and their names, in input order.
    pub nodes: Vec<(Arc<str>, Node)>,
    /// `UplinkState`s and their names, in input order.
    pub uplinks: Vec<(Arc<str>, UplinkState)>,
    /// Nodes and `UplinkState`s that lack a name or another identifying field, or whose kind is
    /// misspelled.
    pub bad: Vec<(Kind, ObjectError)>,
    /// Number of objects with an unrelated kind.
    pub others: usize,
    /// Number of documents or list items missing `kind` or `apiVersion`.
    pub not_objects: usize,
}

/// The kinds of Kubernetes objects that the agent reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A core `v1` `Node`.
    Node,
    /// An `UplinkState` with API version [`UPLINK_STATE_VERSION`].
    UplinkState,
}

impl Kind {
    /// Detects a likely typo and returns the intended kind with its correct spelling. `Node` is
    /// only matched in the core group, since other API groups define unrelated kinds with that
    /// name.
    fn detect_typo(version: &str, kind: &str) -> Option<(Self, &'static str)> {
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
    /// Adds the objects in `document`. Empty documents are ignored, and a bare array (e.g. from
    /// `jq .items`) is treated as a list.
    pub fn add(&mut self, document: &Value) {
        self.add_value(document, None);
    }

    /// Adds an object or list. Items in a typed list may omit their kind, in which case `item_kind`
    /// supplies it.
    fn add_value(&mut self, object: &Value, item_kind: Option<Kind>) {
        if object.is_null() {
            return;
        }
        if object.is_array() {
            self.add_items(Some(object), item_kind);
            return;
        }

        let field = |name| object.get(name).and_then(Value::as_str);
        match (field("apiVersion"), field("kind"), item_kind) {
            (Some("v1"), Some("List"), _) => self.add_items(object.get("items"), None),
            (Some("v1"), Some("NodeList"), _) => {
                self.add_items(object.get("items"), Some(Kind::Node))
            }
            (Some(UPLINK_STATE_VERSION), Some("UplinkStateList"), _) => {
                self.add_items(object.get("items"), Some(Kind::UplinkState));
            }
            (Some("v1"), Some("Node"), _) | (None, None, Some(Kind::Node)) => {
                match Node::from_json(object) {
                    Ok(node) => self.nodes.push(node),
                    Err(error) => self.bad.push((Kind::Node, error)),
                }
            }
            (Some(UPLINK_STATE_VERSION), Some("UplinkState"), _)
            | (None, None, Some(Kind::UplinkState)) => match UplinkState::from_json(object) {
                Ok(uplink) => self.uplinks.push(uplink),
                Err(error) => self.bad.push((Kind::UplinkState, error)),
            },
            (Some(version), Some(kind), _) => self.add_unknown_kind(object, version, kind),
            _ => self.not_objects = self.not_objects.saturating_add(1),
        }
    }

    /// Records an error if the object looks like a misspelled Node or `UplinkState`. Otherwise,
    /// counts it as unrelated.
    fn add_unknown_kind(&mut self, object: &Value, version: &str, kind: &str) {
        let Some((intended_kind, correct_spelling)) = Kind::detect_typo(version, kind) else {
            self.others = self.others.saturating_add(1);
            return;
        };
        // Report the correct spelling as the field that the object lacks.
        let error = match parse_name(object) {
            Ok(name) => ObjectError::Missing {
                name,
                field: correct_spelling,
            },
            Err(error) => error,
        };
        self.bad.push((intended_kind, error));
    }

    fn add_items(&mut self, items: Option<&Value>, item_kind: Option<Kind>) {
        match items {
            Some(Value::Array(items)) => {
                for item in items {
                    self.add_value(item, item_kind);
                }
            }
            // Accept a single item written without its leading YAML dash.
            Some(item) => self.add_value(item, item_kind),
            None => {}
        }
    }
}
