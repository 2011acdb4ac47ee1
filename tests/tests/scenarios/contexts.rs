//! A context reaches its own cluster, through any manager, and no other cluster.

use weft_tests::{Lab, Laptop, TIMEOUT, eventually};

/// Returns the laptop of servers whose daemons run, with the context `cN` for each.
pub fn laptop_of(lab: &Lab) -> Laptop {
    let laptop = lab.servers();
    for (number, host) in (1..).zip(lab.hosts()) {
        host.sh(&format!("ln -s {}/bin/weft /usr/local/bin", laptop.home.display())).ok();
        host.start();
        host.wait_until_ready();
        laptop.sh(&format!("weft context create c{number} --endpoint ssh://root@n{number}")).ok();
    }
    laptop
}

#[test]
#[ignore = "soak: a further case"]
fn hosts_with_one_address_behind_two_jump_hosts_are_told_apart() {
    let lab = Lab::new("jump-hosts", 2);
    let laptop = laptop_of(&lab);
    for (number, name) in [(1, "prod"), (2, "staging")] {
        laptop.sh(&format!(
            r"printf 'Host {name}\nHostName 127.0.0.1\nProxyJump n{number}\n' >>/etc/ssh/ssh_config
            weft --context c{number} cluster init; weft --context c{number} volume create data
            weft context create {name} --endpoint ssh://root@{name}")).ok();
    }
    laptop.sh("weft --context prod node ls; weft --context staging volume rm data").ok();
    assert_eq!([1, 2].map(|n| lab.host(n).cli("volume ls -q").ok()), ["data", ""]);

    laptop.sh("sed -i 's/ProxyJump n2/ProxyJump n1/' /etc/ssh/ssh_config").ok();
    for command in ["volume rm data", "node ls", "cluster leave --force", "cluster upgrade"] {
        laptop
            .sh(&format!("weft --context staging {command}"))
            .refused(1, &["weft context update --adopt staging"]);
    }
    laptop.sh("weft context update --endpoint ssh://root@n1 staging").refused(1, &["add --adopt"]);
    laptop
        .sh("weft context update --adopt staging; weft --context staging volume ls -q")
        .prints(&["data"]);

    // Scripts set up a host anew through its context.
    laptop.sh("weft context use c2; weft cluster leave --force; weft ps; weft cluster init; weft node ls").prints(&["n2"]);
}

#[test]
fn commands_follow_the_managers_and_leave_their_own_objects_alone() {
    let lab = Lab::new("following", 2);
    let laptop = laptop_of(&lab);
    lab.found(2, 0);
    let first = lab.host(1);
    let id = first.cli("node inspect -f {{.ID}} n1").ok();
    let file = "~/.config/weft/contexts.json";
    laptop.sh(&format!(r#"sed -i '1a "logins": {{"{id}": "root@n1"}},' {file}; weft context use c2; weft node ls"#)).ok();
    lab.serve("db", &["--constraint=node.hostname==n1", "--mount=src=data,dst=/d"]);
    first.cli(&format!("run -d --name own -v loose:/d {} sleep 999", lab.image())).ok();
    first.cli("node demote n2").ok();
    eventually("n2 is a worker", TIMEOUT, || lab.host(2).cli("info").has("Is Manager: false"));
    laptop.sh("weft network create only-n2; weft exec db touch /d/row").ok();
    lab.host(2).cli("network inspect only-n2").ok();

    lab.host(2).kill9();
    for command in [
        "exec db true",
        "logs db",
        "cp db.1:/d/row row",
        "volume backup -o data.tar data",
        "volume ls --cluster",
        "network create -d overlay blue",
        "--node n1 ps",
        "cluster inspect",
    ] {
        let output = laptop.sh(&format!("weft {command}"));
        assert!(
            output.code == 0
                && output.stderr.contains("using ssh://root@n1")
                && !output.stderr.contains("error:"),
            "{output}"
        );
    }
    for command in [
        "exec own true",
        "kill own",
        "rm -f own",
        "volume rm loose",
        "network create red",
        "node update --label-add a=b self",
    ] {
        let output = laptop.sh(&format!("weft {command}"));
        assert_ne!(output.code, 0, "{output}");
    }

    lab.host(2).start();
    lab.host(2).wait_until_ready();
    lab.host(2).cli("cluster leave").ok();
    lab.host(2).cli("cluster init").ok();
    assert_eq!(laptop.sh("weft service ls --format {{.Name}}").ok(), "db");
    laptop.sh("weft ps").refused(1, &["--adopt c2"]);
    laptop.sh("weft context rm -f c2; weft context create c2 --endpoint ssh://root@n2").ok();
    assert_eq!(laptop.sh("weft --context c2 service ls -q").ok(), "");
}

#[test]
#[ignore = "soak: sets up two clusters through ssh"]
fn commands_for_servers_keep_to_their_cluster() {
    let lab = Lab::new("reused-server", 2);
    let laptop = lab.servers();
    laptop.sh("weft cluster up --name prod root@n1 root@n2; weft node promote n2").ok();
    let cluster = || laptop.sh("weft --context prod cluster inspect -f {{.ID}}");
    let prod = cluster().ok();
    laptop.sh("weft node demote n1").ok();
    eventually("n1 leaves", TIMEOUT, || lab.host(1).cli("cluster leave").text());

    laptop.sh("weft cluster up root@n1").ok();
    assert_eq!(laptop.sh("weft context show").ok(), "n1");
    assert_eq!(cluster().ok(), prod);

    let key = lab.host(2).cli("user add boss --key --admin").ok();
    laptop.sh(&format!("WEFT_KEY='{key}' weft cluster upgrade")).refused(1, &["another cluster"]);
}
