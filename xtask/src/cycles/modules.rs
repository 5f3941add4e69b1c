//! Reads a crate's modules, by following its `mod` lines.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use syn::{Expr, Item, ItemMod, Lit};

use super::scope::{self, Scope};

/// The modules of a crate, by their paths from `crate`.
pub(super) type Modules = BTreeMap<Vec<String>, Module>;

/// One module.
pub(super) struct Module {
    /// The file with the module's text. An inline module has its parent's.
    pub(super) file: PathBuf,
    pub(super) scope: Scope,
}

/// Reads the crate that starts at `root_file`, without its test modules.
pub(super) fn read(root_file: &Path) -> anyhow::Result<Modules> {
    let mut modules = Modules::new();
    let folder = root_file.with_file_name("");
    add(&mut modules, &[], root_file, &folder, &parse(root_file)?)?;
    Ok(modules)
}

/// Adds the module at `path`, and its submodules, whose files are in `folder`.
fn add(
    modules: &mut Modules,
    path: &[String],
    file: &Path,
    folder: &Path,
    items: &[Item],
) -> anyhow::Result<()> {
    let mut scope = Scope::default();
    for item in items {
        let Item::Mod(child) = item else {
            scope.add(item);
            continue;
        };
        if scope::is_exempt(&child.attrs) {
            continue;
        }
        let name = child.ident.to_string();
        let folder = folder.join(name.trim_start_matches("r#"));
        let path = [path, &[name]].concat();
        if let Some((_, items)) = &child.content {
            add(modules, &path, file, &folder, items)?;
        } else if let Some(relative) = path_attribute(child) {
            let file = file.with_file_name(relative);
            add(
                modules,
                &path,
                &file,
                &file.with_file_name(""),
                &parse(&file)?,
            )?;
        } else {
            let file = Some(folder.join("mod.rs"))
                .filter(|file| file.exists())
                .unwrap_or_else(|| folder.with_extension("rs"));
            add(modules, &path, &file, &folder, &parse(&file)?)?;
        }
    }
    let file = file.to_path_buf();
    modules.insert(path.to_vec(), Module { file, scope });
    Ok(())
}

fn parse(file: &Path) -> anyhow::Result<Vec<Item>> {
    let text =
        fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let parsed =
        syn::parse_file(&text).with_context(|| format!("cannot parse {}", file.display()))?;
    Ok(parsed.items)
}

/// The value of a module's `#[path = "…"]`.
fn path_attribute(module: &ItemMod) -> Option<String> {
    let mut attributes = module.attrs.iter();
    let attribute = attributes.find(|attribute| attribute.path().is_ident("path"))?;
    if let Expr::Lit(value) = &attribute.meta.require_name_value().ok()?.value
        && let Lit::Str(text) = &value.lit
    {
        return Some(text.value());
    }
    None
}
