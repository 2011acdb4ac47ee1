//! Follows the tutorial on three hosts, and compares the output of each command with the page.
//!
//! A `console` block has commands behind prompts such as `n1# `, each followed by its output. A
//! `yaml` block is a file, which its first line names. A mirror of Docker Hub supplies stand-ins
//! for the images of nginx.

use std::{fs, path::Path, sync::LazyLock};

use regex::Regex;
use weft_tests::{ARCHITECTURE, Lab, Registry, TIMEOUT, eventually, weft_binary};

const PAGE: &str = include_str!("../../../docs/getting-started/tutorial.md");
const INSTALL_PAGE: &str = include_str!("../../../docs/getting-started/install.md");

/// Commands that change nothing. They are repeated until the cluster has settled.
const QUERIES: [&str; 4] = ["curl ", "weft node ls", "weft stack ps", "weft stack services"];
/// The only lines that `...` may stand for: progress, and the digests of an image.
const OMITTED: &str = r"(?:(?:overall progress:|\w+\.\d:|~ container\.image_pin\.).*\n)*";

static TOKEN: LazyLock<Regex> = LazyLock::new(|| regex(r"WFTKN-\S+"));
/// Parts of a line that differ between runs, with their replacements.
static VARIABLE: LazyLock<[(Regex, &str); 4]> = LazyLock::new(|| {
    [
        (TOKEN.clone(), "TOKEN"),
        (regex(r"\b(?:[0-9a-f]{64}|[0-9a-f]{12})\b"), "ID"),
        (regex(r"(?:less than a|about a|\d+) (?:second|minute)s? ago"), "TIME"),
        // Random IDs decide which task goes to which node.
        (regex(r"\bn\d Running\b"), "NODE Running"),
    ]
});

#[test]
fn each_command_prints_what_the_page_shows() {
    let lab = Lab::new("tutorial", 3);
    let mirror = lab.registry(5000);
    for host in lab.hosts() {
        host.start_with(&[
            &format!("--registry-mirror=http://{}", mirror.address),
            &format!("--insecure-registry={}", mirror.address),
        ]);
        host.wait_until_ready();
        fs::create_dir(lab.dir().join(format!("home-{}", host.name()))).expect("a directory");
    }
    for tag in ["1.27-alpine", "1.28-alpine"] {
        publish_nginx(&lab, &mirror, tag);
    }

    let mut reader = Reader { lab: &lab, token: String::new(), commands: 0 };
    for block in PAGE.split("```").skip(1).step_by(2) {
        match block.split_once('\n').expect("a block has lines") {
            ("console", text) => reader.follow(text),
            ("yaml", text) => reader.save(text),
            // The lab's hosts have the program already. The package has tests of its own.
            ("sh", text) => text.lines().for_each(|line| {
                assert!(INSTALL_PAGE.contains(line), "not a step of the installation: {line}");
            }),
            (kind, _) => panic!("cannot follow a block of the kind {kind:?}"),
        }
    }
    let prompts = regex(r"(?m)^\s*n\d# ").find_iter(PAGE).count();
    assert!(prompts > 0 && reader.commands == prompts, "ran {} of {prompts}", reader.commands);
}

/// Pushes an image to the mirror that serves the directory of nginx with busybox.
fn publish_nginx(lab: &Lab, mirror: &Registry, tag: &str) {
    let files = format!(
        "mkdir -p bin usr/share/nginx/html; cp /bin/busybox bin; bin/busybox --install bin
         echo {tag} >version; tar -cf 0.tar bin usr version"
    );
    let archive = lab.build_image("busybox", ARCHITECTURE, &files);
    let name = format!("{}/library/nginx:{tag}", mirror.address);
    let serve = "CMD trap exit TERM; httpd -f -h /usr/share/nginx/html & wait";
    let host = lab.host(1);
    host.weft(&["load", "-i", &archive.display().to_string()]).ok();
    host.cli("create --name base busybox").ok();
    host.weft(&["commit", "--change", serve, "base", &name]).ok();
    host.weft(&["push", &name]).ok();
    host.cli("rm -v base").ok();
    host.weft(&["rmi", &name, "busybox"]).ok();
}

/// A reader of the page, with a shell on each host.
struct Reader<'a> {
    lab: &'a Lab,
    /// The last join token that was printed, which the reader copies instead of the page's.
    token: String,
    commands: usize,
}

impl Reader<'_> {
    fn save(&self, text: &str) {
        let name = text.lines().next().and_then(|line| line.strip_prefix("# "));
        let path = self.lab.dir().join("home-n1").join(name.expect("a comment names the file"));
        fs::write(path, text).expect("the lab's directory can be written");
    }

    fn follow(&mut self, block: &str) {
        let prompt = regex(r"(?m)^n(\d)# (.*)\n");
        let mut outputs = prompt.split(block);
        assert_eq!(outputs.next(), Some(""), "a block begins with a command");
        for (found, shown) in prompt.captures_iter(block).zip(outputs) {
            let host = found[1].parse().expect("a digit");
            let command = TOKEN.replace(&found[2], self.token.as_str()).into_owned();
            let run = || self.run(host, &command, shown);
            let printed = if QUERIES.iter().any(|query| command.starts_with(query)) {
                eventually("the output is that of the page", TIMEOUT, run)
            } else {
                run().unwrap_or_else(|difference| panic!("{difference}"))
            };
            if let Some(token) = TOKEN.find(&printed) {
                token.as_str().clone_into(&mut self.token);
            }
            self.commands += 1;
        }
    }

    /// Runs a command, and returns its output if that is what the page shows.
    fn run(&self, host: usize, command: &str, shown: &str) -> Result<String, String> {
        let (host, program) = (self.lab.host(host), weft_binary());
        let script = format!(
            "cd {}/home-{}; export HOME=$PWD PATH={}:$PATH no_proxy='*'; exec 2>&1; {command}",
            self.lab.dir().display(),
            host.name(),
            program.parent().map(Path::display).expect("the program is in a directory"),
        );
        let printed = host.sh(&script).text()?;
        let pattern = regex::escape(&normalize(shown)).replace("\\.\\.\\.\n", OMITTED);
        if regex(&format!("^{pattern}$")).is_match(&normalize(&printed)) {
            Ok(printed)
        } else {
            Err(format!("`{command}` printed:\n{printed}\nbut the page shows:\n{shown}"))
        }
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
