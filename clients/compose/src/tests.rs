//! Tests of reading, checking and merging stack files.

use std::{
    io,
    path::{Path, PathBuf},
};

use super::*;
use crate::schema::Shape;

/// Loads the files that are called `1.yml` or `2.yml`; all files are in /app. Returns the merged
/// file and the warnings.
fn read(files: &[(&str, &str)]) -> Result<(Project, Vec<String>)> {
    let names = files.iter().map(|(name, _)| *name).filter(|name| name.starts_with(['1', '2']));
    let environment = [("SET", "set"), ("EMPTY", ""), ("HOME", "/home/me")];
    let options = Options {
        files: &names.map(PathBuf::from).collect::<Vec<_>>(),
        env_files: &[],
        profiles: &[],
        skip_interpolation: false,
        environment: &environment.map(|(name, value)| (name.into(), value.into())).into(),
        current_dir: Path::new("/app"),
        read: &|path| {
            let path = path.strip_prefix("/app").unwrap_or(path);
            let found = files.iter().find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned()).ok_or(io::ErrorKind::NotFound.into())
        },
    };
    let mut warnings = Vec::new();
    let project = load(&options, &mut warnings)?;
    Ok((project, warnings.iter().map(ToString::to_string).collect()))
}

fn web(keys: &str) -> String {
    format!("services:\n  web:\n    {}\n", keys.replace('\n', "\n    "))
}

/// Asserts that the files give the tree `expected`, also after they were printed and read again.
#[track_caller]
fn assert_reads(files: &[(&str, &str)], expected: &str) {
    let tree = |text: &str| print::yaml(&yaml::parse("", text, &mut Default::default()).unwrap());
    let printed = read(files).unwrap().0.to_yaml();
    assert_eq!(tree(&printed), tree(expected));
    assert_eq!(read(&[("1.yml", &printed)]).unwrap().0.to_yaml(), printed);
}

#[test]
fn variables_are_substituted() {
    for (written, value) in [
        ("$SET-alpine ${SET}x $UNSET.", "set-alpine setx ."),
        ("${EMPTY:-a} ${EMPTY-b} ${UNSET-c} ${SET:-${UNSET?}}", "a  c set"),
        ("${SET:+a}${EMPTY:+b}${EMPTY+c}${UNSET+d}${EMPTY?}", "ac"),
        ("${UNSET:-${SET}-{{.Task.Slot}}}", "set-{{.Task.Slot}}"),
        ("$$SET $1 $(id) é$", "$$SET $$1 $$(id) é$$"),
        ("${UNSET:-a:$2y$05$abcDEF/x} ${UNSET-$apr1$A.$B}", "a:$$2y$$05$$abcDEF/x $$apr1$$A.$$B"),
        ("${UNSET:-a$SET}${UNSET:-$UNSET}", "aset"),
        ("${UNSET:-$unset}${UNSET:-shop$UNSET}", "shop"),
        ("$FILE", "set in file"),
    ] {
        let files = [
            ("1.yml", &*web(&format!("user: '{written}'"))),
            (".env", "SET=no\nFILE=$SET in file"),
        ];
        assert_reads(&files, &web(&format!("user: '{value}'")));
    }
}

