//! The lines of a file of environment variables: `.env`, `env_file` and `--env-file`.

use std::sync::LazyLock;

use regex::Regex;

const BYTE_ORDER_MARK: char = '\u{feff}';

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// As in `docker run` and `docker stack`: everything after `=` is the value.
    Raw,
    /// As in `docker compose`: `:` also ends a name, and spaces may follow it.
    Compose,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Variable<'a> {
    pub name: &'a str,
    /// The rest of the line, with any quotes. `None` for a name alone.
    pub value: Option<&'a str>,
}

/// Parses a line; `None` if it is empty or a comment. Errors do not show the line, which may be a
/// part of a password.
pub fn variable(line: &str, syntax: Syntax) -> Result<Option<Variable<'_>>, String> {
    // If the first of two joined files lacks its last line break, the mark is inside a line.
    if line.split(BYTE_ORDER_MARK).skip(1).any(|rest| rest.contains('=')) {
        return Err(invisible(BYTE_ORDER_MARK));
    }
    let line = line.trim_start();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let exported = line.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
    let line = exported.map_or(line, str::trim_start);
    let (name, value) = match syntax {
        Syntax::Raw => line.split_once('='),
        Syntax::Compose => line.split_once(['=', ':']).map(|(name, it)| (name.trim_end(), it)),
    }
    .unzip();
    let name = name.unwrap_or(line.trim_end());
    check_name(name)?;
    Ok(Some(Variable { name, value }))
}

/// Docker takes every name without spaces, and Compose fewer. Of those, only names are refused that
/// look like another one.
fn check_name(name: &str) -> Result<(), String> {
    check_visible(name)?;
    if name.is_empty() || name.contains([' ', '\t']) {
        return Err("invalid variable name: expected NAME=VALUE, without spaces in the name".into());
    }
    Ok(())
}

/// Refuses a variable's name that looks like another one, wherever it is written.
pub fn check_visible(name: &str) -> Result<(), String> {
    static INVISIBLE: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"[\p{Default_Ignorable_Code_Point}\p{Control}\s&&[^ \t]]").expect("it is valid")
    });
    // Compiling the expression would take most of the time of a short command.
    if name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    let found = INVISIBLE.find(name).and_then(|found| found.as_str().chars().next());
    found.map_or(Ok(()), |character| Err(invisible(character)))
}

fn invisible(character: char) -> String {
    let origin = match character {
        BYTE_ORDER_MARK => ", a byte order mark, as cat leaves one between two files",
        _ => "",
    };
    let code = u32::from(character);
    format!("invalid variable name: remove the invisible character U+{code:04X}{origin}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: [Syntax; 2] = [Syntax::Raw, Syntax::Compose];

    #[test]
    fn names_of_docker_and_compose_are_accepted() {
        for name in ["A", "_a1", "1st", "a.b-c[0]", "GRÖSSE", "名前", "ProgramFiles(x86)", "a/b@c"]
        {
            for (start, syntax) in ["", "  export ", "export\t"].into_iter().zip(BOTH.repeat(2)) {
                let wanted = Variable { name, value: Some("b = c") };
                assert_eq!(variable(&format!("{start}{name}=b = c"), syntax), Ok(Some(wanted)));
            }
        }
        let name = |line, syntax| variable(line, syntax).unwrap().unwrap().name;
        assert_eq!(BOTH.map(|syntax| name("Log:Level=1", syntax)), ["Log:Level", "Log"]);
        assert_eq!(BOTH.map(|syntax| name("A ", syntax)), ["A", "A"]);
        assert_eq!(name("A = 1", Syntax::Compose), "A");
        assert_eq!(name("A=\u{feff}1", Syntax::Raw), "A");
    }

    #[test]
    fn invisible_character_is_named() {
        for (line, cause) in [
            ("\u{feff}PORT=hunter2", "U+FEFF, a byte order mark"),
            ("\u{feff}# hunter2", "U+FEFF"),
            ("A=hunter2\u{feff}PORT=1", "U+FEFF"),
            ("# end\u{feff}PORT=hunter2", "U+FEFF"),
            ("PORT\u{200b}=hunter2", "U+200B"),
            ("MY\u{a0}PORT=hunter2", "U+00A0"),
            ("PO\u{ad}RT=hunter2", "U+00AD"),
            ("PORT\u{fe0f}=hunter2", "U+FE0F"),
            ("\u{3164}PORT=hunter2", "U+3164"),
            ("\u{1a}", "U+001A"),
            ("MY PORT=hunter2", "without spaces"),
            ("=hunter2", "expected NAME=VALUE"),
        ] {
            for error in BOTH.map(|syntax| variable(line, syntax).unwrap_err()) {
                assert!(error.contains(cause) && !error.contains("hunter2"), "{line:?}: {error}");
            }
        }
    }
}
