//! Names the node in JSON output.

use std::{cell::OnceCell, collections::BTreeMap, path::PathBuf, thread};

use clap::ArgMatches;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::RawValue;

use crate::{
    agent::api::{
        agent_status::host_name,
        socket::{Command, request_as},
    },
    cli::args::parse::Parsed,
};

/// The node's name for JSON output.
pub(crate) struct NodeName {
    /// A bundle's node, or the value of `--node-name`.
    pub(crate) given: Option<String>,
    state_dir: Option<PathBuf>,
    queried: OnceCell<String>,
}

impl NodeName {
    /// Reads `--node-name` and `--state-dir`. For a command without these flags, their variables and the configuration
    /// file count.
    pub(in crate::cli) fn of(parsed: &Parsed) -> Self {
        fn value<T: Clone + Send + Sync + 'static>(
            sources: [&ArgMatches; 2],
            id: &str,
        ) -> Option<T> {
            sources
                .iter()
                .find_map(|matches| matches.try_get_one(id).ok()?.cloned())
        }
        let mut given = &parsed.matches;
        while let Some((_, subcommand_matches)) = given.subcommand() {
            given = subcommand_matches;
        }
        let agent = parsed.command.find_subcommand("agent");
        let flags = agent.into_iter().flat_map(clap::Command::get_arguments);
        let flags =
            flags.filter(|flag| ["node_name", "state_dir"].contains(&flag.get_id().as_str()));
        let defaults = clap::Command::new("")
            .args(flags)
            .try_get_matches_from([""]);
        let all = [given, &defaults.unwrap_or_default()];
        Self {
            given: value(all, "node_name"),
            state_dir: value(all, "state_dir"),
            queried: OnceCell::new(),
        }
    }

    /// The given name, else the running agent's node (a blocking query), else the host name.
    pub(super) fn get(&self) -> &str {
        let query = || self.state_dir.clone().and_then(query_agent);
        match &self.given {
            Some(name) => name,
            None => self
                .queried
                .get_or_init(|| query().unwrap_or_else(host_name)),
        }
    }
}

fn query_agent(state_dir: PathBuf) -> Option<String> {
    #[derive(Deserialize)]
    struct Status {
        node: String,
    }
    // The caller may be on a runtime, which cannot be blocked on.
    let request = thread::Builder::new().spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().ok()?;
        let status = runtime.block_on(request_as::<Status>(&state_dir, Command::Status));
        Some(status.ok()?.node)
    });
    request.ok()?.join().ok()?
}

/// Adds the node's name as `field` to a JSON object, or to each object of an array, unless the object has that field.
/// The text is edited, because a `Value` would sort the other fields.
pub(super) fn add<'a>(
    json: String,
    field: &str,
    name: impl Fn() -> Option<&'a str>,
) -> serde_json::Result<String> {
    let values: Vec<&RawValue> = if json.starts_with('[') {
        serde_json::from_str(&json)?
    } else {
        vec![serde_json::from_str(&json)?]
    };
    let mut named = String::new();
    let mut rest = &*json;
    for value in values.iter().map(|raw| raw.get()) {
        let Some((before, after)) = rest.split_once(value) else {
            break;
        };
        named += before;
        rest = after;
        let fields = serde_json::from_str::<BTreeMap<String, IgnoredAny>>(value).ok();
        let fields = fields.filter(|fields| !fields.contains_key(field));
        match (value.strip_prefix('{'), fields) {
            (Some(body), Some(fields)) if let Some(name) = name() => {
                let indent = body.strip_suffix(body.trim_start()).unwrap_or_default();
                let space = if indent.is_empty() { "" } else { " " };
                let comma = if fields.is_empty() { "" } else { "," };
                let name = serde_json::to_string(name)?;
                named += &format!("{{{indent}\"{field}\":{space}{name}{comma}{body}");
            }
            _ => named += value,
        }
    }
    Ok(named + rest)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn an_object_and_each_object_of_an_array_get_the_name_unless_they_have_the_field() {
        let name = "a \"b\"";
        for (given, expected) in [
            (json!({}), json!({ "node": name })),
            (json!([]), json!([])),
            (json!({ "node": null }), json!({ "node": null })),
            (
                json!({ "x": { "node": true } }),
                json!({ "node": name, "x": { "node": true } }),
            ),
            (
                json!([{ "x": 1 }, { "x": 1 }, "{}", {}, { "node": "c" }]),
                json!([{ "node": name, "x": 1 }, { "node": name, "x": 1 }, "{}", { "node": name }, { "node": "c" }]),
            ),
        ] {
            for text in [format!("{given}"), format!("{given:#}")] {
                let named = add(text, "node", || Some(name)).unwrap();
                assert_eq!(serde_json::from_str::<Value>(&named).unwrap(), expected);
            }
        }
    }

    #[test]
    fn the_name_comes_first_and_the_other_fields_keep_their_order() {
        let named = add("{\n  \"z\": 1,\n  \"a\": 2\n}".into(), "node", || Some("n"));
        let expected = "{\n  \"node\": \"n\",\n  \"z\": 1,\n  \"a\": 2\n}";
        assert_eq!(named.unwrap(), expected);
    }
}