#[test]
fn short_forms_equal_their_long_forms() {
    for (short, long) in [
        ("environment: [A=b=c, SET, UNSET]", "environment: {A: b=c, SET: set, UNSET: null}"),
        ("labels: {a: 1.10, b: 017, c: yes}", "labels: {a: '1.10', b: '017', c: 'yes'}"),
        ("command: |\n  a 'b c' \"d\\\"\" '' # e\n  f#g", "command: [a, b c, 'd\"', '', 'f#g']"),
        ("command: [\n  a,\n  b\n]", "command: [a, b]"),
        ("command: [a,\nb]", "command: [a, b]"),
        ("command: \"a\n  b\n\"", "command: [a, b]"),
        ("user:\tme", "user: me"),
        ("healthcheck: {test: exit 0}", "healthcheck: {test: [CMD-SHELL, exit 0]}"),
        ("init: Yes\ndns: 10.0.0.1", "init: true\ndns: [10.0.0.1]"),
        ("extra_hosts: {db: '::1'}", "extra_hosts: ['db:::1']"),
        ("ulimits: {nofile: 9}", "ulimits: {nofile: {soft: 9, hard: 9}}"),
        (
            "ports: ['[::1]:53-54:5-6/UDP']",
            "ports: [{host_ip: '::1', published: 53-54, target: 5-6, protocol: udp, mode: ingress}]",
        ),
        (
            "volumes: ['../a:/a:ro', '~/b:/b', /c]",
            "volumes:\n- {type: bind, source: /a, target: /a, read_only: true}\n\
             - {type: bind, source: /home/me/b, target: /b}\n- {type: volume, target: /c}",
        ),
        ("x-a: &a {user: a}\n!!merge <<: *a", "user: a"),
        (
            "x-a: &a {user: a, tty: true}\nx-b: &b {user: b, image: b}\n<<: [*a, *b]\ntty: false",
            "user: a\nimage: b\ntty: false",
        ),
    ] {
        assert_reads(&[("1.yml", &web(short))], &web(long));
    }
}

#[test]
fn later_files_override_earlier_ones() {
    let first = web("command: a b\nread_only: true\nenvironment: [A=1, B=2]\nuser: me\n\
        dns: [a, b]\ncap_add: [A]\nports: ['53:1', '53:1/udp']\nhealthcheck: {test: a, retries: 2}");
    let second = web("command: c\nread_only: false\nenvironment: {A: ''}\nuser: !reset\n\
        dns: [b, c]\ncap_add: !override [B]\nports: [{published: 53, target: 2}]\n\
        healthcheck: {test: [NONE]}");
    let merged = web("command: [c]\nread_only: false\nenvironment: {A: '', B: 2}\n\
        dns: [a, b, c]\ncap_add: [B]\nhealthcheck: {test: [NONE], retries: 2}\nports:\n\
        - {published: 53, target: 1, protocol: udp, mode: ingress}\n- {published: 53, target: 2}");
    assert_reads(&[("1.yml", &first), ("2.yml", &second)], &merged);
}

#[test]
fn included_and_extended_files_have_their_own_directories() {
    let main = web("extends: {file: lib/base.yml, service: b}\nuser: me") + "include: [db/db.yml]";
    let files = [
        ("1.yml", main.as_str()),
        ("lib/base.yml", "services: {a: {user: a, env_file: env}, b: {extends: a, image: b}}"),
        ("lib/env", "A=1"),
        ("db/db.yml", "name: db\nsecrets: {key: {file: $KEY}}"),
        ("db/.env", "KEY=key.txt"),
    ];
    let service = web("user: me\nimage: b\nenvironment: {A: 1}");
    assert_reads(&files, &(service + "secrets: {key: {file: /app/db/key.txt}}"));
}

#[test]
fn env_files_are_read_raw_or_parsed() {
    let env = ("env", "# note\r\nexport A='$SET' # note\r\nB=$A #1\r\nC=\"a\\nb\"\r\nD=file\r\n");
    let raw = r#"environment: {A: "'$$SET' # note", B: '$$A #1', C: '"a\nb"', D: own}"#;
    assert_reads(&[("1.yml", &web("env_file: env\nenvironment: [D=own]")), env], &web(raw));
    let (_, warnings) = read(&[("1.yml", &web("env_file: env")), env]).unwrap();
    assert!(
        warnings[1].starts_with("/app/env:3: B: the value includes the comment"),
        "{warnings:?}"
    );
    let long = web("env_file: [{path: env}, {path: none, required: false}]");
    let parsed = r#"environment: {A: $$SET, B: $$SET, C: "a\nb", D: file}"#;
    assert_reads(&[("1.yml", &long), env], &web(parsed));
}

