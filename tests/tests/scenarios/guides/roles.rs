//! The commands of the guides as a CI key, as a colleague, and while the first manager is down.

use std::fs;

use regex::Regex;
use weft_tests::{Lab, Laptop, Output, TIMEOUT, eventually};

use super::{MOST_USED, page_of, steps};

const RIGHTS: &str = "--deploy shop --exec shop --port 8080 --managers";
const IMAGE: &str = "10.99.0.254:5000/nginx:1";

/// Types each command as the role that `login` sets up. Where `is_for_role` says no, it must fail with
/// one of `refusals`, and an administrator on n3 types it instead.
fn type_guides(
    login: impl Fn(&Lab, &Laptop) -> &'static str,
    is_for_role: impl Fn(&str) -> bool,
    refusals: &[&str],
) {
    let lab = Lab::new("roles", 3);
    let laptop = lab.servers();
    let _ca = laptop.prepare_shop(&lab, &["10.99.0.1"]);
    let _registry = lab.registry(5000);
    for host in lab.hosts() {
        host.sh(r#"mkdir /etc/weft; echo 'insecure-registry = ["10.99.0.254:5000"]' >/etc/weft/weft.toml"#).ok();
    }
    laptop
        .sh(&format!(
            "weft cluster up root@n1 root@n2 root@n3; buildah build -q -t site shop
        buildah push -q --tls-verify=false site {IMAGE}; echo x >password.txt"
        ))
        .ok();
    let prefix = login(&lab, &laptop);
    let as_admin = |command: &str| laptop.sh(&format!("export WEFT_HOST=ssh://root@n3; {command}"));
    for guide in MOST_USED {
        let page = page_of(guide);
        if let Some(file) = page.split("```").nth(1).and_then(|block| block.strip_prefix("yaml")) {
            fs::write(laptop.home.join("shop.yml"), with_image(file)).expect("the lab is writable");
        }
        for (command, _) in
            steps(&page, "# ").into_iter().filter(|(command, _)| command.contains("weft "))
        {
            let command = in_stack(&with_image(command));
            let output = laptop.sh(&format!("{prefix}; {command}"));
            if is_for_role(&command) {
                assert!(output.code == 0 && !output.stderr.contains("error:"), "{output}");
            } else {
                check_refusal(&output, refusals);
                as_admin(&command).ok();
            }
        }
        as_admin("weft stack rm shop").ok();
    }
}

fn check_refusal(output: &Output, refusals: &[&str]) {
    let is_explained = refusals.iter().any(|text| output.stderr.contains(text));
    assert!(output.code != 0 && is_explained && !output.stderr.contains("/weft.v1."), "{output}");
}

fn with_image(text: &str) -> String {
    Regex::new(r" (nginx|busybox|postgres)(:\S+|\b)")
        .expect("a valid pattern")
        .replace_all(text, format!(" {IMAGE}"))
        .into_owned()
}

/// Moves the objects of a command into the stack `shop`, as a user must.
fn in_stack(command: &str) -> String {
    let names = Regex::new(r"([ =]|//)(web|notes|data|site)\b").expect("a valid pattern");
    names
        .replace_all(command, "${1}shop_$2")
        .replace("service create", "service create -l com.docker.stack.namespace=shop")
        .replace("secret create db", "secret create shop_db")
        .replace("--secret db", "--secret source=shop_db,target=db")
}

fn is_about_stack(command: &str) -> bool {
    ["weft service", "weft stack", "weft secret", "weft exec", "weft node ls"]
        .iter()
        .any(|verb| command.contains(verb))
}

#[test]
#[ignore = "soak: repeats the guides"]
fn a_key_does_all_that_concerns_its_stack() {
    let login = |_: &Lab, laptop: &Laptop| {
        laptop.sh(&format!("weft user add ci --key {RIGHTS} --use network/front >key")).ok();
        "export WEFT_KEY=$(cat key)"
    };
    type_guides(login, is_about_stack, &["administrator"]);
}

#[test]
#[ignore = "soak: repeats the guides"]
fn a_colleague_does_all_that_concerns_their_stack() {
    let login = |_: &Lab, laptop: &Laptop| {
        laptop.sh(&format!("weft user add dev {RIGHTS} --use network/front | sh")).ok();
        "export WEFT_CONTEXT=prod"
    };
    type_guides(login, is_about_stack, &["administrator"]);
}

#[test]
#[ignore = "soak: repeats the guides"]
fn without_the_first_manager_only_the_commands_about_it_fail() {
    let login = |lab: &Lab, laptop: &Laptop| {
        lab.cut(1);
        eventually("the others take over", TIMEOUT * 2, || laptop.sh("weft node ls").has("Down"));
        "export WEFT_CONTEXT=n1"
    };
    let of_host = ["weft run", "weft rm", "weft tag", "weft image", "weft attach"];
    type_guides(
        login,
        |command| !of_host.iter().any(|verb| command.starts_with(verb)),
        &["ssh://root@n1"],
    );
}
