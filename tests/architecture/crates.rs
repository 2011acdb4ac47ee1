//! Dependencies between the crates.

use std::collections::{BTreeMap, BTreeSet};

use cargo_metadata::{DependencyKind, MetadataCommand};

use crate::sources::{read, root};

/// The page with the table of crates.
const PAGE: &str = "docs/development/architecture.md";

/// Pairs of a crate and one that it must not use, not even through others.
const APART: &[(&str, &str)] = &[
    ("manager", "worker"),
    ("manager", "overlay"),
    ("manager", "clients/rust"),
    ("manager", "base/docker-types"),
    ("worker", "manager/store"),
    ("worker", "clients/rust"),
    ("worker/runtime", "overlay"),
    ("manager/controller", "proto"),
    ("base/docker-types", "clients/rust"),
    ("weft/cli", "weft/daemon"),
];

/// Returns the folder of each crate of the program, with those of the crates that it uses.
fn dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let metadata = MetadataCommand::new()
        .manifest_path(root().join("Cargo.toml"))
        .no_deps()
        .other_options(vec!["--offline".into()])
        .exec()
        .expect("cargo metadata runs");
    let folder = |path: &cargo_metadata::camino::Utf8Path| {
        path.strip_prefix(&metadata.workspace_root).expect("a path in the workspace").to_string()
    };
    let of_package = |package: &cargo_metadata::Package| {
        let used = package.dependencies.iter().filter(|it| it.kind != DependencyKind::Development);
        let own = folder(package.manifest_path.parent().expect("a manifest is in a folder"));
        (own, used.filter_map(|it| it.path.as_deref().map(folder)).collect())
    };
    let all = metadata.packages.iter().map(of_package);
    all.filter(|(folder, _)| !folder.starts_with("tests")).collect()
}

#[test]
fn crates_have_the_dependencies_in_the_table() {
    let page = read(PAGE);
    let table = page.lines().skip_while(|line| !line.starts_with("| crate |")).skip(2);
    let mut listed = BTreeMap::new();
    for row in table.take_while(|line| line.starts_with('|')) {
        let cells: Vec<_> = row.split('|').collect();
        let names = |cell: &str| cell.split('`').skip(1).step_by(2).map(String::from).collect();
        listed.insert(cells[1].trim().replace('`', ""), names(cells[3]));
    }
    let found = dependencies();
    let folders: BTreeSet<_> = found.keys().chain(listed.keys()).collect();
    let wrong: Vec<_> = folders
        .into_iter()
        .filter(|folder| found.get(*folder) != listed.get(*folder))
        .map(|folder| format!("{folder} uses {:?}", found.get(folder)))
        .collect();
    assert!(wrong.is_empty(), "the table of crates in {PAGE} says otherwise: {wrong:#?}");
}

#[test]
fn only_the_binary_depends_on_the_command_line() {
    let found = dependencies();
    let users: Vec<_> = found.keys().filter(|folder| found[*folder].contains("weft/cli")).collect();
    assert_eq!(users, ["weft"]);
}

#[test]
fn separated_crates_do_not_reach_each_other() {
    let found = dependencies();
    for (user, other) in APART {
        assert!(found.contains_key(*other), "{other} is not a crate");
        let mut reached = vec![*user];
        while let Some(folder) = reached.pop() {
            assert_ne!(folder, *other, "{user} must not use {other}");
            reached.extend(found[folder].iter().map(String::as_str));
        }
    }
}
