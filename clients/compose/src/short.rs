//! Expands short forms. Each function leaves other forms as they are, for the schema to check.

use crate::{
    node::{Diagnostic, Map, Node, Result, Tag, Value},
    schema::{Checker, Shape, expected},
};

/// Builds a mapping at the place of `node`, without the empty values.
fn object(node: &Node, pairs: &[(&str, &str)]) -> Value {
    let given = pairs.iter().filter(|(_, text)| !text.is_empty());
    Value::Map(given.map(|(key, text)| ((*key).to_owned(), node.with_text(*text))).collect())
}

/// Makes a scalar the value of each of `keys`.
pub fn wrap(node: &mut Node, keys: &[&str]) -> Result<()> {
    if node.is_scalar() {
        let pairs: Vec<_> = keys.iter().map(|key| (*key, node.text())).collect();
        node.value = object(node, &pairs);
    }
    Ok(())
}

/// Converts a list of `KEY=VALUE` or `KEY` to a mapping.
pub(crate) fn pairs(node: &mut Node, _: &mut Checker<'_>) -> Result<()> {
    let Value::List(items) = &node.value else { return Ok(()) };
    let mut map = Map::new();
    for item in items {
        let (key, value) = item.text().split_once('=').unzip();
        let key = key.unwrap_or(item.text());
        if key.is_empty() {
            return Err(expected(item, "NAME or NAME=VALUE").hint("quote items that contain `: `"));
        }
        let value = value.map_or(Value::Null, |text| Value::Text(text.to_owned()));
        map.insert(key.to_owned(), item.with(value));
    }
    node.value = Value::Map(map);
    Ok(())
}

/// Makes the context of a build absolute, unless it is a URL.
pub(crate) fn build_context(node: &mut Node, checker: &mut Checker<'_>) -> Result<()> {
    let text = node.text();
    if text.starts_with("service:") {
        if checker.is_compose {
            return Ok(());
        }
        return Err(node
            .diagnostic("the image of a service cannot be a context")
            .hint("make it a stage of the Dockerfile"));
    }
    let is_url =
        text.starts_with("git@") || (text.starts_with(char::is_alphabetic) && text.contains("://"));
    if is_url { Ok(()) } else { checker.check(node, &Shape::File) }
}

/// Converts a mapping of host names to a list of `NAME:ADDRESS`.
pub(crate) fn hosts(node: &mut Node, checker: &mut Checker<'_>) -> Result<()> {
    joined(node, ':', checker)
}

/// Converts a mapping to a list of `NAME=VALUE`.
pub(crate) fn assignments(node: &mut Node, checker: &mut Checker<'_>) -> Result<()> {
    joined(node, '=', checker)
}

/// Converts a mapping to a list with an item for each value of each key.
fn joined(node: &mut Node, separator: char, checker: &mut Checker<'_>) -> Result<()> {
    let Value::Map(map) = &node.value else { return Ok(()) };
    let mut items = Vec::new();
    for (name, value) in map {
        let all =
            if value.items().is_empty() { std::slice::from_ref(value) } else { value.items() };
        for one in all {
            items.push(checker.budget.text(one, format!("{name}{separator}{}", one.text()))?);
        }
    }
    node.value = Value::List(items);
    Ok(())
}

/// Expands `HOST[/PATH]:PORT`.
pub(crate) fn route(node: &mut Node, _: &mut Checker<'_>) -> Result<()> {
    if node.is_scalar() {
        let parts = node.text().rsplit_once(':').filter(|(_, port)| port.parse::<u32>().is_ok());
        let (name, port) = parts.ok_or_else(|| {
            expected(node, "HOST[/PATH]:PORT")
                .hint("add the port of the tasks: shop.example.com:80")
        })?;
        node.value = object(node, &[("name", name), ("port", port)]);
    }
    Ok(())
}

/// Splits a command line. A later file replaces a command instead of appending to it.
pub(crate) fn command(node: &mut Node, checker: &mut Checker<'_>) -> Result<()> {
    node.tag = Tag::Override;
    if node.is_scalar() {
        // Such characters come with text that was copied from a web page, and look like spaces.
        if let Some(space) = node.text().chars().find(|c| c.is_whitespace() && !c.is_ascii()) {
            checker.warnings.push(node.diagnostic(format!(
                "U+{:04X} looks like a space, but does not separate words: replace it with a regular space",
                u32::from(space)
            )));
        }
        node.value = Value::List(split(node, checker)?);
    }
    Ok(())
}

