//! Finds the circles among the entries of each folder: its files, `mod.rs` included, and its subfolders.
//!
//! That finds every circle of files, too: as a circle of entries in the deepest folder that holds them all.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use super::{modules::Modules, resolve};

/// For each entry, the entries of the same folder that it uses.
type Graph = BTreeMap<PathBuf, BTreeMap<PathBuf, Uses>>;

/// For each using file and defining file, the first line that uses each item.
type Uses = BTreeMap<(PathBuf, PathBuf), BTreeMap<String, usize>>;

/// One paragraph for each set of entries that all depend on each other, with paths relative to `top`.
pub(super) fn describe(modules: &Modules, top: &Path) -> Vec<String> {
    let graph = graph(modules, top);
    let reachable: BTreeMap<_, _> = graph
        .keys()
        .map(|entry| (entry, reachable_from(&graph, entry)))
        .collect();
    let circles: BTreeSet<Vec<&PathBuf>> = reachable
        .iter()
        .map(|(entry, others)| {
            let others = others.iter().copied();
            others
                .filter(|other| {
                    reachable
                        .get(other)
                        .is_some_and(|back| back.contains(entry))
                })
                .collect()
        })
        .collect();
    circles
        .iter()
        .filter(|circle| !circle.is_empty())
        .map(|circle| paragraph(&graph, circle))
        .collect()
}

fn graph(modules: &Modules, top: &Path) -> Graph {
    let relative = |file: &Path| file.strip_prefix(top).unwrap_or(file).to_path_buf();
    let mut graph = Graph::new();
    for (path, module) in modules {
        for mention in &module.scope.mentions {
            for item in resolve::items(modules, path, mention) {
                let Some(defining) = modules.get(&item.module) else {
                    continue;
                };
                let files = (relative(&module.file), relative(&defining.file));
                let Some((user, used)) = sibling_entries(&files.0, &files.1) else {
                    continue;
                };
                let uses = graph.entry(user).or_default().entry(used).or_default();
                let lines = uses.entry(files).or_default();
                lines.entry(item.name).or_insert(mention.line);
            }
        }
    }
    graph
}

/// The entries that lead to two files, in the deepest folder that holds both. `None` if the files are one.
fn sibling_entries(first: &Path, second: &Path) -> Option<(PathBuf, PathBuf)> {
    let depth = first.iter().zip(second).position(|(a, b)| a != b)?;
    let entry = |file: &Path| file.iter().take(depth + 1).collect();
    Some((entry(first), entry(second)))
}

/// The entries that `start` uses, directly or through others.
fn reachable_from<'a>(graph: &'a Graph, start: &'a PathBuf) -> BTreeSet<&'a PathBuf> {
    let mut reached = BTreeSet::new();
    let mut queue = vec![start];
    while let Some(entry) = queue.pop() {
        let used = graph.get(entry).into_iter().flat_map(BTreeMap::keys);
        queue.extend(used.filter(|used| reached.insert(*used)));
    }
    reached
}

/// Names the entries of a circle, and then the uses between them.
fn paragraph(graph: &Graph, circle: &[&PathBuf]) -> String {
    let entries: Vec<_> = circle.iter().map(|entry| entry.to_string_lossy()).collect();
    let mut lines = vec![format!("circle: {}", entries.join(", "))];
    let uses = circle
        .iter()
        .filter_map(|entry| graph.get(*entry))
        .flatten()
        .filter(|(used, _)| circle.contains(used))
        .flat_map(|(_, uses)| uses);
    for ((user, defining), items) in uses {
        let names: Vec<_> = items.keys().map(String::as_str).collect();
        lines.push(format!(
            "  {}:{} uses {} of {}",
            user.display(),
            items.values().min().unwrap_or(&1),
            names.join(", "),
            defining.display()
        ));
    }
    lines.join("\n")
}
