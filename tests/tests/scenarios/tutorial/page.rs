//! Follows the tutorial with three empty servers, and compares the output of each command with the
//! page.
//!
//! A `console` block has commands behind the prompt `$ `, each followed by its output. A `yaml` or
//! `dockerfile` block is a file, which its first line names. Busybox stands in for nginx, and
//! Pebble for Let's Encrypt.

use std::{fs, sync::LazyLock};

use regex::Regex;
use weft_tests::{Laptop, Pebble, TIMEOUT, eventually};

const PAGE: &str = include_str!("../../../../docs/getting-started/tutorial.md");
const INSTALL_PAGE: &str = include_str!("../../../../docs/getting-started/install.md");

/// Commands that change nothing. They are repeated until the cluster has settled.
const QUERIES: [&str; 4] = ["curl ", "weft node ls", "weft stack ps", "weft route ls"];
/// The only lines that `...` may stand for: progress of Weft and Buildah, and a warning about the
/// lab's hosts.
const OMITTED: &str = concat!(
    r"(?:(?:overall progress:|\w+\.\d:|n\d: |warning: n1, n2, n3: no systemd",
    r"|STEP|COMMIT|Getting|Copying|Writing|Storing|-->|Successfully|ID).*\n)*"
);

/// Parts of a line that differ between runs, with their replacements.
static VARIABLE: LazyLock<[(Regex, &str); 7]> = LazyLock::new(|| {
    [
        (regex(r"\b(?:[0-9a-f]{64}|[0-9a-f]{12})\b"), "ID"),
        (regex(r"(?:less than a|about a|\d+) (?:second|minute)s? ago|\d{4}-\d\d-\d\d"), "TIME"),
        // Random IDs decide which task goes to which node.
        (regex(r"\bn\d Running\b"), "NODE Running"),
        (regex(r"^(n\d) .* installed"), "$1 SYSTEM installed"),
        (regex(r"by ordering certificates.*"), "TERMS"),
        (regex(r"sent [2-9] of"), "sent SEVERAL of"),
        (regex(r"\d layers, \S+; stored on n1, n\d"), "LAYERS"),
    ]
});

pub fn follow_all(laptop: &Laptop, ca: &Pebble<'_>) {
    laptop.sh("mkdir tutorial").ok();

    let mut commands = 0;
    for block in PAGE.split("```").skip(1).step_by(2) {
        match block.split_once('\n').expect("a block has lines") {
            ("console", text) => commands += follow(laptop, text),
            ("yaml" | "dockerfile", text) => save(laptop, text),
            // The laptop has the program already.
            ("sh", text) => text.lines().for_each(|line| {
                assert!(INSTALL_PAGE.contains(line), "not a step of the installation: {line}");
            }),
            (kind, _) => panic!("cannot follow a block of the kind {kind:?}"),
        }
        if block.contains("$ weft cluster up") {
            laptop.choose_authority(ca);
        }
    }
    let prompts = regex(r"(?m)^\s*\$ ").find_iter(PAGE).count();
    assert!(prompts > 0 && commands == prompts, "ran {commands} of {prompts}");
}

fn save(laptop: &Laptop, text: &str) {
    let name = text.lines().next().and_then(|line| line.strip_prefix("# "));
    let path = laptop.home.join("tutorial").join(name.expect("a comment names the file"));
    fs::write(path, text).expect("the lab's directory can be written");
}

/// Returns the number of commands.
fn follow(laptop: &Laptop, block: &str) -> usize {
    let prompt = regex(r"(?m)^\$ (.*)\n");
    let (mut outputs, mut commands) = (prompt.split(block), 0);
    assert_eq!(outputs.next(), Some(""), "a block begins with a command");
    for (found, shown) in prompt.captures_iter(block).zip(outputs) {
        let compare = || compare(laptop, &found[1], shown);
        if QUERIES.iter().any(|query| found[1].starts_with(query)) {
            eventually("the output is that of the page", TIMEOUT, compare);
        } else {
            compare().unwrap_or_else(|difference| panic!("{difference}"));
        }
        commands += 1;
    }
    commands
}

/// Runs a command, and succeeds if it prints what the page shows.
fn compare(laptop: &Laptop, command: &str, shown: &str) -> Result<(), String> {
    let printed = laptop.sh(&format!("cd tutorial; exec 2>&1; {command}")).text()?;
    let pattern = regex::escape(&normalize(shown)).replace("\\.\\.\\.\n", OMITTED);
    if regex(&format!("^{pattern}$")).is_match(&normalize(&printed)) {
        Ok(())
    } else {
        Err(format!("`{command}` printed:\n{printed}\nbut the page shows:\n{shown}"))
    }
}

/// Replaces what differs between runs, including the widths of columns.
fn normalize(output: &str) -> String {
    let mut normalized = String::new();
    for line in output.trim().lines() {
        let mut line = Vec::from_iter(line.split_whitespace()).join(" ");
        for (pattern, name) in &*VARIABLE {
            line = pattern.replace_all(&line, *name).into_owned();
        }
        normalized += &line;
        normalized.push('\n');
    }
    normalized
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a valid pattern")
}
