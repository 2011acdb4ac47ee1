//! No test passes without running. One that cannot always run is ignored, with a reason.

use crate::sources::{all, read};

/// The first word of a reason. `docs/development/testing.md` says what runs each class.
const CLASSES: &[&str] = &["soak", "interop", "kernel", "child", "manual"];

#[test]
fn tests_do_not_return_early() {
    let (mut tests, mut wrong) = (0, Vec::new());
    for file in all() {
        let text = read(&file);
        // The line that ends the current test.
        let mut end = None;
        for (number, line) in (1..).zip(text.lines()) {
            let code = line.trim_start();
            if code == "#[test]" || code.starts_with("#[tokio::test") {
                end = Some(line.replace(code, "}"));
                tests += 1;
            } else if end.as_deref() == Some(line) {
                end = None;
            } else if end.is_some() && !code.starts_with("//") && returns_nothing(code) {
                wrong.push(format!("{file}:{number}"));
            }
        }
    }
    assert!(tests > 1000, "only {tests} tests were found");
    assert!(wrong.is_empty(), "fail these tests, or mark them with #[ignore]: {wrong:#?}");
}

fn returns_nothing(code: &str) -> bool {
    let endings = [";", ",", " }", " println!", " eprintln!"];
    let mut after = code.split("return").skip(1).filter(|_| !code.contains("\"return"));
    after.any(|rest| rest.is_empty() || endings.iter().any(|ending| rest.starts_with(ending)))
}

#[test]
fn ignored_tests_name_their_class() {
    let has_class = |line: &str| CLASSES.iter().any(|it| line.contains(&format!("= \"{it}: ")));
    for file in all() {
        for line in read(&file).lines().filter(|line| line.trim_start().starts_with("#[ignore")) {
            assert!(
                has_class(line),
                "{file}: the reason must begin with one of {CLASSES:?}: {line}"
            );
        }
    }
}
