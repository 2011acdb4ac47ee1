//! The source files of the workspace.

use std::{
    fs,
    path::{Path, PathBuf},
};

pub fn root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("this package is two folders below the root").into()
}

/// Returns the text of a file, by its path from the root.
pub fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Returns the paths of all Rust files, from the root.
pub fn all() -> Vec<String> {
    let (mut found, mut folders) = (Vec::new(), vec![root()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("the folder can be listed") {
            let path = entry.expect("the folder can be listed").path();
            let relative = path.strip_prefix(root()).expect("the file is in the workspace");
            if path.is_dir() && !path.ends_with("target") && !path.ends_with(".git") {
                folders.push(path);
            } else if path.extension().is_some_and(|ending| ending == "rs") {
                found.push(relative.to_string_lossy().into_owned());
            }
        }
    }
    found.sort();
    found
}

pub fn product_files() -> impl Iterator<Item = String> {
    let is_test = |file: &String| {
        file.split('/').any(|part| matches!(part, "tests" | "tests.rs" | "benches"))
    };
    all().into_iter().filter(move |file| !is_test(file))
}

/// Returns the lines of the product's code with their file and number, without comments and tests.
pub fn product_lines() -> Vec<(String, usize, String)> {
    let mut lines = Vec::new();
    for file in product_files() {
        let text = read(&file);
        // Tests are at the end of a file. `mod tests;` is at its start.
        let code = text.split("mod tests {").next().unwrap_or_default();
        let code = (1..).zip(code.lines()).filter(|(_, line)| !line.trim().starts_with("//"));
        lines.extend(code.map(|(number, line)| (file.clone(), number, line.trim().to_owned())));
    }
    lines
}

#[test]
fn each_file_has_a_module_comment() {
    let has_comment = |file: &String| {
        let text = read(file);
        let first = text.lines().find(|line| !line.trim().is_empty() && !line.starts_with("#!["));
        first.is_some_and(|line| line.starts_with("//!"))
    };
    let wrong: Vec<_> = all().into_iter().filter(|file| !has_comment(file)).collect();
    assert!(wrong.is_empty(), "files without a `//!` comment at the start: {wrong:#?}");
}
