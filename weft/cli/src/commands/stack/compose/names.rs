//! The names of the volumes and configs that stand for paths.

use std::path::{Component, Path, PathBuf};

use weft_model::stack::STEM_MAX;
pub(super) use weft_model::stack::derived_name;

/// Number of words of a name from which its path is not searched for.
const WORDS_MAX: usize = 6;

pub(super) fn relative(path: &Path, base: &Path) -> String {
    let common = path.components().zip(base.components()).take_while(|(a, b)| a == b).count();
    let up = base.components().skip(common).map(|_| Component::ParentDir);
    let here = path.starts_with(base).then_some(Component::CurDir);
    PathBuf::from_iter(here.into_iter().chain(up).chain(path.components().skip(common)))
        .display()
        .to_string()
}

/// Returns the owner in a derived name, which may end in a slot. A name that was cut proves nothing.
pub(super) fn owner_of(name: &str) -> Option<&str> {
    let (stem, _hash) = name.rsplit_once('-')?;
    let (owner, _path) = stem.rsplit_once('_')?;
    (stem.len() < STEM_MAX).then_some(owner)
}

/// Returns the path below `outer` from which a name is derived, if there is one. The name has the
/// words of the path, and its hash tells what stood between them.
pub(super) fn inner_path(owner: &str, outer: &str, name: &str) -> Option<String> {
    let of_outer = derived_name(owner, outer);
    let rest =
        name.rsplit_once('-')?.0.strip_prefix(of_outer.rsplit_once('-')?.0)?.strip_prefix('-')?;
    let mut words = rest.split('-');
    let first = words.next()?;
    let mut paths = vec![first.to_owned(), format!(".{first}")];
    for word in words.take(WORDS_MAX - 1) {
        paths = paths
            .iter()
            .flat_map(|start| ["/", "-", "_", "."].map(|joint| format!("{start}{joint}{word}")))
            .collect();
    }
    paths.into_iter().find(|inner| derived_name(owner, &format!("{outer}/{inner}")) == name)
}

#[test]
fn inner_path_is_found_by_its_name() {
    let find = |path| inner_path("shop", "./data", &derived_name("shop", path));
    assert_eq!(find("./data/my_db/v1.2").as_deref(), Some("my_db/v1.2"));
    for other in ["./data", "./data-db", "./database/db"] {
        assert_eq!(find(other), None);
    }
}

#[test]
fn derived_name_has_its_owner_unless_it_was_cut() {
    for owner in ["shop_db", "shop_db_backup", "my-shop_db-1"] {
        let name = derived_name(owner, "/var/lib/my_data");
        assert_eq!(owner_of(&name), Some(owner));
        assert_eq!(owner_of(&format!("{name}.12")), Some(owner));
    }
    let long = format!("shop_db_{}", "x".repeat(STEM_MAX));
    assert_eq!(owner_of(&derived_name(&long, "/data")), None);
}
