//! Follows a path through imports, re-exports and globs to the module that defines its item.

use super::{
    modules::Modules,
    scope::{self, Mention},
};

/// An item of the crate.
pub(super) struct Item {
    /// The path of the module that defines the item.
    pub(super) module: Vec<String>,
    pub(super) name: String,
}

/// What one name stands for. A module and a function can share a name; another crate's name has neither.
#[derive(Default)]
struct Meaning {
    module: Option<Vec<String>>,
    items: Vec<Item>,
}

/// The items of this crate that a path in the module `from` names.
pub(super) fn items(modules: &Modules, from: &[String], mention: &Mention) -> Vec<Item> {
    let mut resolver = Resolver {
        modules,
        pending: Vec::new(),
    };
    let meaning = resolver.path(from, &mention.path).unwrap_or_default();
    // If the code calls the function, too, the call is another mention.
    if mention.is_import && meaning.module.is_some() {
        return Vec::new();
    }
    meaning.items
}

struct Resolver<'a> {
    modules: &'a Modules,
    /// The modules and names that are being looked up: imports and globs can lead back to them.
    pending: Vec<(Vec<String>, String)>,
}

impl Resolver<'_> {
    /// Resolves `path` as the module `from` sees it. `None` if the first segment is not in scope.
    fn path(&mut self, from: &[String], path: &[String]) -> Option<Meaning> {
        let (mut name, rest) = path.split_first()?;
        let mut meaning = self.name(from, name)?;
        for next in rest {
            let Some(module) = meaning.module.take() else {
                // The rest of the path is a variant or an associated item, or is in another crate.
                return scope::is_capitalised(name).then_some(meaning);
            };
            name = next;
            // A name that the module seems to lack is defined there by a macro.
            meaning = self.name(&module, name).unwrap_or_else(|| Meaning {
                module: None,
                items: vec![Item {
                    module,
                    name: name.clone(),
                }],
            });
        }
        Some(meaning)
    }

    /// Looks `name` up in `module`. `None` if the module neither defines nor imports the name.
    fn name(&mut self, module: &[String], name: &str) -> Option<Meaning> {
        let path = match name {
            "crate" => Vec::new(),
            "self" => module.to_vec(),
            "super" => module.split_last()?.1.to_vec(),
            _ => [module, &[name.to_owned()]].concat(),
        };
        let scope = &self.modules.get(module)?.scope;
        let mut meaning = Meaning {
            module: self.modules.contains_key(&path).then_some(path),
            items: Vec::new(),
        };
        if scope.items.contains(name) {
            meaning.items.push(Item {
                module: module.to_vec(),
                name: name.to_owned(),
            });
        }
        let is_defined = meaning.module.is_some() || !meaning.items.is_empty();
        let lookup = (module.to_vec(), name.to_owned());
        if self.pending.contains(&lookup) {
            return is_defined.then_some(meaning);
        }
        self.pending.push(lookup);
        let found = if let Some(imports) = scope.imports.get(name) {
            for imported in imports.iter().filter_map(|path| self.path(module, path)) {
                meaning.module = meaning.module.or(imported.module);
                meaning.items.extend(imported.items);
            }
            Some(meaning)
        } else if !meaning.items.is_empty() {
            Some(meaning)
        } else {
            // A submodule does not shadow a glob's function of its name.
            let mut globs = scope.globs.iter();
            match globs.find_map(|glob| self.through_glob(module, glob, name)) {
                Some(imported) => Some(Meaning {
                    module: meaning.module.or(imported.module),
                    items: imported.items,
                }),
                None => is_defined.then_some(meaning),
            }
        };
        self.pending.pop();
        found
    }

    /// Looks `name` up in what `use glob::*` brings into `module`.
    fn through_glob(&mut self, module: &[String], glob: &[String], name: &str) -> Option<Meaning> {
        let source = self.path(module, glob)?.module?;
        self.name(&source, name)
    }
}
