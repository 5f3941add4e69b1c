//! Names the node in the agent's answers.

use serde_json::Value;

use super::socket::Command;

/// Adds the name to an object, or to each object of an array.
pub(crate) fn named(command: Command, mut answer: Value, node: &str) -> Value {
    let field = match command {
        // The keys are bridges. Released clients would take one more for a bridge.
        Command::Rates | Command::Nodes => return answer,
        // A neighbour's `node` is released as the MAC in its Node object.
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
