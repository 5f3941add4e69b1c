//! Data access for CLI commands. Node state can come from the running agent, the databases or a
//! recorded bundle.

pub(crate) mod answer;
pub(crate) mod live;
pub(crate) mod node_checks;
pub(crate) mod node_objects;
pub(crate) mod source;
