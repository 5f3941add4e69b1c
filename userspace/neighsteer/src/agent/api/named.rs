//! Tags the agent's JSON responses with the node name.

use serde_json::Value;

use super::socket::Command;

/// Adds a `node` field (`node_name` for neighbours) to the response object, or to each object in an
/// array. Existing fields and responses keyed by bridge are left unchanged.
pub(crate) fn with_node_name(command: Command, response: Value, node: &str) -> Value {
    let field = match command {
        // These responses are keyed by bridge, so released clients would mistake `node` for a
        // bridge name.
        Command::Rates | Command::Nodes => return response,
        // Neighbours already have a released `node` field, which holds the MAC from the Node
        // object.
        Command::Neighbours => "node_name",
        _ => "node",
    };
    with_node_field(response, field, node)
}

/// Sets `field` to `node` in the response object, or in each object of an array, unless the field
/// already exists.
pub(super) fn with_node_field(mut response: Value, field: &str, node: &str) -> Value {
    let objects = match &mut response {
        Value::Array(values) => values.as_mut_slice(),
        value => std::slice::from_mut(value),
    };
    for object in objects.iter_mut().filter_map(Value::as_object_mut) {
        object.entry(field).or_insert_with(|| node.into());
    }
    response
}
