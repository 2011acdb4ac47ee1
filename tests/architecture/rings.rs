//! No module imports one that imports it, directly or through others.
//!
//! A module and those inside it are one unit, so the rule is for siblings, at every depth. An import
//! through a re-export counts for the module that defines the item. Tests may import anything.

use std::collections::{BTreeMap, BTreeSet};

use syn::{Item, UseTree, visit::Visit};

use crate::sources::{all, read};

/// The names from the root of a crate to a module or item.
type Path = Vec<String>;

/// The imports and paths of one module, as written.
#[derive(Default)]
struct Module {
    /// Paths of imports, by the name that they get.
    imports: BTreeMap<String, Path>,
    paths: BTreeSet<Path>,
}

impl Module {
    fn import(&mut self, mut path: Path, tree: &UseTree) {
        let (last, name) = match tree {
            UseTree::Path(step) => {
                path.push(step.ident.to_string());
                return self.import(path, &step.tree);
            }
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.import(path.clone(), tree));
            }
            UseTree::Glob(_) => ("self".to_owned(), Some("*".to_owned())),
            UseTree::Name(name) => (name.ident.to_string(), None),
            UseTree::Rename(rename) => (rename.ident.to_string(), Some(rename.rename.to_string())),
        };
        path.extend((last != "self").then_some(last));
        self.imports.extend(name.or(path.last().cloned()).map(|name| (name, path.clone())));
        self.paths.insert(path);
    }
}

impl Visit<'_> for Module {
    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        self.import(Path::new(), &item.tree);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        if path.segments.len() > 1 {
            self.paths.insert(path.segments.iter().map(|it| it.ident.to_string()).collect());
        }
        syn::visit::visit_path(self, path);
    }

    /// The arguments of a macro are not parsed, so paths are looked for in their text.
    fn visit_macro(&mut self, call: &syn::Macro) {
        let text = call.tokens.to_string().replace(" :: ", "::");
        let words = text.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
        let paths = words.filter(|word| word.contains("::"));
        self.paths.extend(paths.map(|path| path.split("::").map(String::from).collect()));
    }

    // `pub(in path)` imports nothing.
    fn visit_visibility(&mut self, _: &syn::Visibility) {}
}

/// The modules of one crate.
#[derive(Default)]
struct Crate(BTreeMap<Path, Module>);

impl Crate {
    /// Adds a module, and those inside it. `file` returns the text of a module.
    fn add(&mut self, path: &[String], items: &[Item], file: &dyn Fn(&[String]) -> String) {
        let mut module = Module::default();
        for item in items {
            match item {
                Item::Mod(inner) if is_for_tests(&inner.attrs) => {}
                Item::Use(import) if is_for_tests(&import.attrs) => {}
                Item::Mod(inner) => {
                    let path = [path, &[inner.ident.to_string()]].concat();
                    match &inner.content {
                        Some((_, items)) => self.add(&path, items, file),
                        None => self.add_file(&path, file),
                    }
                }
                other => module.visit_item(other),
            }
        }
        self.0.insert(path.into(), module);
    }

    fn add_file(&mut self, path: &[String], file: &dyn Fn(&[String]) -> String) {
        self.add(path, &syn::parse_file(&file(path)).expect("valid Rust").items, file);
    }

    /// Returns the module that defines what `path` names in the module `from`. A path into another
    /// crate ends in the module that imports it.
    fn resolve(&self, from: &[String], path: &[String], hops: usize) -> Path {
        let mut at = from.to_vec();
        for (index, name) in path.iter().enumerate() {
            let inner = [&at[..], std::slice::from_ref(name)].concat();
            match name.as_str() {
                "crate" => at.clear(),
                "super" => at.truncate(at.len().saturating_sub(1)),
                "self" => {}
                _ if self.0.contains_key(&inner) => at = inner,
                // `use tracing::{self}` would lead to itself forever.
                _ => match self.0[&at].imports.get(name).filter(|_| hops < 8) {
                    Some(import) => {
                        let path = [import, &path[index + 1..]].concat();
                        return self.resolve(&at, &path, hops + 1);
                    }
                    None => break,
                },
            }
        }
        at
    }

    /// Returns the imports that are part of a ring, each with one example.
    fn rings(&self) -> Vec<String> {
        let mut edges: BTreeMap<Path, BTreeMap<Path, String>> = BTreeMap::new();
        for (from, module) in &self.0 {
            for path in &module.paths {
                let to = self.resolve(from, path, 0);
                if let Some(depth) = from.iter().zip(&to).position(|(one, other)| one != other) {
                    let example = format!("{} uses {}", from.join("::"), path.join("::"));
                    let of_sibling = edges.entry(from[..=depth].into()).or_default();
                    of_sibling.insert(to[..=depth].into(), example);
                }
            }
        }
        let reaches = |start: &Path, goal: &Path| {
            let (mut seen, mut open) = (BTreeSet::new(), vec![start]);
            while let Some(at) = open.pop() {
                let next = edges.get(at).into_iter().flat_map(BTreeMap::keys);
                open.extend(next.filter(|next| seen.insert(*next)));
            }
            seen.contains(goal)
        };
        let all = edges.iter().flat_map(|(from, to)| to.iter().map(move |edge| (from, edge)));
        all.filter(|(from, (to, _))| reaches(to, from)).map(|(_, (_, it))| it.clone()).collect()
    }
}

fn is_for_tests(attributes: &[syn::Attribute]) -> bool {
    let mut lists = attributes.iter().filter_map(|it| it.meta.require_list().ok());
    lists.any(|list| list.path.is_ident("cfg") && list.tokens.to_string() == "test")
}

#[test]
fn no_modules_import_each_other() {
    let files = all();
    let roots = files.iter().filter(|it| it.ends_with("src/lib.rs") || it.ends_with("src/main.rs"));
    let (mut modules, mut wrong) = (0, BTreeMap::new());
    for root in roots {
        let (folder, _) = root.rsplit_once('/').expect("the file is in a folder");
        let mut found = Crate::default();
        found.add_file(&[], &|module| {
            let stem = format!("{folder}/{}", module.join("/"));
            let names = [format!("{stem}.rs"), format!("{stem}/mod.rs")];
            let name = names.iter().find(|name| files.contains(name));
            read(if module.is_empty() { root } else { name.expect(&stem) })
        });
        modules += found.0.len();
        wrong.extend(Some((root, found.rings())).filter(|(_, rings)| !rings.is_empty()));
    }
    assert!(modules > 500, "only {modules} modules were found");
    assert!(wrong.is_empty(), "move what these modules share to a lower one: {wrong:#?}");
}

#[test]
fn rings_are_found_in_every_form() {
    let cases = [
        ("mod a { use crate::b::B; } mod b { use super::{a::{self as x}}; }", 2),
        ("mod a { fn f() { crate::b::g() } } mod b { fn g() { m!(x, crate::a::f()) } }", 2),
        ("mod a { use crate::b; } mod b { use crate::c::*; } mod c { use crate::a; }", 3),
        ("mod p { pub use a::A; mod a { use super::b::B; } mod b { use super::A; } }", 2),
        ("mod a { mod x { use crate::b::y::Y; } } mod b { mod y { use crate::a::A; } }", 2),
        ("mod a { use crate::b::B; } mod b { #[cfg(test)] mod tests { use crate::a::A; } }", 0),
        ("mod p { use x::X; mod x { use super::P; } }", 0),
    ];
    for (code, imports) in cases {
        let mut found = Crate::default();
        found.add_file(&[], &|_| code.to_owned());
        assert_eq!(found.rings().len(), imports, "{code}");
    }
}
