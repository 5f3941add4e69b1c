//! Turns rustdoc's JSON of a crate into lines of Rust that name each of its public items.

use std::collections::{BTreeSet, VecDeque};

use serde_json::Value;

/// The traits whose implementations are recorded. tests/api imports them.
const TRAITS: [&str; 13] = [
    "Clone",
    "Copy",
    "Debug",
    "Default",
    "DeserializeOwned",
    "Display",
    "Eq",
    "Error",
    "FromStr",
    "Hash",
    "Ord",
    "Send",
    "Serialize",
];

/// A module of tests/api, for the crates of one release.
pub(super) fn module(name: &str, crates: &[Value]) -> String {
    let mut lines = Lines::default();
    for document in crates {
        lines.add_crate(&Crate(document));
    }
    let head = format!(
        "//! The public items of release {name}, written by `cargo xtask api --record`.\n//!"
    );
    let links = lines.links.iter().map(|it| format!("//! [`{it}`]"));
    let all = [head]
        .into_iter()
        .chain(links)
        .chain([String::new()])
        .chain(lines.code);
    all.map(|line| line + "\n").collect()
}

struct Crate<'a>(&'a Value);

impl<'a> Crate<'a> {
    /// `None` for an item of another crate.
    fn item(&self, id: &Value) -> Option<&'a Value> {
        self.0.get("index")?.get(id.to_string())
    }

    /// The items whose IDs an array has.
    fn items(&self, of: &Value, pointer: &str) -> Vec<&'a Value> {
        let ids = of.pointer(pointer).and_then(Value::as_array);
        ids.into_iter()
            .flatten()
            .filter_map(|id| self.item(id))
            .collect()
    }

    /// What a module exports: each name, and the item if it is of this crate.
    fn exports(&self, module: &Value) -> Vec<(&'a str, Option<&'a Value>)> {
        let export = |item: &'a Value| match item.pointer("/inner/use") {
            Some(import) => {
                let target = import.get("id").and_then(|id| self.item(id));
                match target.filter(|_| import.get("is_glob") == Some(&Value::Bool(true))) {
                    Some(module) => self.exports(module),
                    None => vec![(name(import), target)],
                }
            }
            None => vec![(name(item), Some(item))],
        };
        self.items(module, "/inner/module/items")
            .into_iter()
            .flat_map(export)
            .collect()
    }

    /// The public fields of a struct or variant.
    fn fields(&self, item: &Value) -> Vec<&'a str> {
        let lists = [
            "struct/kind/plain/fields",
            "struct/kind/tuple",
            "variant/kind/struct/fields",
            "variant/kind/tuple",
        ];
        lists
            .iter()
            .flat_map(|it| self.items(item, &format!("/inner/{it}")))
            .map(name)
            .collect()
    }
}

fn name(item: &Value) -> &str {
    item.get("name").and_then(Value::as_str).unwrap_or_default()
}

/// The part of an item that is particular to its kind.
fn inner(item: &Value) -> Option<&Value> {
    item.get("inner")?.as_object()?.values().next()
}

/// Whether code can name the item only if it chooses types for it.
fn is_generic(item: &Value) -> bool {
    let parameters = inner(item).and_then(|it| it.pointer("/generics/params")?.as_array());
    parameters
        .into_iter()
        .flatten()
        .any(|it| it.pointer("/kind/lifetime").is_none())
}

#[derive(Default)]
struct Lines {
    code: Vec<String>,
    /// Members that are generic, or of a generic type or a trait: rustdoc resolves these.
    links: Vec<String>,
}

impl Lines {
    fn add_crate(&mut self, source: &Crate<'_>) {
        let root = source.0.get("root").and_then(|id| source.item(id));
        let mut modules: VecDeque<_> = root
            .map(|it| (name(it).to_owned(), it))
            .into_iter()
            .collect();
        // An item with several paths has its members listed at the shortest.
        let mut seen = BTreeSet::new();
        while let Some((path, module)) = modules.pop_front() {
            let exports = source.exports(module);
            self.add("items", &path, exports.iter().map(|(name, _)| *name));
            for (name, item) in exports {
                let Some(item) =
                    item.filter(|it| seen.insert(it.get("id").and_then(Value::as_u64)))
                else {
                    continue;
                };
                let path = format!("{path}::{name}");
                match item.pointer("/inner/module") {
                    Some(_) => modules.push_back((path, item)),
                    None => self.add_members(source, &path, item),
                }
            }
        }
    }

    fn add_members(&mut self, source: &Crate<'_>, path: &str, item: &Value) {
        let Some(kind) = inner(item) else { return };
        let (mut methods, mut traits) = (source.items(item, "/inner/trait/items"), Vec::new());
        let is_trait = item.pointer("/inner/trait").is_some();
        for block in source.items(kind, "/impls").into_iter().filter_map(inner) {
            match block.pointer("/trait/path").and_then(Value::as_str) {
                None => methods.extend(source.items(block, "/items")),
                Some(_) if block.get("is_negative") == Some(&Value::Bool(true)) => {}
                Some(_) if block.get("blanket_impl").is_some_and(|it| !it.is_null()) => {}
                Some("Deserialize") => traits.push("DeserializeOwned"),
                Some(name) => traits.extend(TRAITS.iter().find(|it| **it == name)),
            }
        }
        let (fields, variants) = (source.fields(item), source.items(kind, "/variants"));
        let link = |name: &str| format!("{path}::{name}");
        if is_trait || is_generic(item) {
            let members = methods.into_iter().chain(variants).map(name).chain(fields);
            self.links
                .extend(members.filter(|it| it.parse::<u8>().is_err()).map(link));
            return;
        }
        let (generic, methods): (Vec<_>, Vec<_>) =
            methods.into_iter().partition(|it| is_generic(it));
        self.links.extend(generic.into_iter().map(name).map(link));
        let variant = |it: &&Value| format!("{}({})", name(it), source.fields(it).join(" "));
        let variants: Vec<String> = variants.iter().map(variant).collect();
        self.add("fields", path, fields);
        self.add("variants", path, variants.iter().map(String::as_str));
        self.add("methods", path, methods.into_iter().map(name));
        self.add("traits", path, traits);
    }

    fn add<'a>(&mut self, kind: &str, path: &str, names: impl IntoIterator<Item = &'a str>) {
        let names = Vec::from_iter(BTreeSet::from_iter(names)).join(" ");
        if !names.is_empty() {
            self.code.push(format!("{kind}!({path}: {names});"));
        }
    }
}
