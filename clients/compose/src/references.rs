//! Checks the names by which services refer to other parts of the merged file.

use std::collections::BTreeSet;

use crate::node::{Diagnostic, Node, Result};

const SERVICES_MAX: usize = 1_000;
/// Maximum length of the `name` of an object, of which each of its users gets a copy.
const NAME_MAX: usize = 1_024;

pub(crate) fn check(root: &mut Node, warnings: &mut Vec<Diagnostic>) -> Result<()> {
    if let Some((_, service)) = root.entries_of("services").nth(SERVICES_MAX) {
        return Err(service.diagnostic(format!("a stack has at most {SERVICES_MAX} services")));
    }
    for section in ["networks", "volumes", "secrets", "configs"] {
        let mut names = root.entries_of(section).filter_map(|(_, object)| object.get("name"));
        if let Some(name) = names.find(|name| name.text().len() > NAME_MAX) {
            return Err(name.diagnostic(format!("longer than {NAME_MAX} bytes")));
        }
    }
    root.entries_of("services").try_for_each(|(_, service)| check_service(root, service))?;
    if let Some(services) = root.get_mut("services") {
        drop_impossible_dependencies(services, warnings);
    }
    Ok(())
}

fn check_service(root: &Node, service: &Node) -> Result<()> {
    let defined = |section: &str, name: &str, node: &Node| {
        let found = root.get(section).and_then(|all| all.get(name));
        found.map(drop).ok_or_else(|| {
            node.diagnostic(format!("{name:?} is not defined")).hint(format!(
                "add it to the top-level `{section}`, with `external: true` if it exists already"
            ))
        })
    };
    for (name, node) in service.entries_of("networks").filter(|(name, _)| *name != "default") {
        defined("networks", name, node)?;
    }
    for mount in service.items_of("volumes") {
        if mount.require("type")?.text() == "volume" && !mount.text_of("source").is_empty() {
            defined("volumes", mount.text_of("source"), mount)?;
        }
    }
    for secret in service
        .items_of("x-weft-routes")
        .iter()
        .flat_map(|it| ["certificate", "basic-auth"].map(|key| it.get(key)))
        .flatten()
    {
        defined("secrets", secret.text(), secret)?;
    }
    for section in ["secrets", "configs"] {
        for item in service.items_of(section) {
            defined(section, item.require("source")?.text(), item)?;
        }
    }
    Ok(())
}

/// Drops dependencies that would be waited for forever. They are not errors, because
/// `docker stack` deploys such files.
fn drop_impossible_dependencies(services: &mut Node, warnings: &mut Vec<Diagnostic>) {
    let mut search =
        Search { services, path: Vec::new(), seen: BTreeSet::new(), found: Vec::new() };
    services.entries().for_each(|(name, _)| search.visit(name));
    for (service, other, why) in search.found {
        let all = services.get_mut(&service).and_then(|service| service.get_mut("depends_on"));
        let dropped = all.and_then(|all| all.remove(&other));
        let required = dropped.filter(|node| node.get("required").is_none_or(Node::is_true));
        warnings.extend(required.map(|node| node.ignored(why)));
    }
}

/// Depth-first search through the dependencies.
struct Search<'a> {
    services: &'a Node,
    path: Vec<&'a str>,
    seen: BTreeSet<&'a str>,
    /// A service, its impossible dependency, and the reason.
    found: Vec<(String, String, String)>,
}

impl<'a> Search<'a> {
    fn visit(&mut self, name: &'a str) {
        let Some(service) = self.services.get(name).filter(|_| self.seen.insert(name)) else {
            return;
        };
        self.path.push(name);
        for (other, _) in service.entries_of("depends_on") {
            let why = if self.services.get(other).is_none() {
                format!("the stack has no service {other}")
            } else if self.path.contains(&other) {
                format!("{other} and {name} depend on each other")
            } else {
                self.visit(other);
                continue;
            };
            self.found.push((name.to_owned(), other.to_owned(), why));
        }
        self.path.pop();
    }
}