#[test]
fn byte_order_mark_inside_a_file_of_variables_is_refused() {
    for (keys, file) in
        [("user: a", ".env"), ("env_file: env", "env"), ("env_file: [{path: env}]", "env")]
    {
        let found = read(&[("1.yml", &web(keys)), (file, "A=1\r\n\u{feff}B=2\r\n")]);
        let error = found.err().expect(keys).to_string();
        assert!(error.contains(&format!("/app/{file}:2: ")) && error.contains("U+FEFF"), "{error}");
    }
}

#[test]
fn invisible_character_in_a_name_of_the_environment_is_refused() {
    for keys in ["environment: {A\u{200b}: b}", "environment: [A\u{200b}=b]"] {
        let error = read(&[("1.yml", &web(keys))]).err().expect(keys).to_string();
        assert!(error.contains("1.yml:3: ") && error.contains("U+200B"), "{error}");
    }
}

#[test]
fn warnings_name_file_line_and_key() {
    for (keys, warning) in [
        ("build: {contxt: .}", "1.yml:3: services.web.build.contxt: unknown key"),
        ("expose: [80]", "1.yml:3: services.web.expose: ignored: services on a common"),
        ("user: $UNSET", "1.yml:3: services.web.user: the variable UNSET is not set"),
        ("depends_on:\n- db", "1.yml:4: services.web.depends_on[0]: ignored: the stack has no"),
        ("depends_on: [web]", "depend on each other"),
        ("command: sleep\u{a0}1", "1.yml:3: services.web.command: U+00A0 looks like a space"),
        ("profiles: [debug]", "1.yml:2: services.web: ignored: deployed only with --profile debug"),
        ("volumes: [{type: tmpfs, tmpfs: {mode: 444}}]", "mode 0674: did you mean 0444?"),
    ] {
        let (_, warnings) = read(&[("1.yml", &web(keys))]).unwrap();
        assert!(matches!(&warnings[..], [only] if only.contains(warning)), "{warnings:?}");
    }
}

#[test]
fn errors_name_the_file_and_line() {
    let doubling = (0..40)
        .map(|n| format!("x-{n}: &a [*a{n}, *a{n}]\n").replace("&a", &format!("&a{}", n + 1)));
    for (text, expected) in [
        (String::new(), "1.yml: the file is empty"),
        ("a: 1\n---\nb: 2".into(), "1.yml:3: more than one"),
        (web("imgae: a"), "1.yml:3: services.web.imgae: unknown key; did you mean `image`?"),
        (web("x-Weft_Schedule: a"), "unknown key; did you mean `x-weft-schedule`?"),
        (web("x-wfet-schedule: a"), "unknown key; did you mean `x-weft-schedule`?"),
        (web("x-weft: {schedule: a}"), "Weft has no such key"),
        (web("x-weft-routes: [{host: a}]"), "the keys here are name,"),
        (web("volumes: [/etc:/host:readonly]"), "the option `readonly` is unknown"),
        (web("replicas: 2"), "move it under `deploy`"),
        (web("user: a\nuser: b"), "1.yml:4: the key `user` is already in line 3"),
        (web("user: a: b"), "1.yml:3: invalid YAML"),
        (web("user: a\0b"), "1.yml:3: invalid YAML"),
        (web("hostname: {{.Node.ID}}"), "quote values that begin with `{{`"),
        (web("user: ${EMPTY:?who}"), "user: the variable EMPTY is required: who"),
        (web("user: ${Aé}"), "invalid variable"),
        (web("networks: [back]"), "networks[0]: \"back\" is not defined"),
        (web("env_file: none"), "1.yml:3: services.web.env_file: /app/none"),
        (web("extends: web"), "refers to itself"),
        ("include: [1.yml]".into(), "refers to itself"),
        ("- ".repeat(1_000), "levels deep"),
        (format!("x-a: &a0 a\n{}", doubling.collect::<String>()), "more than 64 MiB"),
    ] {
        let error = read(&[("1.yml", &text)]).err().expect(&text);
        let said = format!("{error}; {}", error.hint.as_deref().unwrap_or_default());
        assert!(said.contains(expected), "{said}");
    }
}

