//! Reads the node for commands: from the running agent, from the databases, or from a bundle.

pub(crate) mod answer;
pub(crate) mod live;
pub(crate) mod node_checks;
pub(crate) mod node_objects;
pub(crate) mod source;
