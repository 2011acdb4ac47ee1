//! Runs the commands of the guides, and compares their output with the pages.

use std::fs;

use regex::Regex;
use weft_tests::{Lab, Laptop, TIMEOUT, eventually};

mod roles;

/// The guides whose first task is run.
const MOST_USED: [&str; 11] = [
    "containers",
    "services",
    "publishing",
    "secrets",
    "volumes",
    "nodes",
    "images",
    "stacks",
    "networks",
    "virtual-machines",
    "autolock",
];

fn page_of(guide: &str) -> String {
    fs::read_to_string(format!("{}/../docs/guides/{guide}.md", env!("CARGO_MANIFEST_DIR")))
        .expect("the guide exists")
}

/// Returns the commands below a heading, each with its output.
fn steps<'a>(page: &'a str, heading: &str) -> Vec<(&'a str, &'a str)> {
    let section = page
        .split_once(heading)
        .expect("the page has the heading")
        .1
        .split("\n## ")
        .next()
        .expect("a section");
    let blocks =
        section.split("```console").skip(1).map(|it| it.split("```").next().expect("a block"));
    let steps = Vec::from_iter(blocks.flat_map(|it| it.split("\n$ ").skip(1)));
    assert!(!steps.is_empty());
    steps.into_iter().map(|step| step.split_once('\n').unwrap_or((step, ""))).collect()
}

/// Runs the commands below a heading, and compares their output with the page. `...` is any text.
pub fn follow(laptop: &Laptop, page: &str, heading: &str) {
    for (command, shown) in steps(page, heading) {
        let squeezed = |text: &str| String::from_iter(text.split_whitespace());
        let pattern =
            Regex::new(&format!("^{}$", regex::escape(&squeezed(shown)).replace(r"\.\.\.", ".*")))
                .expect("a valid pattern");
        let not = if shown.starts_with("error") { "!" } else { "" };
        let run = || {
            let printed = laptop
                .sh(&format!(
                    "cd work; exec 2>&1; WEBHOOK=http://10.99.0.254:9000/; {not} {command}"
                ))
                .text()?;
            if pattern.is_match(&squeezed(&printed)) && printed.contains("error:") != not.is_empty()
            {
                Ok(())
            } else {
                Err(format!("{command}:\n{printed}"))
            }
        };
        if command.contains(" ls") || command.starts_with("curl") {
            eventually(command, TIMEOUT, run)
        } else {
            run().unwrap_or_else(|why| panic!("{why}"))
        }
    }
}

/// Busybox stands in for nginx and PostgreSQL.
#[test]
#[ignore = "soak: follows several guides; the tutorial is in `make test`"]
fn first_task_of_the_most_used_guides_prints_what_they_show() {
    let lab = Lab::new("guides", 2);
    let laptop = lab.servers();
    let _ca = laptop.prepare_shop(&lab, &["10.99.0.1"]);
    laptop.sh(r"weft cluster up root@n1 root@n2; mkdir work; cd shop; echo '<h1>Welcome to nginx!</h1>' >index.html
  buildah build -q -t site .; buildah push -q site docker-archive:site.tar:nginx:latest
  weft load -i site.tar; weft tag nginx busybox").ok();
    // The guides are typed on a node.
    laptop
        .sh(r#"printf '#!/bin/sh\nexec ssh root@n1 curl "$@"' >bin/curl; chmod +x bin/curl"#)
        .ok();
    for guide in MOST_USED {
        let page = page_of(guide);
        if guide == "stacks" {
            let file = page
                .split("```")
                .nth(1)
                .and_then(|it| it.strip_prefix("yaml"))
                .expect("a stack file");
            laptop.sh(&format!("cd work; weft tag nginx nginx:1.27; weft tag nginx postgres:17; echo x >password.txt; cat >shop.yml <<'E'{file}E")).ok();
        }
        follow(&laptop, &page, "# ");
        laptop.sh("weft service ls -qf name=web | xargs -r weft service rm").ok();
    }
    // As in Docker's tutorial, the network is removed while its last task stops.
    laptop.sh("weft service create -q --name slow --network front --stop-grace-period 3s nginx sh -c 'trap : TERM; while :; do sleep 1; done'
  weft service rm site slow; weft network rm front").ok();
}