/// Gives each key below `shape` a value of no valid form, and returns the number of keys.
fn spoil_each_key(shape: &Shape, lines: &[String], path: &str) -> usize {
    let below = |line: &str| [lines, &[format!("{}{line}", "  ".repeat(lines.len()))]].concat();
    let keys = match shape {
        Shape::Short(_, long) => return spoil_each_key(long, lines, path),
        Shape::List(item) => return spoil_each_key(item, &below("-"), &format!("{path}[0]")),
        Shape::Named(value) => return spoil_each_key(value, &below("a:"), &format!("{path}.a")),
        Shape::Object(keys) => keys.iter().filter(|(_, shape)| !matches!(shape, Shape::Comment)),
        _ => return 0,
    };
    let mut count = 0;
    for (key, shape) in keys.flat_map(|(names, shape)| names.split(' ').map(move |n| (n, shape))) {
        let shape = if let Shape::StackOrCompose(of_stack, _) = shape { of_stack } else { shape };
        let (lines, path) = (below(&format!("{key}:")), format!("{path}.{key}"));
        let mut root =
            yaml::parse("f", &(lines.join("\n") + " [[a]]"), &mut Default::default()).unwrap();
        let (directory, warnings) = (Path::new("/"), &mut Vec::new());
        let budget = &mut Budget::default();
        let result = schema::Checker {
            is_compose: false,
            directory,
            home: None,
            has_variables: false,
            warnings,
            budget,
        }
        .check(&mut root, &keys::FILE);
        assert_eq!(
            result.is_ok(),
            matches!(shape, Shape::Ignored(_) | Shape::Tolerated(_)),
            "{path}"
        );
        let said = result.err().or(warnings.pop()).expect(&path).to_string();
        assert!(said.starts_with(&format!("f:{}: {}", lines.len(), &path[1..])), "{path}: {said}");
        count += 1 + spoil_each_key(shape, &lines, &path);
    }
    count
}

#[test]
fn every_wrong_key_is_named_with_file_and_line() {
    assert!(spoil_each_key(&keys::FILE, &[], "") > 200);
}

#[test]
fn messages_show_no_passwords() {
    for (keys, env) in [
        ("environment: KEY=hunter2", ""),
        ("environment: [=hunter2]", ""),
        ("environment:\n  KEY: !hunter2", ""),
        ("environment:\n  KEY: *hunter2", ""),
        ("environment:\n  KEY: \"hunter2", ""),
        ("environment:\n  - KEY=hunter2: b", ""),
        ("environment: {KEY=hunter2, KEY=hunter2}", ""),
        ("KEY=hunter2: b", ""),
        ("tty: true\n  KEY=hunter2", ""),
        ("user: a\nenv_file: .env", "KEY='a'\nand hunter2"),
        ("user: a", "KEY='a'hunter2"),
    ] {
        let error = read(&[("1.yml", &web(keys)), (".env", env)]).err().expect(keys);
        assert!(!format!("{error:?}").contains("hunter2"), "{error}");
    }
}

fn numbered(count: usize, line: &str) -> String {
    (0..count).map(|n| line.replace('#', &n.to_string()) + "\n").collect()
}

#[test]
fn extended_file_counts_once() {
    let common = "services:\n".to_owned() + &numbered(1_000, "  s#: {user: u#, dns: [a, b, c]}");
    let extends = "  s#: {extends: {file: common.yml, service: s#}}";
    let main = "services:\n".to_owned() + &numbered(1_000, extends);
    let (project, _) = read(&[("1.yml", &main), ("common.yml", &common)]).unwrap();
    assert_eq!(project.root.get("services").unwrap().get("s999").unwrap().text_of("user"), "u999");
}

