//! Expands the plain fields of a template, such as `{{.Node.ID}}`, for rules that need no task.

/// Returns a text in which each action that `value` knows is replaced. All others stay as they are.
pub(crate) fn expand(text: &str, value: impl Fn(&str) -> Option<String>) -> String {
    let mut pieces = text.split("{{");
    let mut expanded = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.split_once("}}").and_then(|(field, rest)| Some((value(field.trim())?, rest))) {
            Some((known, rest)) => expanded.extend([&known, rest]),
            None => expanded.extend(["{{", piece]),
        }
    }
    expanded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_and_unfinished_actions_stay() {
        let host = |field: &str| (field == ".Node.Hostname").then(|| "n1".to_owned());
        assert_eq!(expand("a-{{ .Node.Hostname }}-{{.Task.ID}}{{", host), "a-n1-{{.Task.ID}}{{");
    }
}
