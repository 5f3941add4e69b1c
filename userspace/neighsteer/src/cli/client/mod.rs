//! Reads the node for commands: from the running agent, or from the databases.

pub(crate) mod answer;
pub(crate) mod live;
