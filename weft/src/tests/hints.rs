//! Every command that a message or the help suggests exists, with its flags.

use std::{fs, path::Path};

use regex::Regex;

/// Verbs that only the daemon uses; `main` handles them before the parser.
const INTERNAL: [&str; 1] = ["wire"];

/// Returns the code of each source file below `dir`, without comments and tests.
fn sources(dir: &Path, found: &mut Vec<(String, String)>) {
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_string_lossy();
        if name.starts_with('.') || ["target", "tests", "tests.rs", "benches"].contains(&&*name) {
            continue;
        } else if path.is_dir() {
            sources(&path, found);
        } else if name.ends_with(".rs") {
            let text = fs::read_to_string(&path).unwrap();
            let is_help = path.with_extension("").iter().any(|part| part == "args");
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines();
            let code = code.map(str::trim).filter(|line| is_help || !line.starts_with("//"));
            let code = code.collect::<Vec<_>>().join("\n").replace("\\\n", "");
            found.push((path.display().to_string(), code));
        }
    }
}

/// Returns the first of `words` that `command` lacks. Free text may follow a command.
fn unknown<'a>(command: &clap::Command, words: &[&'a str]) -> Option<&'a str> {
    let (word, rest) = words.split_first()?;
    if *word == "--" {
        return None;
    }
    if let Some(long) = word.strip_prefix("--") {
        let long = long.split(['=', '|']).next()?;
        let is_named = |flag: &&clap::Arg| {
            flag.get_long() == Some(long)
                || flag.get_all_aliases().unwrap_or_default().contains(&long)
        };
        let Some(flag) = command.get_arguments().find(is_named) else {
            return (!long.contains('{')).then_some(*word);
        };
        let takes_value = flag.get_action().takes_values() && !word.contains('=');
        return unknown(command, rest.get(usize::from(takes_value)..)?);
    }
    let is_word = word.starts_with(|c: char| c.is_ascii_lowercase()) && !word.contains('{');
    match (is_word, command.is_subcommand_required_set()) {
        (true, true) => word.split('|').find_map(|name| match command.find_subcommand(name) {
            Some(inner) => unknown(inner, rest),
            None => Some(name),
        }),
        // An argument, such as `NAME` or `{name}`.
        (false, false) => unknown(command, rest),
        (true, false) | (false, true) => None,
    }
}

#[test]
fn suggested_commands_exist() {
    let mut weft = weft_cli::parse::command(weft_daemon::args::add_to);
    weft.build();
    for wrong in ["task ls", "node ls --everything", "config create|change"] {
        assert!(unknown(&weft, &wrong.split(' ').collect::<Vec<_>>()).is_some(), "{wrong}");
    }
    // The word is also a label of keys, and the name of a driver and of a table of nftables.
    let mention = Regex::new(r#"(b"|-d |inet )?\bweft((?: [\w{}|=/-]+)+)"#).unwrap();
    let (mut files, mut wrong, mut count) = (Vec::new(), Vec::new(), 0);
    sources(Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap(), &mut files);
    for (file, code) in &files {
        for found in mention.captures_iter(code).filter(|found| found.get(1).is_none()) {
            let words: Vec<_> =
                found[2].split_whitespace().take_while(|word| *word != "|").collect();
            let lacking = unknown(&weft, &words).filter(|word| !INTERNAL.contains(word));
            wrong.extend(lacking.map(|word| format!("{file}: `{word}` in `{}`", &found[0])));
            count += 1;
        }
    }
    assert!(wrong.is_empty() && count > 200, "of {count} commands:\n{}", wrong.join("\n"));
}