/// Splits like `docker stack`. Unlike in a shell, a backslash in double quotes escapes any
/// character.
fn split(node: &Node, checker: &mut Checker<'_>) -> Result<Vec<Node>> {
    let Checker { budget, warnings, is_compose, .. } = checker;
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut counted = |word: Option<String>| word.map(|word| budget.text(node, word)).transpose();
    let mut chars = node.text().chars();
    while let Some(c) = chars.next() {
        match (c, quote) {
            ('\\', None | Some('"')) => word.get_or_insert_default().extend(chars.next()),
            ('"' | '\'', None) => {
                word.get_or_insert_default();
                quote = Some(c);
            }
            _ if quote == Some(c) => quote = None,
            (';' | '&' | '|' | '<' | '>', None) if *is_compose => {
                warnings.push(
                    node.ignored(format!("all from `{c}` on, as in Compose; write sh -c \"...\"")),
                );
                word.take_if(|word| c == '>' && word.starts_with(|c: char| c.is_ascii_digit()));
                break;
            }
            ('#', None) if word.is_none() && !*is_compose => drop(chars.find(|c| *c == '\n')),
            (' ' | '\t' | '\r' | '\n', None) => words.extend(counted(word.take())?),
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(counted(word)?);
    quote.is_none().then_some(words).ok_or_else(|| node.diagnostic("missing closing quote"))
}

pub(crate) fn health_test(node: &mut Node, _: &mut Checker<'_>) -> Result<()> {
    node.tag = Tag::Override;
    if node.is_scalar() {
        node.value = Value::List(vec![node.with_text("CMD-SHELL"), node.with_text(node.text())]);
    }
    Ok(())
}

/// Expands `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`.
pub(crate) fn port(node: &mut Node, _: &mut Checker<'_>) -> Result<()> {
    if node.is_scalar() {
        let (ports, protocol) = node.text().split_once('/').unwrap_or((node.text(), "tcp"));
        let parts = ports.rsplitn(3, ':').map(|part| part.trim_matches([' ', '[', ']']));
        let mut pairs: Vec<_> = ["target", "published", "host_ip"].into_iter().zip(parts).collect();
        pairs.extend([("protocol", protocol), ("mode", "ingress")]);
        node.value = object(node, &pairs);
    }
    Ok(())
}

/// Marks a single port as a number; a range stays text.
pub(crate) fn port_number(node: &mut Node, _: &mut Checker<'_>) -> Result<()> {
    if let Ok(port) = node.text().parse::<u16>() {
        node.value = Value::Literal(port.to_string());
    }
    Ok(())
}

/// Makes the relative directory of an image absolute.
pub(crate) fn image(node: &mut Node, checker: &mut Checker<'_>) -> Result<()> {
    if let Some((kind @ ("rootfs" | "oci"), path)) = node.text().split_once(':')
        && path.starts_with('.')
    {
        let mut path = node.with_text(path);
        checker.check(&mut path, &Shape::File)?;
        node.value = Value::Text(format!("{kind}:{}", path.text()));
    }
    Ok(())
}

/// Expands `[SOURCE:]TARGET[:OPTIONS]`, and makes the source of a bind mount absolute.
pub(crate) fn mount(node: &mut Node, checker: &mut Checker<'_>) -> Result<()> {
    if node.is_scalar() {
        node.value = short_mount(node, checker)?.value;
    }
    if node.text_of("type").eq_ignore_ascii_case("bind")
        && let Some(source) = node.get_mut("source")
        && !source.text().starts_with('/')
    {
        let is_in_project = !source.text().starts_with('~');
        checker.check(source, &Shape::File)?;
        if is_in_project && !checker.is_compose {
            let text = format!(
                "the nodes need {}, which is not sent to them; `weft compose up` sends it, and so does `configs`",
                source.text()
            );
            checker.budget.charge_for(node, size_of::<Diagnostic>() + text.len())?;
            checker.warnings.push(node.diagnostic(text));
        } else if is_in_project && node.get(crate::CONTENT).is_none() {
            node.insert(crate::CONTENT, node.with_text("auto"));
        }
    }
    Ok(())
}

fn short_mount(node: &Node, checker: &mut Checker<'_>) -> Result<Node> {
    let (source, target, options) = match node.text().splitn(4, ':').collect::<Vec<_>>()[..] {
        [target] => ("", target, ""),
        [source, target] if !source.is_empty() => (source, target, ""),
        [source, target, options] if !source.is_empty() => (source, target, options),
        _ => return Err(expected(node, "[SOURCE:]TARGET[:OPTIONS]")),
    };
    let kind = if source.starts_with(['/', '.', '~']) { "bind" } else { "volume" };
    let long = |pairs: &[(&str, &str)]| node.with(object(node, pairs));
    let mut mount = long(&[("type", kind), ("source", source), ("target", target)]);
    for option in options.to_ascii_lowercase().split(',').map(str::trim) {
        match option {
            "ro" => mount.insert("read_only", node.with_text("true")),
            "nocopy" => mount.insert("volume", long(&[("nocopy", "true")])),
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                mount.insert("bind", long(&[("propagation", option)]));
            }
            "rw" if checker.is_compose && kind == "bind" => {
                mount.insert("read_only", node.with_text("false"));
            }
            "" | "rw" => {}
            "cached" | "delegated" | "consistent" | "z" if checker.is_compose => {}
            "cached" | "delegated" | "consistent" | "z" => {
                checker.budget.charge_for(node, size_of::<Diagnostic>() + node.path.len())?;
                checker.warnings.push(node.ignored(format!("the option `{option}`")));
            }
            // It may be a misspelt `ro`.
            _ => {
                let error = node.diagnostic(format!("the option `{option}` is unknown"));
                return Err(error.hint("the options are ro, rw, nocopy and those of propagation"));
            }
        }
    }
    if checker.is_compose && kind == "bind" {
        let mut bind = mount.remove("bind").unwrap_or_else(|| long(&[]));
        bind.insert("create_host_path", node.with_text("true"));
        mount.insert("bind", bind);
    }
    Ok(mount)
}

/// Converts the long form of a device to `SOURCE:TARGET:PERMISSIONS`.
pub(crate) fn device(node: &mut Node, _: &mut Checker<'_>) -> Result<()> {
    let keys = ["source", "target", "permissions"];
    if node.get("source").is_some() && node.entries().all(|(key, _)| keys.contains(&key)) {
        let parts: Vec<_> = keys.iter().filter_map(|key| node.get(key)).map(Node::text).collect();
        node.value = Value::Text(parts.join(":"));
    }
    Ok(())
}

/// Converts a file mode to octal notation. Without a leading zero it is decimal, as in Docker.
pub(crate) fn mode(node: &mut Node, checker: &mut Checker<'_>) -> Result<()> {
    let text = node.text();
    let radix = if text.starts_with('0') { 8 } else { 10 };
    let mode = u32::from_str_radix(text.trim_start_matches("0o"), radix).ok();
    let mode = mode.filter(|mode| *mode <= 0o7777);
    let mode = mode.ok_or_else(|| expected(node, "a mode such as 0440"))?;
    if radix == 10 && mode >= 400 && !text.contains(['8', '9']) {
        let message = format!("{text} is decimal, which is mode 0{mode:o}: did you mean 0{text}?");
        checker.warnings.push(node.diagnostic(message));
    }
    node.value = Value::Literal(format!("0{mode:o}"));
    Ok(())
}

/// Expands the path of an `env_file`. `docker stack` has only this form, and keeps quotes.
pub(crate) fn env_file(node: &mut Node, checker: &mut Checker<'_>) -> Result<()> {
    if checker.is_compose {
        return wrap(node, &["path"]);
    }
    if node.is_scalar() {
        node.value = object(node, &[("path", node.text()), ("format", "raw")]);
    }
    Ok(())
}

/// Converts `external: {name: NAME}` to `external: true` and `name: NAME`.
pub(crate) fn external(node: &mut Node, _: &mut Checker<'_>) -> Result<()> {
    if let Some(name) = node.get("external").and_then(|external| external.get("name")).cloned() {
        if node.get("name").is_some_and(|other| other.text() != name.text()) {
            return Err(name.diagnostic("differs from `name`"));
        }
        node.insert("external", name.with_text("true"));
        node.insert("name", name);
    }
    Ok(())
}

/// Converts the words of `restart`, which Compose also takes for the condition of a restart policy.
pub(crate) fn condition(node: &mut Node, _: &mut Checker<'_>) -> Result<()> {
    match node.text() {
        "always" | "unless-stopped" => node.value = Value::Text("any".into()),
        "no" => node.value = Value::Text("none".into()),
        _ => {}
    }
    Ok(())
}
