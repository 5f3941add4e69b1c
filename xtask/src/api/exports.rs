//! Compares the exports that cargo-semver-checks ignores: re-exports of another crate's items, such as `neighsteer::mirror`, type
//! aliases, and traits that are not built-in derives, such as `Display` and `Serialize`.

use std::collections::BTreeSet;

use serde_json::Value;

/// The traits that a public type must keep, derived or not.
const TRAITS: [&str; 12] = [
    "Clone",
    "Copy",
    "Debug",
    "Default",
    "Deserialize",
    "Display",
    "Eq",
    "Error",
    "FromStr",
    "Hash",
    "Ord",
    "Serialize",
];

/// Returns the public paths and their traits that the former JSON of a crate has, and the present one lacks.
pub(super) fn lost(former: &str, present: &str) -> anyhow::Result<Vec<String>> {
    let former = exports(former)?;
    let present = exports(present)?;
    Ok(former.difference(&present).cloned().collect())
}

fn exports(json: &str) -> anyhow::Result<BTreeSet<String>> {
    let source = Crate(serde_json::from_str(json)?);
    let root = source.0.get("root").and_then(|id| source.item(id));
    let mut found = BTreeSet::new();
    if let Some(root) = root {
        source.add_module(name(root), root, &[], &mut found);
    }
    // Another format must not pass as a crate that exports nothing.
    anyhow::ensure!(!found.is_empty(), "it has no public item");
    Ok(found)
}

struct Crate(Value);

impl Crate {
    /// Looks up an item. Returns `None` if it belongs to another crate.
    fn item(&self, id: &Value) -> Option<&Value> {
        self.0.get("index")?.get(id.to_string())
    }

    /// Resolves the array of item IDs at the JSON `pointer` in `parent`.
    fn items<'a>(&'a self, parent: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> {
        let ids = parent.pointer(pointer).and_then(Value::as_array);
        ids.into_iter().flatten().filter_map(|id| self.item(id))
    }

    /// Adds what a module exports at `path`. `ancestors` are the modules that led here: re-exports may form a loop.
    fn add_module(
        &self,
        path: &str,
        module: &Value,
        ancestors: &[&Value],
        found: &mut BTreeSet<String>,
    ) {
        if ancestors
            .iter()
            .any(|ancestor| ancestor.get("id") == module.get("id"))
        {
            return;
        }
        let ancestors = [ancestors, &[module]].concat();
        let items = self.items(module, "/inner/module/items");
        for item in items.filter(|item| is_public(item)) {
            let (export, target) = match item.pointer("/inner/use") {
                Some(import) => (import, import.get("id").and_then(|id| self.item(id))),
                None => (item, Some(item)),
            };
            let path = if has_flag(export, "is_glob") {
                path.to_owned()
            } else {
                format!("{path}::{}", name(export))
            };
            if let Some(target) = target {
                self.add_module(&path, target, &ancestors, found);
                found.extend(self.traits(target).map(|name| format!("{path}: {name}")));
            }
            found.insert(path);
        }
    }

    /// Returns the [`TRAITS`] that a struct or enum implements.
    fn traits<'a>(&'a self, item: &'a Value) -> impl Iterator<Item = &'a str> {
        ["/inner/struct/impls", "/inner/enum/impls"]
            .into_iter()
            .flat_map(move |pointer| self.items(item, pointer))
            .filter_map(|item| item.pointer("/inner/impl"))
            .filter(|block| block.get("blanket_impl").is_none_or(Value::is_null))
            .filter_map(|block| block.pointer("/trait/path")?.as_str()?.rsplit("::").next())
            .filter(|name| TRAITS.contains(name))
    }
}

fn name(item: &Value) -> &str {
    item.get("name").and_then(Value::as_str).unwrap_or_default()
}

fn is_public(item: &Value) -> bool {
    item.get("visibility")
        .is_some_and(|visibility| visibility == "public")
}

fn has_flag(item: &Value, flag: &str) -> bool {
    item.get(flag) == Some(&Value::Bool(true))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns a crate whose root has these items. The type `Mac` has these `impl` blocks.
    fn document(root: &[u8], impls: &[u8]) -> String {
        let item = |id: u8, name: &str, visibility: &str, inner: Value| {
            let item = json!({"id": id, "name": name, "visibility": visibility, "inner": inner});
            (id.to_string(), item)
        };
        let import = |name: &str, id: u8, is_glob: bool| json!({"use": {"name": name, "id": id, "is_glob": is_glob}});
        let display = json!({"impl": {"trait": {"path": "fmt::Display"}}});
        let index: serde_json::Map<_, _> = [
            item(0, "agent", "public", json!({"module": {"items": root}})),
            item(1, "Mac", "public", json!({"struct": {"impls": impls}})),
            item(2, "", "default", display),
            item(3, "", "public", import("mirror", 99, false)),
            item(4, "released", "crate", json!({"module": {"items": [1, 3]}})),
            item(5, "", "public", import("released", 4, true)),
        ]
        .into_iter()
        .collect();
        json!({"root": 0, "index": index}).to_string()
    }

    #[test]
    fn a_re_export_of_another_crate_and_a_trait_are_missed() {
        let lost = lost(&document(&[1, 3], &[2]), &document(&[1, 4], &[])).unwrap();
        assert_eq!(lost, ["agent::Mac: Display", "agent::mirror"]);
    }

    #[test]
    fn items_may_move_to_a_private_module_that_a_glob_re_exports() {
        let lost = lost(&document(&[1, 3], &[2]), &document(&[4, 5], &[2])).unwrap();
        assert_eq!(lost, [""; 0]);
    }

    #[test]
    fn json_of_another_format_is_an_error() {
        assert!(lost("{}", "{}").is_err());
    }
}
