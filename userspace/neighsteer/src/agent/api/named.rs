//! Names the node in the agent's answers.

use serde_json::Value;

use super::socket::Command;

/// Adds the node's name as `node` (`node_name` for neighbours) to an answer's object, or to each object of its array.
/// An existing field, and answers that are keyed by bridge, stay unchanged.
pub(crate) fn named(command: Command, mut answer: Value, node: &str) -> Value {
    let field = match command {
        // These answers are keyed by bridge, and released clients would read `node` as a bridge.
        Command::Rates | Command::Nodes => return answer,
        // In a neighbour, the released field `node` already holds the MAC from its Node object.
        Command::Neighbours => "node_name",
        _ => "node",
    };
    let objects = match &mut answer {
        Value::Array(values) => values.as_mut_slice(),
        value => std::slice::from_mut(value),
    };
    for object in objects.iter_mut().filter_map(Value::as_object_mut) {
        object.entry(field).or_insert_with(|| node.into());
    }
    answer
}
