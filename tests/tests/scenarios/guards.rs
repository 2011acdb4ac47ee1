//! Each guard against each event. A forbidden connection judges each cell, beside an allowed one.

mod entrances;
mod openings;
mod reach;
mod site;

use std::process::Stdio;

use site::{File, Setting, Site};
use weft_model::access::Guard;
use weft_tests::{TIMEOUT, eventually};

const OPENS: &str = "opens access";
const REFUSES: &str = "would open access";
const LACKS: &str = "not in force";

/// Begins and ends with a cluster that works.
type Event = fn(&Site);

const EVENTS: [(&str, Event); 10] = [
    ("empty value", empty_value),
    ("removal", removal),
    ("rollback", rollback),
    ("rename", rename),
    ("rollback after a removal", rollback_after_removal),
    ("paused release", paused_release),
    ("one-off task", one_off_task),
    ("stopped daemon", stopped_daemon),
    ("rotation", rotation),
    ("restore", restore),
];

/// Makes the tests of each guard. It does not compile if one is left out.
macro_rules! table {
    ($($module:ident: $guard:ident,)*) => {
        const _: fn(Guard) = |guard| match guard { $(Guard::$guard => ()),* };
        $(mod $module {
            #[test]
            #[ignore = "soak: each guard takes minutes"]
            fn holds_or_the_user_is_told() {
                super::play(super::Guard::$guard);
            }

        })*
    };
}

table! {
    allow: Allow,
    egress: Egress,
    accept: Accept,
    policy: Policy,
    confinement: Confinement,
    password: Password,
}

fn play(guard: Guard) {
    let site = Site::new(guard);
    for (name, event) in EVENTS {
        println!("{guard:?} against: {name}");
        site.open();
        event(&site);
    }
}

fn empty_value(site: &Site) {
    site.close();
    site.deploy(File { setting: Setting::Empty, ..File::CLOSED }, "");
    site.holds();
}

fn removal(site: &Site) {
    site.close();
    let recorded = || site.admin("audit").ok().matches("access open").count();
    let before = recorded();
    if site.guard != Guard::Policy {
        assert!(site.deploy(File::OPEN, "--plan --open-access").stderr.contains(OPENS));
        if site.guard != Guard::Confinement {
            site.deploy(File::OPEN, "").refused(1, &[REFUSES]);
            let declined = site.at_terminal("stack deploy -q -c stack.yml shop", "n");
            assert!(declined.code == 1 && declined.stdout.contains(REFUSES), "{declined}");
        }
        site.holds();
    }
    let opened = site.set(File::OPEN, "--open-access");
    assert!(opened.stderr.contains(OPENS), "{opened}");
    eventually("the audit has it", TIMEOUT, || {
        (recorded() > before).then_some(()).ok_or_else(String::new)
    });
}

fn rollback(site: &Site) {
    for command in ["stack rollback shop", "service rollback shop_subject"] {
        let release = || {
            site.open();
            site.set(File { version: 2, ..File::CLOSED }, "").ok();
        };
        release();
        site.admin(command).ok();
        site.holds();
        release();
        site.holds_unless(&site.admin(&format!("{command} --open-access")), OPENS);
    }
}

fn rename(site: &Site) {
    site.close();
    let renamed = site.deploy(File { name: "renamed", ..File::CLOSED }, "");
    assert!(renamed.code == 0 || renamed.stderr.contains(REFUSES), "{renamed}");
    site.holds();
}

fn rollback_after_removal(site: &Site) {
    let open = site.admin("stack history -q shop").ok();
    let open = open.lines().flat_map(str::parse::<u64>).max().expect("a release");
    site.set(File { version: 2, ..File::CLOSED }, "").ok();
    site.admin("service rm shop_subject").ok();
    let back = site.admin(&format!("stack rollback --keep-restrictions shop {open}"));
    match site.guard {
        // The limits of users end with their service.
        Guard::Confinement => drop(back.refused(1, &[REFUSES])),
        _ => {
            back.ok();
            eventually("the guard is back", TIMEOUT, || site.verdict());
        }
    }
}

fn paused_release(site: &Site) {
    site.deploy(File { version: 2, ..File::OPEN }, "--pause-after 1").ok();
    site.set(File { version: 2, ..File::CLOSED }, "");
    site.holds();

    site.open();
    let paused = site.set(File { version: 2, ..File::CLOSED }, "--pause-after 1");
    site.holds_unless(&paused, LACKS);
    assert_eq!(site.admin("top").stdout.contains(LACKS), paused.stderr.contains(LACKS));
}

fn one_off_task(site: &Site) {
    // The limits of users come with the container.
    if site.guard == Guard::Confinement {
        site.close();
    }
    let manager = site.lab.host(1);
    let argv = manager.weft_argv(&["service", "run", "shop_subject", "--", "httpd", "-f"]);
    let mut command = manager.command(&Vec::from_iter(argv.iter().map(String::as_str)));
    let mut console = command.stdin(Stdio::null()).spawn().expect("the program runs");
    let running = || site.lab.host(2).cli("ps --filter status=running");
    eventually("the command runs", TIMEOUT, || running().has("shop_subject-run"));
    site.close();
    let job = site.admin("service ls -q -f name=shop_subject-run").ok();
    site.admin(&format!("service rm {job}")).ok();
    console.wait().expect("a child");
}

fn stopped_daemon(site: &Site) {
    let worker = site.lab.host(2);
    worker.stop();
    // One guard waits for the node; the others take the same way.
    let closed = site.set(File::CLOSED, if site.guard == Guard::Egress { "" } else { "--detach" });
    if site.guard != Guard::Confinement {
        assert!(closed.stderr.contains(LACKS) && !closed.stderr.contains("converged"), "{closed}");
        assert!(site.admin("top").stdout.contains("may not be in force"));
    }
    worker.start();
    eventually("the node catches up", TIMEOUT, || site.verdict());
}

fn rotation(site: &Site) {
    site.close();
    site.admin("cluster ca --rotate").ok();
    site.holds();
}

fn restore(site: &Site) {
    site.admin("cluster backup open.backup").ok();
    site.close();
    site.admin("cluster backup closed.backup").ok();
    let restore = |file| {
        site.admin("cluster leave --force").ok();
        site.admin(&format!("cluster restore --advertise-addr 10.99.0.1 {file}"))
    };
    restore("closed.backup").ok();
    site.lab.nodes_ready(2);
    site.holds();
    let restored = restore("open.backup");
    assert!(restored.stderr.contains("opens what was closed since"), "{restored}");
}
