//! Merges a later file into an earlier one. Both are in the long form.

use std::collections::BTreeSet;

use crate::{
    budget::Budget,
    node::{Node, Result, Tag, Value},
};

/// Cost of comparing an item of a list, in bytes of the budget. Files that add to one long list
/// thousands of times take little memory, but much time.
const COMPARISON: usize = 64;

/// Merges `later` into `base`, which are the values of `key`.
pub(crate) fn merge(
    base: &mut Node,
    mut later: Node,
    key: &str,
    budget: &mut Budget,
) -> Result<()> {
    let mergeable = later.tag == Tag::Merge && base.tag != Tag::Reset;
    if mergeable && !later.items().is_empty() {
        budget.charge_for(&later, base.items().len() * COMPARISON)?;
    }
    match (&mut base.value, &mut later.value) {
        (Value::Map(known), Value::Map(new)) if mergeable => {
            for (key, node) in std::mem::take(new) {
                merge(known.entry(key.clone()).or_default(), node, &key, budget)?;
            }
        }
        (Value::List(_), Value::List(new)) if mergeable && new.is_empty() => {}
        (Value::List(known), Value::List(new)) if mergeable => {
            let replaced: BTreeSet<_> = new.iter().map(|item| identity(item, key)).collect();
            known.retain(|item| !replaced.contains(&identity(item, key)));
            known.append(new);
        }
        _ => *base = later,
    }
    Ok(())
}

/// Returns what an item of the list `key` has in common with the one that it replaces.
fn identity(item: &Node, key: &str) -> String {
    let protocol = item.get("protocol").map_or("tcp", Node::text);
    match key {
        _ if item.is_scalar() => item.text().to_owned(),
        "ports" => match item.get("published") {
            Some(port) => format!("{}/{protocol}", port.text()),
            None => format!(":{}/{protocol}", item.text_of("target")),
        },
        "volumes" => item.text_of("target").to_owned(),
        "x-weft-routes" => item.text_of("name").to_owned(),
        "secrets" | "configs" => item.text_of("source").to_owned(),
        _ => crate::print::yaml(item),
    }
}

/// Removes the values that are tagged `!reset`.
pub(crate) fn remove_reset(node: &mut Node) {
    match &mut node.value {
        Value::Map(map) => map.retain(|_, node| node.tag != Tag::Reset),
        Value::List(items) => items.retain(|node| node.tag != Tag::Reset),
        Value::Null | Value::Text(_) | Value::Literal(_) => {}
    }
    node.children_mut().into_iter().for_each(remove_reset);
}