/// If each mention copied the variables, this would take many minutes.
#[test]
fn file_may_be_named_thousands_of_times() {
    let many = numbered(20_000, "V#=1");
    let env_files = web(&format!("env_file: [.env, {}]", "empty, ".repeat(20_000)));
    let includes = format!("include: [{}]", "sub/a.yml, ".repeat(10_000));
    for main in [env_files, includes] {
        read(&[("1.yml", &main), (".env", &many), ("empty", ""), ("sub/a.yml", "name: a")])
            .unwrap();
    }
}

#[test]
fn all_copies_count() {
    let large = "x".repeat(1 << 20);
    let services = |keys| "services:\n".to_owned() + &numbered(100, &format!("  s#: {keys}"));
    let addresses = "a, ".repeat(100);
    for (main, env) in [
        (services("{environment: [A]}"), format!("A={large}")),
        ("include: [{path: other.yml, project_directory: $A}]".to_owned(), format!("A={large}")),
        (web("user: a"), "A\n".repeat(300_000)),
        (web(&format!("command: {}", "a ".repeat(300_000))), String::new()),
        (web(&format!("extra_hosts:\n  ? {large}\n  : [{addresses}]")), String::new()),
        (format!("include: [long.yml, {}]", "short.yml, ".repeat(1_000)), String::new()),
    ] {
        let other = services("{volumes: ['./a:/a']}");
        let long = web(&format!("dns:\n{}", numbered(20_000, "- a#")));
        let short = web("dns: [b]");
        let files = [
            ("1.yml", &*main),
            (".env", &*env),
            ("other.yml", &*other),
            ("long.yml", &*long),
            ("short.yml", &*short),
        ];
        let error = read(&files).err().unwrap_or_else(|| panic!("{main:.80}"));
        assert!(error.message.contains("more than 64 MiB"), "{}", error.message);
    }
}

#[test]
fn password_is_neither_cut_short_nor_shown() {
    for (keys, variables) in
        [("[A=pa$hunter2]", ""), ("[B=$hunter2]", ""), ("[]", "KEY=PA$HUNTER2")]
    {
        let keys = web(&format!("environment: {keys}"));
        let error = format!("{:?}", read(&[("1.yml", &keys), (".env", variables)]).err());
        assert!(error.contains("write $$") && !error.to_lowercase().contains("hunter2"), "{error}");
    }
    let (_, warnings) = read(&[("1.yml", &web("environment: [C=$UNSET]"))]).unwrap();
    assert!(matches!(&warnings[..], [only] if only.contains("UNSET")), "{warnings:?}");
}

#[test]
fn variables_of_an_include_are_seen_only_by_its_files() {
    let (project, _) = read(&[
        ("1.yml", "include: [a/a.yml, b/b.yml]\nsecrets: {main: {environment: KEY}}"),
        (
            "a/a.yml",
            "include: [c/c.yml]\nsecrets: {a: {environment: KEY}, set: {environment: SET}}",
        ),
        ("a/.env", "KEY=a\nSET=a"),
        ("a/c/c.yml", "secrets: {nested: {environment: KEY}}"),
        ("a/c/.env", "KEY=c"),
        ("b/b.yml", "secrets: {b: {environment: KEY}}"),
        ("b/.env", "KEY=b"),
    ])
    .unwrap();
    for (key, value) in [
        ("main", None),
        ("a", Some("a")),
        ("b", Some("b")),
        ("nested", Some("a")),
        ("set", Some("set")),
    ] {
        let secret = project.root.get("secrets").unwrap().get(key).unwrap();
        let name = secret.get("environment").unwrap();
        assert_eq!(project.variable(name.text(), name), value, "{key}");
    }
}
