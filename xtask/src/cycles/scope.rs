//! The names that one module defines, imports and mentions.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Delimiter, Ident, Span, TokenStream, TokenTree};
use syn::{
    Attribute, ImplItem, Item, ItemUse, Meta, UseTree, Visibility,
    visit::{self, Visit},
};

/// The names of one module, without those of its submodules and its test code.
#[derive(Default)]
pub(super) struct Scope {
    /// The items that the module defines.
    pub(super) items: BTreeSet<String>,
    /// The paths that `use` binds to each name: at most one for each namespace and function body.
    pub(super) imports: BTreeMap<String, Vec<Vec<String>>>,
    /// The paths before `::*`.
    pub(super) globs: Vec<Vec<String>>,
    /// The paths in the module's code and private imports.
    pub(super) mentions: Vec<Mention>,
    /// The variables of the function that is being visited. They shadow items.
    variables: BTreeSet<String>,
}

/// One path in the source text.
pub(super) struct Mention {
    pub(super) path: Vec<String>,
    pub(super) line: usize,
    /// Whether the path is in a `use`, which names a module and a function of one name alike.
    pub(super) is_import: bool,
}

impl Scope {
    /// Adds an item at the top level of the module.
    pub(super) fn add(&mut self, item: &Item) {
        if let Some((attributes, Some(name))) = header(item)
            && !is_exempt(attributes)
        {
            self.items.insert(name.to_string());
        }
        self.variables.clear();
        self.visit_item(item);
    }

    fn add_import(&mut self, tree: &UseTree, mut path: Vec<String>, is_reexport: bool) {
        let (last, alias) = match tree {
            UseTree::Path(parent) => {
                path.push(parent.ident.to_string());
                return self.add_import(&parent.tree, path, is_reexport);
            }
            UseTree::Group(group) => {
                for member in &group.items {
                    self.add_import(member, path.clone(), is_reexport);
                }
                return;
            }
            UseTree::Glob(glob) => {
                // The path can be an enum's, whose variants are not looked up one by one.
                if !is_reexport {
                    self.mention_import(path.clone(), glob.star_token.spans[0]);
                }
                return self.globs.push(path);
            }
            UseTree::Name(name) => (&name.ident, None),
            UseTree::Rename(renamed) => (&renamed.ident, Some(renamed.rename.to_string())),
        };
        if last != "self" {
            path.push(last.to_string());
        }
        if let Some(name) = alias.or_else(|| path.last().cloned()) {
            self.imports.entry(name).or_default().push(path.clone());
        }
        if !is_reexport {
            self.mention_import(path, last.span());
        }
    }

    fn mention_import(&mut self, path: Vec<String>, span: Span) {
        self.mentions.push(Mention {
            path,
            line: span.start().line,
            is_import: true,
        });
    }

    fn mention(&mut self, segments: &[&Ident]) {
        let Some(first) = segments.first() else {
            return;
        };
        if segments.len() > 1 || !self.variables.contains(&first.to_string()) {
            self.mentions.push(Mention {
                path: segments.iter().map(ToString::to_string).collect(),
                line: first.span().start().line,
                is_import: false,
            });
        }
    }

    /// Finds the paths in the arguments of a macro or an attribute, which have no known grammar.
    fn scan(&mut self, tokens: TokenStream) {
        let tokens: Vec<_> = tokens.into_iter().collect();
        let mut rest = tokens.as_slice();
        while let [token, after @ ..] = rest {
            rest = after;
            match (token, after) {
                (TokenTree::Group(group), _) => self.scan(group.stream()),
                // Skip the second dot of a range, or the name of a field or method.
                (TokenTree::Punct(dot), [TokenTree::Ident(_) | TokenTree::Punct(_), tail @ ..])
                    if dot.as_char() == '.' =>
                {
                    rest = tail;
                }
                (TokenTree::Ident(first), _) => {
                    let mut segments = vec![first];
                    while let [
                        TokenTree::Punct(colon),
                        TokenTree::Punct(second_colon),
                        TokenTree::Ident(segment),
                        tail @ ..,
                    ] = rest
                        && [colon.as_char(), second_colon.as_char()] == [':'; 2]
                    {
                        segments.push(segment);
                        rest = tail;
                    }
                    let is_call = matches!(rest, [TokenTree::Group(group), ..]
                        if group.delimiter() == Delimiter::Parenthesis);
                    // Any other lower-case word is more likely a key or a variable than an item.
                    if segments.len() > 1 || is_call || is_capitalised(&first.to_string()) {
                        self.mention(&segments);
                    }
                }
                _ => {}
            }
        }
    }
}

impl Visit<'_> for Scope {
    fn visit_item(&mut self, item: &Item) {
        if !header(item).is_some_and(|(attributes, _)| is_exempt(attributes)) {
            visit::visit_item(self, item);
        }
    }

    fn visit_impl_item(&mut self, item: &ImplItem) {
        let attributes = match item {
            ImplItem::Const(constant) => constant.attrs.as_slice(),
            ImplItem::Fn(function) => &function.attrs,
            _ => &[],
        };
        if !is_exempt(attributes) {
            self.variables.clear();
            visit::visit_impl_item(self, item);
        }
    }

    fn visit_item_use(&mut self, import: &ItemUse) {
        let is_reexport = !matches!(import.vis, Visibility::Inherited);
        self.add_import(&import.tree, Vec::new(), is_reexport);
    }

    fn visit_pat_ident(&mut self, pattern: &syn::PatIdent) {
        self.variables.insert(pattern.ident.to_string());
        visit::visit_pat_ident(self, pattern);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let segments: Vec<_> = path.segments.iter().map(|segment| &segment.ident).collect();
        self.mention(&segments);
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        self.scan(call.tokens.clone());
    }

    fn visit_attribute(&mut self, attribute: &Attribute) {
        if let Meta::List(arguments) = &attribute.meta {
            self.scan(arguments.tokens.clone());
        }
    }

    // The path in `pub(in path)` is no use of an item.
    fn visit_visibility(&mut self, _: &Visibility) {}
}

/// Whether `attributes` compile their item only for tests or for rustdoc.
pub(super) fn is_exempt(attributes: &[Attribute]) -> bool {
    attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident("cfg"))
        .filter_map(|attribute| attribute.parse_args::<Ident>().ok())
        .any(|condition| condition == "test" || condition == "doc")
}

/// Whether `name` is spelt as a type or a constant is.
pub(super) fn is_capitalised(name: &str) -> bool {
    name.starts_with(char::is_uppercase)
}

/// The attributes of an item, and the name that the item defines.
fn header(item: &Item) -> Option<(&[Attribute], Option<&Ident>)> {
    Some(match item {
        Item::Const(item) => (&item.attrs, Some(&item.ident)),
        Item::Enum(item) => (&item.attrs, Some(&item.ident)),
        Item::Fn(item) => (&item.attrs, Some(&item.sig.ident)),
        Item::Impl(item) => (&item.attrs, None),
        Item::Macro(item) => (&item.attrs, item.ident.as_ref()),
        Item::Static(item) => (&item.attrs, Some(&item.ident)),
        Item::Struct(item) => (&item.attrs, Some(&item.ident)),
        Item::Trait(item) => (&item.attrs, Some(&item.ident)),
        Item::Type(item) => (&item.attrs, Some(&item.ident)),
        Item::Union(item) => (&item.attrs, Some(&item.ident)),
        Item::Use(item) => (&item.attrs, None),
        _ => return None,
    })
}
