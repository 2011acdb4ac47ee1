//! Reads a lab file, and finds its mistakes before anything is created.

mod cards;
mod nodes;
mod sites;
#[cfg(test)]
mod tests;
mod vm;

use std::path::{Path, PathBuf};

use weft_compose::{
    Diagnostic, Node, Options, Result,
    Shape::{self, List, Named, Object, Refused, Text},
};

use crate::plan::{MAX, Plan};

pub use nodes::check_program;

/// Flags as a mapping: a value, or a list for a repeated flag.
const FLAGS: Shape = Named(&List(&Text));
const OUTSIDE: Shape = Refused("write `internet: true` at the top of the file");
pub const FILE: Shape = Object(&[
    ("name", Text),
    ("sites", Named(&sites::SITE)),
    ("nodes", Named(&nodes::NODE)),
    ("cluster", FLAGS),
    ("images", List(&Text)),
    ("stacks", Named(&Shape::File)),
    ("internet", Shape::Boolean),
    ("outside", OUTSIDE),
]);
/// Longest name of a lab, site or node. A socket's path must have room for that of a node.
const NAME_MAX: usize = 63;
const ARCHIVE_ENDINGS: [&str; 6] = [".tar", ".tgz", ".tar.gz", ".tar.zst", ".tar.xz", ".tar.bz2"];

#[derive(Debug)]
pub struct LabFile {
    pub name: Option<String>,
    pub plan: Plan,
    pub images: Images,
    pub stacks: Vec<Stack>,
    /// Parts that only the command line can check.
    pub unchecked: Vec<Unchecked>,
}

#[derive(Debug, Default)]
pub struct Images {
    /// Images in the store of the machine's own daemon.
    pub names: Vec<String>,
    pub archives: Vec<PathBuf>,
    /// Directories that stacks use as images. VMs get a copy.
    pub directories: Vec<String>,
}

#[derive(Debug)]
pub struct Stack {
    pub name: String,
    pub file: PathBuf,
    pub place: Node,
}

#[derive(Debug)]
pub enum Unchecked {
    /// The flags of a command such as `cluster init`, with their places.
    Flags { command: &'static str, flags: Vec<(String, Node)> },
    /// An entry of [`Images::names`].
    Image(Node),
}

/// Reads the first file of `options`.
pub fn read(options: &Options<'_>, warnings: &mut Vec<Diagnostic>) -> Result<LabFile> {
    let root = weft_compose::load_as(options, &FILE, warnings)?;
    let mut unchecked = Vec::new();
    let mut sites = sites::read(&root)?;
    let nodes = nodes::read(&root, &mut sites, &mut unchecked)?;
    let own = ["advertise-addr", "public-addr", "listen-addr", "host", "node"];
    let cluster = flags(&root, "cluster", "cluster init", &own, &mut unchecked)?;
    let mut plan =
        Plan { sites, nodes, cluster, cuts: Vec::new(), internet: root.flag("internet") };
    sites::check_subnets(&root, &plan.sites)?;
    cards::read(&root, &mut plan)?;
    nodes::settle(&root, &mut plan)?;
    if let Some(key) = root.get("stacks").or(root.get("cluster"))
        && plan.founder().is_none()
    {
        return Err(key.diagnostic("the lab has no cluster").hint("give a node `role: manager`"));
    }
    let file = options.current_dir.join(options.files.first().map_or(Path::new(""), |it| it));
    let images = images(&root, file.parent().unwrap_or(&file), &mut unchecked)?;
    let stacks = in_order(&root, "stacks")?.into_iter().map(stack).collect::<Result<_>>()?;
    let name = value(&root, "name", lab_name, "write a name such as upgrade-test")?;
    Ok(LabFile { name, plan, images, stacks, unchecked })
}

/// Checks the name of a lab, which is also that of its directory and its context.
pub fn lab_name(text: &str) -> std::result::Result<String, String> {
    match is_name(text, "_-.") {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "must be 1 to {NAME_MAX} letters, digits, dots, dashes or underscores, and begin with a letter or digit"
        )),
    }
}

fn is_name(text: &str, signs: &str) -> bool {
    text.len() <= NAME_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || signs.contains(it))
}

/// Returns the entries under a key in the order of their lines, after a check of their names.
fn in_order<'a>(root: &'a Node, key: &str) -> Result<Vec<(&'a str, &'a Node)>> {
    let mut entries = Vec::from_iter(root.entries_of(key));
    entries.sort_by_key(|(_, node)| node.line());
    if let Some((_, node)) = entries.get(MAX) {
        let error = node.diagnostic(format!("a lab has at most {MAX} {key}"));
        return Err(error.hint("split it into several labs"));
    }
    if let Some((_, node)) = entries.iter().find(|(name, _)| !is_name(name, "_-")) {
        let hint = format!("use up to {NAME_MAX} letters, digits, dashes and underscores");
        return Err(node.diagnostic("invalid name").hint(hint));
    }
    Ok(entries)
}

/// Parses the value of a key, and adds a hint to its error.
fn value<T>(
    node: &Node,
    key: &str,
    parser: impl Fn(&str) -> std::result::Result<T, String>,
    hint: &str,
) -> Result<Option<T>> {
    node.parse_key(key, |text| parser(text.trim())).map_err(|error| error.hint(hint))
}

/// Converts the mapping under a key to flags of a command. The lab sets those in `own` itself.
fn flags(
    parent: &Node,
    key: &str,
    command: &'static str,
    own: &[&str],
    unchecked: &mut Vec<Unchecked>,
) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for (name, values) in parent.entries_of(key) {
        let name = name.replace('_', "-");
        if own.contains(&name.as_str()) {
            return Err(values.diagnostic("the lab sets this itself").hint("remove the key"));
        }
        all.extend(values.items().iter().map(|it| (format!("--{name}={}", it.text()), it.clone())));
    }
    let texts = all.iter().map(|(flag, _)| flag.clone()).collect();
    unchecked.extend((!all.is_empty()).then_some(Unchecked::Flags { command, flags: all }));
    Ok(texts)
}

fn images(root: &Node, directory: &Path, unchecked: &mut Vec<Unchecked>) -> Result<Images> {
    let mut images = Images::default();
    for item in root.items_of("images") {
        let text = item.text();
        if text.starts_with(['.', '/']) || ARCHIVE_ENDINGS.iter().any(|it| text.ends_with(it)) {
            images.archives.push(existing(item, directory.join(text).components().collect())?);
        } else if text.starts_with("rootfs:") || text.starts_with("oci:") {
            let hint = "name it only where it is used; a VM gets it from a stack, or with `files`";
            return Err(item.diagnostic("a directory need not be loaded").hint(hint));
        } else {
            images.names.push(text.to_owned());
            unchecked.push(Unchecked::Image(item.clone()));
        }
    }
    Ok(images)
}

fn stack((name, place): (&str, &Node)) -> Result<Stack> {
    let file = existing(place, place.text().into())?;
    if file.file_name().is_some_and(|name| name.as_encoded_bytes().contains(&b',')) {
        return Err(place.diagnostic("the name of a stack file has a comma").hint("rename it"));
    }
    Ok(Stack { name: name.to_owned(), file, place: place.clone() })
}

fn existing(place: &Node, path: PathBuf) -> Result<PathBuf> {
    if path.is_file() {
        return Ok(path);
    }
    let hint = "a relative path starts at the lab file";
    Err(place.diagnostic(format!("{} is not a file", path.display())).hint(hint))
}
