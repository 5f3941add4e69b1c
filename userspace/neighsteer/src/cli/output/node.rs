//! Determines the node's name and inserts it into JSON output.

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
    /// The name from a bundle or from `--node-name`.
    pub(crate) explicit: Option<String>,
    state_dir: Option<PathBuf>,
    cached: OnceCell<String>,
}

impl NodeName {
    /// Reads `--node-name` and `--state-dir`. Commands that don't accept these flags fall back to
    /// the environment and the configuration file.
    pub(in crate::cli) fn from_args(parsed: &Parsed) -> Self {
        fn first_value<T: Clone + Send + Sync + 'static>(
            sources: [&ArgMatches; 2],
            id: &str,
        ) -> Option<T> {
            sources
                .iter()
                .find_map(|matches| matches.try_get_one(id).ok()?.cloned())
        }

        let mut innermost = &parsed.matches;
        while let Some((_, subcommand_matches)) = innermost.subcommand() {
            innermost = subcommand_matches;
        }
        // Parse an empty command line with the agent's flags to get the fallback values.
        let flags = parsed
            .command
            .find_subcommand("agent")
            .into_iter()
            .flat_map(clap::Command::get_arguments)
            .filter(|flag| ["node_name", "state_dir"].contains(&flag.get_id().as_str()));
        let defaults = clap::Command::new("")
            .args(flags)
            .try_get_matches_from([""]);
        let sources = [innermost, &defaults.unwrap_or_default()];
        Self {
            explicit: first_value(sources, "node_name").filter(|name: &String| !name.is_empty()),
            state_dir: first_value(sources, "state_dir"),
            cached: OnceCell::new(),
        }
    }

    /// Returns the explicit name if there is one. Otherwise makes a blocking query to the running
    /// agent, and falls back to the host name.
    pub(super) fn get(&self) -> &str {
        let query = || self.state_dir.clone().and_then(query_agent);
        match &self.explicit {
            Some(name) => name,
            None => self
                .cached
                .get_or_init(|| query().unwrap_or_else(host_name)),
        }
    }
}

fn query_agent(state_dir: PathBuf) -> Option<String> {
    #[derive(Deserialize)]
    struct Status {
        node: String,
    }
    // Use a separate thread, since the caller may already be inside a runtime where `block_on` is
    // not allowed.
    let query_thread = thread::Builder::new().spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .ok()?;
        let status = runtime.block_on(request_as::<Status>(&state_dir, Command::Status));
        Some(status.ok()?.node)
    });
    let handle = query_thread.ok()?;
    handle.join().unwrap_or_default()
}

/// Inserts the node name as `field` into a JSON object, or into each object in an array. Existing
/// fields are not overwritten. This edits the text directly because a round trip through `Value`
/// would sort the keys.
pub(super) fn insert_name<'a>(
    json: String,
    field: &str,
    node_name: impl Fn() -> Option<&'a str>,
) -> serde_json::Result<String> {
    let values: Vec<&RawValue> = if json.starts_with('[') {
        serde_json::from_str(&json)?
    } else {
        vec![serde_json::from_str(&json)?]
    };
    let mut result = String::new();
    let mut rest = &*json;
    for value in values.iter().map(|raw| raw.get()) {
        let Some((before, after)) = rest.split_once(value) else {
            break;
        };
        result += before;
        rest = after;
        let fields = serde_json::from_str::<BTreeMap<String, IgnoredAny>>(value).ok();
        if let Some(body) = value.strip_prefix('{')
            && let Some(fields) = fields
            && !fields.contains_key(field)
            && let Some(name) = node_name()
        {
            // Reuse the whitespace after `{`, to keep compact or pretty formatting.
            let indent = body.strip_suffix(body.trim_start()).unwrap_or_default();
            let space = if indent.is_empty() { "" } else { " " };
            let comma = if fields.is_empty() { "" } else { "," };
            let quoted_name = serde_json::to_string(name)?;
            result += &format!("{{{indent}\"{field}\":{space}{quoted_name}{comma}{body}");
        } else {
            result += value;
        }
    }
    Ok(result + rest)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn name_is_added_to_top_level_objects_unless_present() {
        let name = "a \"b\"";
        for (input, expected) in [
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
            for text in [format!("{input}"), format!("{input:#}")] {
                let result = insert_name(text, "node", || Some(name)).unwrap();
                assert_eq!(serde_json::from_str::<Value>(&result).unwrap(), expected);
            }
        }
    }

    #[test]
    fn name_is_inserted_first_and_key_order_is_preserved() {
        let result = insert_name("{\n  \"z\": 1,\n  \"a\": 2\n}".into(), "node", || Some("n"));
        let expected = "{\n  \"node\": \"n\",\n  \"z\": 1,\n  \"a\": 2\n}";
        assert_eq!(result.unwrap(), expected);
    }
}
